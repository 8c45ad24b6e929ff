#!/usr/bin/env bash
# Cargo's runner of test programs. It appends the CPU time of a program and its children to a file: user, system, name.
times=${1:?Usage: tests/timed-runner.sh FILE PROGRAM [ARGUMENT...]}
program=${2##*/}
TIMEFORMAT="%U %S $CARGO_PKG_NAME: ${program%-*}"
{ time "${@:2}" 2>&3 3>&-; } 3>&2 2>>"$times"
