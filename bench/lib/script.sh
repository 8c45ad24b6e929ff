# Functions for all scripts in bench/: flags, missing programs, and studies. A script sets usage and the defaults of its flags.
# shellcheck shell=bash disable=SC2154

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
source "$checkout/bench/launcher/check-system.sh"
programs=$(realpath -m "${PROGRAMS:-$checkout/target/release}")
out=$checkout/bench/out

fail() {
    printf '%s: %s\n' "${0##*/}" "$1" >&2
    exit "${2:-1}"
}

# need COMMAND PACKAGE
need() {
    command -v "$1" >/dev/null || fail "$1 is missing: sudo apt-get install $2"
}

# need_programs NAME...: of batchkv-NAME.
need_programs() {
    local name
    for name in "$@"; do
        [ -x "$programs/batchkv-$name" ] || fail "$programs/batchkv-$name is missing: cargo build --release --workspace"
    done
}

# parse_flags WORDS...: sets the variable of each flag that $usage has in brackets, or prints $usage.
parse_flags() {
    local name
    while [ $# -gt 0 ]; do
        if [[ $1 = -h || $1 = --help ]]; then echo "$usage" && exit 0; fi
        if [[ $1 = --*=* ]]; then set -- "${1%%=*}" "${1#*=}" "${@:2}"; fi
        [[ $1 =~ ^--[a-z-]+$ && $usage = *"[$1 "* ]] || fail "unknown argument $1"$'\n'"$usage" 2
        if [[ $usage = *"[$1 DIR]"* ]]; then
            [ -n "${2:-}" ] || fail "$1 takes a directory" 2
        else
            [[ ${2:-} =~ ^[1-9][0-9]{0,3}$ ]] || fail "$1 takes a number from 1 to 9999, not '${2:-}'" 2
        fi
        name=${1#--}
        declare -g "${name//-/_}=$2"
        shift 2
    done
}

# run_study WORDS...: runs ./run-study.sh in the background, so that a signal to the script stops it at once.
run_study() {
    "$checkout/run-study.sh" "$@" &
    trap 'kill $! 2>/dev/null; wait; exit 130' INT
    trap 'kill $! 2>/dev/null; wait; exit 143' TERM HUP
    wait $!
}

# run_preset STUDY WORDS...: runs a study on this machine, in a new directory, so that it never resumes an earlier one.
# Prints the command, which does resume it. An empty $programs builds the programs.
run_preset() {
    set -- "$@" --studies "$out" --name "$1-$(date +%Y%m%d-%H%M%S)-$$" --pause 0 --no-report \
        -- --local ${programs:+--bin-dir "$programs"}
    echo "./run-study.sh$(printf ' %q' "$@")"
    run_study "$@"
}
