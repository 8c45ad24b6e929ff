# Functions for the scripts that start programs themselves, because a study cannot: processes, rows of results, medians.
# Every program runs in the background, so that the script reacts to signals at once. It ends a program by its
# process id. The script counts its rounds in round.
# shellcheck shell=bash disable=SC2154

# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/script.sh"
scratch=$(mktemp -d)
declare -A running=() # process ids as keys
# Words that precede a program's command line and run it elsewhere, for example in a namespace.
at_server=()
at_client=()

# Further clean-up at the end of a script, which may redefine this function.
undo() { :; }
trap 'stop_all; undo; rm -rf "$scratch"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# start LOG COMMAND...: runs it in the background; its process id is in $pid.
start() {
    local log=$1
    shift
    # Empties the log at once, so that no reader finds the output of an earlier program.
    : >"$log"
    "$@" >"$log" 2>&1 &
    pid=$!
    running[$pid]=1
}

# stop PID: asks it to end, and waits until it has.
stop() {
    kill "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
    unset "running[$1]"
}

stop_all() {
    local each
    for each in "${!running[@]}"; do stop "$each"; done
}

# finish LOG COMMAND...: runs it to its end; it must succeed.
finish() {
    local status=0
    start "$@"
    wait "$pid" || status=$?
    unset "running[$pid]"
    if [ "$status" != 0 ]; then
        cat "$1" >&2
        fail "status $status from: ${*:2}"
    fi
}

# wait_for LOG PATTERN: waits until the new process $pid has written a line with PATTERN, and stores it in $line.
wait_for() {
    line=$(timeout --foreground 60 tail --pid="$pid" -n +1 -f "$1" | grep -m1 -E "$2") || true
    if [ -z "$line" ]; then
        cat "$1" >&2
        fail "no line '$2' within 60 s"
    fi
}

# ours ROW LISTEN CLIENT_FLAGS...: one run of batchkv against a new server, and its row. The run
# must not be INVALID. (It is QUALIFIED at best if both ends share a machine.)
ours() {
    local program=$1 server
    local command=("${at_server[@]}" "$programs/batchkv-server" --listen "$2")
    start "$scratch/server.log" "${command[@]}"
    server=$pid
    wait_for "$scratch/server.log" '^ready '
    command=("${at_client[@]}" "$programs/batchkv-client" --hosts "${line#ready }" "${@:3}")
    finish "$scratch/client.log" "${command[@]}" --output "$scratch/result"
    local resident_bytes
    resident_bytes=$(awk '/^VmRSS:/ {print $2 * 1024}' "/proc/$server/status")
    stop "$server"
    local verdict ops_per_sec bytes_per_sec hit_rate latency_us
    read -r verdict ops_per_sec bytes_per_sec hit_rate latency_us commit < <(figures)
    row "$program" "$ops_per_sec" "$bytes_per_sec" "$hit_rate" "$resident_bytes" "$latency_us" \
        "$verdict" "$commit" "${command[*]}"
}

# Verdict, ops/s, payload bytes/s received, hit rate, mean latency and the build's commit of the run just made.
figures() {
    python3 - "$scratch/result/summary.json" <<'EOF'
import json, sys
summary = json.load(open(sys.argv[1]))
bytes_per_sec = summary["bytes_received"] / summary["measured_secs"]
print(summary["verdict"], summary["ops_per_sec"], bytes_per_sec, summary["hit_rate"],
      summary["latency_us"]["mean"], summary["commit"])
EOF
}

# begin NAME: opens the CSV for this run's rows, and prints their heads.
begin() {
    mkdir -p "$out"
    csv=$out/$1-$(date +%Y%m%d-%H%M%S).csv
    machine="$(LC_ALL=C lscpu | awk -F': +' '/^Model name/ && !seen++ {print $2}'), $(nproc) cores, Linux $(uname -r)"
    echo 'round,program,ops_per_sec,bytes_per_sec,hit_rate,server_resident_bytes,latency_us,verdict,commit,machine,command' >"$csv"
    printf '%-6s %-26s %14s %12s %9s  %s\n' round program ops/s MB/s 'hit rate' command
}

# row PROGRAM OPS_PER_SEC BYTES_PER_SEC HIT_RATE SERVER_RESIDENT_BYTES LATENCY_US VERDICT COMMIT COMMAND, of
# round $round; unknown values are empty.
row() {
    printf '%s,%s,%s,%s,%s,%s,%s,%s,%s,"%s","%s"\n' "$round" "${@:1:8}" "$machine" "$9" >>"$csv"
    local megabytes=-
    [ -z "$3" ] || megabytes=$(awk -v bytes="$3" 'BEGIN {printf "%.2f", bytes / 1e6}')
    printf '%-6s %-26s %14.0f %12s %9.6s  %s\n' "$round" "$1" "$2" "$megabytes" "${4:--}" "$9"
}

# median PROGRAM COLUMN: of the rows so far; column 3 is ops/s, 4 is bytes/s, 6 the server's resident
# bytes, 7 the mean latency.
median() {
    awk -F, -v program="$1" -v column="$2" '$2 == program {print $column}' "$csv" | sort -g |
        awk '{value[NR] = $1} END {print (value[int((NR + 1) / 2)] + value[int(NR / 2) + 1]) / 2}' \
            CONVFMT=%.17g OFMT=%.6f
}

# ratio A B: A / B with three digits.
ratio() {
    awk -v a="$1" -v b="$2" 'BEGIN {printf "%.3f", a / b}'
}
