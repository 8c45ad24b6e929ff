#!/usr/bin/env bash
# Compiles a crate of the workspace for the tests: tests/compile.sh COMPILER ARGUMENT...
#
# In place of opt-level 1, LLVM only inlines and keeps values in registers. That compiles in less than half of the time, and the
# code is about as fast. Test programs get the same in place of any level, because they run only once.
set -euo pipefail

case " $* " in
    *' opt-level=1 '* | *' opt-level='*' --test '*)
        passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
        # LLVM inlines only within a unit.
        exec "$@" -C opt-level=0 -C codegen-units=1 -C "passes=$passes" -C llvm-args=-optimize-regalloc
        ;;
    *) exec "$@" ;;
esac
