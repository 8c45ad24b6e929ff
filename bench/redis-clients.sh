#!/usr/bin/env bash
# Compares --resp-listen with Redis on loopback, by Redis' own benchmark: see --help.
set -euo pipefail
# shellcheck source=bench/lib/runs.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/runs.sh"

usage='Usage: bench/redis-clients.sh [--rounds N]

redis-benchmark reads 1 M loaded records of 128 bytes from Redis and from batchkv-server --resp-listen, in turns,
with 512 gets in a pipeline and with one. It is slower than the server, so batchkv-client sends the same pipelines,
too. Each server has one thread for commands. Needs redis-server, redis-tools and a release build.

  --rounds N   runs of each (5)

REDIS_SERVER=valkey-server measures another server that takes the flags of redis-server.'

rounds=5
server=${REDIS_SERVER:-redis-server}
parse_flags "$@"

need "$server" redis-server
need redis-benchmark redis-tools
need_programs server client
commit=$(git -C "$(dirname "${BASH_SOURCE[0]}")" rev-parse --short=12 HEAD)

declare -A ports pids
ports[redis]=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
start "$scratch/redis.log" "$server" --port "${ports[redis]}" --save '' --appendonly no --dir "$scratch"
wait_for "$scratch/redis.log" 'Ready to accept connections'
pids[redis]=$pid
start "$scratch/server.log" "$programs/batchkv-server" --listen 127.0.0.1:0 --resp-listen 127.0.0.1:0 --threads 1
wait_for "$scratch/server.log" '^redis '
ports[batchkv]=${line##*:}
pids[batchkv]=$pid

# cpu_nanos SERVER: the CPU time that its threads have used.
cpu_nanos() {
    awk '{sum += $1} END {printf "%.0f", sum}' "/proc/${pids[$1]}"/task/*/schedstat
}

# measure ROW SERVER COMMANDS FLAGS...: one run of the benchmark, and its row. Also notes the server's
# CPU time for a command.
measure() {
    local command=(redis-benchmark -p "${ports[$2]}" -d 128 -r 1000000 --csv -n "${@:3}") before
    before=$(cpu_nanos "$2")
    finish "$scratch/benchmark.log" "${command[@]}"
    echo "$1 $((($(cpu_nanos "$2") - before) / $3))" >>"$scratch/cpu"
    row "$1" "$(awk -F'"' 'END {print $4}' "$scratch/benchmark.log")" '' '' '' '' '' "$commit" "${command[*]}"
}

# drive SERVER: one run of the load driver, which loads records of its own and checks each value.
drive() {
    local command=("$programs/batchkv-client" --target "redis://127.0.0.1:${ports[$1]}" --workload C --chooser uniform
        --batch-size 512 --tasks 32 --threads 1 --connections 8 --secs 3 --warmup-secs 1)
    finish "$scratch/client.log" "${command[@]}" --output "$scratch/result"
    local verdict ops_per_sec
    read -r verdict ops_per_sec _ < <(figures)
    row "$1-driver" "$ops_per_sec" '' '' '' '' "$verdict" "$commit" "${command[*]}"
}

begin redis-clients
# Of a million random keys 8 M sets miss 0.03 %.
for name in redis batchkv; do
    round=0
    measure "$name-load" "$name" 8000000 -t set -P 512 -c 8
done
for ((round = 1; round <= rounds; round++)); do
    # redis-benchmark rounds its time up to 250 ms when it has threads, so runs must take seconds.
    measure redis-512 redis 5000000 -t get -P 512 -c 8 --threads 2
    measure batchkv-512 batchkv 20000000 -t get -P 512 -c 8 --threads 2
    measure redis-1 redis 200000 -t get -P 1 -c 50
    measure batchkv-1 batchkv 200000 -t get -P 1 -c 50
    drive redis
    drive batchkv
done

printf '\nmedians of %d rounds, gets/s; %s; commit %s; %s\n' "$rounds" "$machine" "$commit" "$("$server" --version)"
declare -A titles=([512]='512 pipelined' [1]='not pipelined' [driver]='512 by batchkv-client')
for kind in 512 1 driver; do
    redis=$(median "redis-$kind" 3) batchkv=$(median "batchkv-$kind" 3)
    printf '%s: %s %.0f, batchkv %.0f, %s times that\n' \
        "${titles[$kind]}" "${server##*/}" "$redis" "$batchkv" "$(ratio "$batchkv" "$redis")"
done
for name in redis batchkv; do
    awk -v name="$name" '$1 == name "-512" {sum += $2; count++}
        END {printf "%s: %.0f ns of CPU time a pipelined get, on average\n", name, sum / count}' "$scratch/cpu"
done
echo "rows: $csv"
