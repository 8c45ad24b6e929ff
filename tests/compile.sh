#!/usr/bin/env bash
# Compiles a crate of the workspace for the tests: tests/compile.sh COMPILER ARGUMENT...
#
# In debug builds, this script replaces opt-level 1 with a few LLVM passes that inline functions and keep values in registers.
# That halves the compile time. Test programs of level 2 get the same passes, because a test program runs only once.
set -euo pipefail

arguments=" $* "
# Cargo passes debug-assertions=on only for optimised crates of a debug build.
if [[ $arguments = *' debug-assertions=on '* && ($arguments = *' opt-level=1 '* || $arguments = *' opt-level=2 '*' --test '*) ]]; then
    passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
    # At level 0, inlined functions share no stack slots. Without this limit in bytes, nested Lua calls overflow a thread's stack.
    options='-optimize-regalloc -inline-max-stacksize=16'
    # LLVM inlines only within a codegen unit.
    exec "$@" -C opt-level=0 -C codegen-units=1 -C "passes=$passes" -C "llvm-args=$options"
fi
exec "$@"
