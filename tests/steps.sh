# shellcheck shell=bash
# Runs the steps of test.sh, which reads this file: their times, their failures, and those in the background.

records=$(mktemp -d)
touch "$records/times" "$records/failed"
declare -A background=()
trap 'for group in "${background[@]}"; do kill -- "-$group" 2>/dev/null || true; done; rm -rf "$records"' EXIT
# pytest catches Ctrl-C, and bash would then go on with the next step.
trap 'exit 130' INT

# step NAME COMMAND...: runs a command or a function, and prints its time. A failure is recorded, and the next steps still run.
# Never call it in a condition: bash would then ignore the failed commands of a function.
step() {
    local timing=$records/time-$BASHPID code
    printf '\n== %s\n' "$1"
    set +e
    # The outer subshell has no other children, whose time would count.
    (
        TIMEFORMAT='%0R %0U %0S'
        # Without the braces, a function that fails would print the time to its own error output.
        time { (set -e && "${@:2}" 2>&3 3>&-); }
    ) 3>&2 2>"$timing"
    code=$?
    set -e
    local real user system
    read -r real user system < <(tail -n 1 "$timing")
    printf '%5d CPU s %5d s  %s\n' $((user + system)) "$real" "$1" | tee -a "$records/times"
    if [ "$code" != 0 ]; then echo "$1" >>"$records/failed"; fi
}

# needed NAME COMMAND...: a step without which the next ones cannot run.
needed() {
    step "$@"
    if grep -qxF "$1" "$records/failed"; then summarise; fi
}

# beside FUNCTION: runs a function with the CPU time that the next steps leave. `joined FUNCTION` waits for it, and shows its output.
beside() {
    printf '\n== beside the next steps: %s\n' "$1"
    # It sees all functions, but only exported variables.
    records=$records setsid nice -n 19 bash -euo pipefail -c "$(declare -f); yield_session; $1" >"$records/$1" 2>&1 </dev/null &
    background[$1]=$!
}

# Linux shares the cores among sessions first, and the launcher starts each program in a session of its own. So `nice` alone
# would not yield to these.
yield_session() {
    if [ ! -w /proc/self/autogroup ]; then return; fi
    # Linux allows users ten such changes per second.
    { echo 19 >/proc/self/autogroup; } 2>/dev/null || { sleep 0.2 && echo 19 >/proc/self/autogroup; } || true
}

joined() {
    wait "${background[$1]}" || echo "$1" >>"$records/failed"
    unset "background[$1]"
    cat "$records/$1"
}

# Prints the times of all steps. Ends the script if one has failed.
summarise() {
    local name
    # A failed step in the background may be the cause.
    for name in "${!background[@]}"; do cat "$records/$name"; done
    printf '\n== times\n'
    awk -v real="$SECONDS" '{ print; cpu += $1 } END { printf "%5d CPU s %5d s  in all\n\n", cpu, real }' "$records/times"
    if [ -s "$records/failed" ]; then
        sed 's/^/test.sh: failed, see above: /' "$records/failed" >&2
        exit 1
    fi
}
