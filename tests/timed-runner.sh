#!/usr/bin/env bash
# Cargo's runner of test programs. It appends the CPU time of a program and its children to a file: user, system, name.
program=${1##*/}
TIMEFORMAT="%U %S $CARGO_PKG_NAME: ${program%-*}"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"${BATCHKV_TIMES_FILE:?test.sh sets it}"
