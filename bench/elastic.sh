#!/usr/bin/env bash
# Adds servers to a cluster under load and removes others: see --help.
set -euo pipefail
# shellcheck source=bench/lib/runs.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/runs.sh"

usage='Usage: bench/elastic.sh [--rounds N] [--secs S] [--tasks T]

In each cycle a server joins a cluster of three with three replicas, the oldest server is drained, and all replicas are
compared at one log entry. The load checks values and linearizability, and finally reads back its writes. The exit code
is 0 if no operation failed or has an unknown outcome, and no write was lost. Prints the longest pause, and the worst second
of a cycle relative to the calm seconds before and after it, because the speed of a shared machine drifts. Needs a release
build; PROGRAMS=target/debug selects other programs.

  --rounds N   cycles (20)
  --secs S     seconds from the start of one cycle to the next (20)
  --tasks T    tasks of the client (8). With 128, operations wait up to a second on two shared cores, even
               without a membership change.'

rounds=20
secs=20
tasks=8
parse_flags "$@"
need_programs server client admin
readonly CALM_SECS=3 # before each cycle, and after the last

# member FLAGS...: starts a server of the cluster; its address is in $line.
member() {
    local log=$scratch/server-${#running[@]}-$RANDOM.log
    start "$log" "$programs/batchkv-server" --listen 127.0.0.1:0 --cluster "$@"
    wait_for "$log" '^ready '
    line=${line#ready }
}

# admin WORDS...: asks any server of the cluster that answers.
admin() {
    "$programs/batchkv-admin" --hosts "$(IFS=, && echo "${members[*]}")" "$@"
}

# whole SERVERS: waits until the cluster has this many servers and all replicas.
whole() {
    local deadline=$((SECONDS + 120))
    # In awk, because each check uses some of the measured cores.
    until admin status | awk -v servers="$1" '
/nothing is missing/ { is_whole = 1 }
/learner/ && !/^directory/ { is_copied_to = 1 }
$3 == "up" && $NF > 0 { up++ }
END { exit !(is_whole && !is_copied_to && up == servers) }'; do
        [ $SECONDS -lt $deadline ] || fail "the cluster is not complete after 120 s"
        sleep 0.5
    done
}

# cycle: adds a server, drains the oldest, and compares all replicas.
cycle() {
    local oldest=${members[0]} began=$SECONDS
    printf '%s ' "$EPOCHREALTIME" >>"$scratch/cycles"
    member --join "$oldest"
    members+=("$line")
    whole 4
    admin drain "$oldest" 2>/dev/null
    members=("${members[@]:1}")
    printf '%s ' "$EPOCHREALTIME" >>"$scratch/cycles"
    admin verify
    printf '%s\n' "$EPOCHREALTIME" >>"$scratch/cycles"
    printf 'cycle %d took %d s\n' "$1" $((SECONDS - began))
    [ $((SECONDS - began)) -le $((secs - CALM_SECS)) ] || fail "a cycle and $CALM_SECS calm seconds take longer than --secs $secs"
}

member --bootstrap --replicas 3
members=("$line")
for _ in 1 2; do
    member --join "${members[0]}"
    members+=("$line")
done
whole 3
start "$scratch/client.log" "$programs/batchkv-client" --hosts "${members[0]}" --workload B --records 100000 \
    --tasks "$tasks" --warmup-secs 1 --secs $((rounds * secs + CALM_SECS)) \
    --check-linearizability 1 --audit --output "$scratch/result"
client=$pid
wait_for "$scratch/client.log" '^measuring'
sleep "$CALM_SECS"
for ((round = 1; round <= rounds; round++)); do
    next=$((SECONDS + secs))
    cycle "$round"
    while [ $SECONDS -lt $next ]; do sleep 0.5; done
done
status=0
wait "$client" || status=$?
unset "running[$client]"
if [ $status != 0 ]; then tail -n 40 "$scratch/client.log"; fi
python3 - "$scratch/result" "$scratch/cycles" <<'EOF'
import csv, json, statistics, sys
directory, cycles = sys.argv[1:]
summary = json.load(open(f"{directory}/summary.json"))
retries, audit = summary["cluster"]["retries"], summary["audit"]
print(f"{summary['verdict']}: {summary['errors']} operations failed, {summary['unknown_ops']} are unknown, {audit['lost']} of "
      f"{audit['acknowledged']} acknowledged writes are lost, {summary['verify_failures']} values are wrong")
print(f"{retries['resent']} groups were resent, {retries['redirected']} redirected; longest pause "
      f"{retries['longest_pause_secs']:.3f} s")

# Start and end of each cycle, and the end of the comparison of its replicas, whose seconds count as neither kind.
cycles = [tuple(map(float, line.split())) for line in open(cycles)]
seconds = [(float(row["unix_time"]) - 1, int(row["ops"])) for row in csv.DictReader(open(f"{directory}/throughput.csv"))]
within = lambda begin, end: [ops for second, ops in seconds if begin <= second <= end - 1]
begins, ends = [begin for begin, _, _ in cycles] + [seconds[-1][0] + 1], [seconds[0][0]] + [seen for _, _, seen in cycles]
calm = [within(end, begin) for end, begin in zip(ends, begins)]
worst = [min(within(begin - 1, end)) / statistics.median(before + after)
         for (begin, end, _), before, after in zip(cycles, calm, calm[1:])]
print(f"the worst second of a cycle has {min(worst):.2f} of the calm ones around it, that of the median cycle "
      f"{statistics.median(worst):.2f}; the worst calm one {min(min(some) / statistics.median(some) for some in calm):.2f}")
sys.exit(any((summary["errors"], summary["unknown_ops"], audit["lost"], summary["verify_failures"])))
EOF
exit $status
