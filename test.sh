#!/usr/bin/env bash
# Says whether a change may go in: format, lints, types and tests, in groups. Each test belongs to one group.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
source bench/launcher/check-system.sh

usage='Usage: ./test.sh [--full | --only GROUP,...] [--without GROUP,...] [--all-seeds]
                 [--install-system-packages] [-- COMMAND...] | --audit

Groups:
  quick         the default: format, lints, types, the quick tests, one real run and each
                protocol. It needs no root, no git and no other server
  system        the slow tests of real programs: faults, studies, the stand-in for CloudLab,
                the commands of the documents, the upgrade from the last release, rustdoc
  simulation    whole clusters in one thread: the scenarios and 8 seeds
  models        loom, the mutants, and the simulation up to 40 seeds
  packages      a real first build and run, the wheel, the fuzz targets, ARM under QEMU,
                the library for macOS
  deployments   Kubernetes, Compose, systemd, the studies of large clusters, more loads at the limits

Options:
  --full                      all groups. A test that lacks root or a program is skipped, and named
  --only GROUP,...            these groups
  --without GROUP,...         all groups but these
  --all-seeds                 --full, with 200 seeds in the group models
  --install-system-packages   --full, after installing what its tests need. With apt-get, as root or
                              by sudo: sshd, ssh, ss, iptables, chromium, redis, memcached, etcd,
                              go, tcsh, sudo, pgrep, faketime, systemd, containerd, QEMU, gcc
                              for ARM; and, with their services masked, Prometheus, redis_exporter,
                              HAProxy and nutcracker. With micromamba, into .cache/: podman,
                              Kubernetes, geni-lib, actionlint, and Rust for ARM and macOS.
                              A skipped test then fails, so install Node.js 26 first
                              --only and --without also narrow these two options

Instead of the tests:
  --audit                     checks licences, sources and known faults of all crates with
                              cargo-deny, which fetches its database from the network
  -- COMMAND...               runs this command with the compiler flags of the groups, so that both
                              share one build: ./test.sh -- cargo test --workspace'

all_groups='quick system simulation models packages deployments'

refuse() {
    echo "test.sh: $1. See ./test.sh --help" >&2
    exit 2
}

lacks() {
    echo "test.sh: $1" >&2
    exit 1
}

# is_among WORD WORDS
is_among() {
    [[ " $2 " = *" $1 "* ]]
}

# group_names FLAG LIST: prints the groups of a list with commas.
group_names() {
    local name names
    IFS=', ' read -ra names <<<"${2:-}"
    if [ "${#names[@]}" = 0 ]; then refuse "$1 needs one or more groups"; fi
    for name in "${names[@]}"; do
        is_among "$name" "$all_groups" || refuse "unknown group '$name'; the groups are: $all_groups"
    done
    echo " ${names[*]}"
}

wanted=quick only='' without='' is_audit=no
export install=no seeds_end=40
while [ $# != 0 ]; do
    case $1 in
        --full) wanted=$all_groups ;;
        --only=* | --without=*) set -- "${1%%=*}" "${1#*=}" "${@:2}" && continue ;;
        --only) only+=$(group_names "$@") && shift || exit ;;
        --without) wanted=$all_groups without+=$(group_names "$@") && shift || exit ;;
        --install-system-packages) wanted=$all_groups install=yes ;;
        --all-seeds) wanted=$all_groups seeds_end=200 ;;
        --audit) is_audit=yes ;;
        --) if [ $# = 1 ]; then refuse '-- needs a command'; else shift && break; fi ;;
        '#') set -- && break ;; # an interactive tcsh passes the comment of a pasted line on
        -h | --help) echo "$usage" && exit 0 ;;
        *) refuse "unknown argument $1" ;;
    esac
    shift
done
export groups=''
left_out=''
for group in $all_groups; do
    if is_among "$group" "${only:-$wanted}" && ! is_among "$group" "$without"; then
        groups+=${groups:+ }$group
    else
        left_out+=${left_out:+,}$group
    fi
done
if [ -z "$groups" ]; then refuse '--without leaves no group'; fi

# runs GROUP...: whether one of these groups runs.
runs() {
    local group
    for group; do
        if is_among "$group" "$groups"; then return 0; fi
    done
    return 1
}

# rustup changes PATH only for later logins. As in run-cluster.sh, its cargo replaces only one that is missing or too old.
rust_version() {
    { cargo --version 2>/dev/null || echo 'cargo 0.0'; } | cut -d ' ' -f 2 | cut -d . -f 1,2
}
oldest_rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
tested_rust=$(sed -n 's/^tested-rust = "\(.*\)"/\1/p' Cargo.toml)
printf '%s\n' "$oldest_rust" "$(rust_version)" | sort --check=quiet --version-sort || PATH=${CARGO_HOME:-${HOME:-}/.cargo}/bin:$PATH
rust=$(rust_version)
# Each version has its own lints, and clippy denies some of them by itself.
if [ "$rust" = "$tested_rust" ]; then lints='-D warnings'; else lints='--cap-lints warn'; fi
# One set of flags for all builds, so that dependencies are compiled once. The simulation needs tokio_unstable.
# rustc's own ThinLTO between the units of a crate would take longer than all else. `lto` in the profile would turn it off
# too, but then each command compiles all dependencies again.
export RUSTFLAGS="--cfg tokio_unstable $lints -C lto=off" RUSTDOCFLAGS=$lints
# Lines for debuggers take time to write. A panic still names its line.
export CARGO_PROFILE_DEV_DEBUG=false
# Incremental data take time and over a gigabyte, and pay only after an edit.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/lint-and-compile.sh
# With huge pages, rustc's allocator saves a tenth of the compile time. Redis reads MALLOC_CONF too, so the Python tests do not get it.
export RUSTC_MALLOC_CONF=thp:always,metadata_thp:always
# The same cases for every change; PROPTEST_RNG_SEED=$RANDOM searches for others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-42}
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}
# A login usually may open only 1,024 files, and some tests hold that many connections.
ulimit -Sn hard
# The tests start the launcher some hundred times.
unset PYTHONDONTWRITEBYTECODE
cargo() {
    local flags=()
    # Without the profile, `cargo check` and `cargo doc` share their dependencies with the builds of the Python tests.
    if [ "$groups" != quick ] && is_among "${1:-}" 'build test run'; then flags=(--config=tests/full-profile.toml); fi
    # The generator has no quick test.
    if [ "$groups" = quick ] && is_among "${1:-}" 'build test' && is_among --workspace "$*"; then
        flags=(--exclude=batchkv-grpc-generator)
    fi
    MALLOC_CONF=$RUSTC_MALLOC_CONF command cargo "${@:1:1}" "${flags[@]}" "${@:2}"
}
if [ $# != 0 ]; then
    "$@"
    exit
fi

source tests/steps.sh
source tests/install.sh

check_tools() {
    python3 -m bench.launcher.programs.tools
    clippy-driver --version &>/dev/null || lacks 'clippy is missing: rustup component add clippy rustfmt'
    cargo fmt --version &>/dev/null || lacks 'rustfmt is missing: rustup component add rustfmt'
    if runs system packages; then check_history; fi
    if [ "$install" = yes ] && runs system packages deployments && ! command -v micromamba >/dev/null; then
        lacks 'micromamba is missing: install it, or leave out --install-system-packages'
    fi
}

check_history() {
    local commit need='the groups system and packages build an earlier release from git'
    commit=$(sed -n 's/^released-commit = "\(.*\)"/\1/p' Cargo.toml)
    [ -e .git ] || lacks "$need, but this is no clone: use git clone, or --without system,packages"
    command -v git >/dev/null || lacks "$need, which is missing: sudo apt-get install git"
    git cat-file -e "$commit^{commit}" || lacks "$need, but this clone lacks $commit: git fetch --unshallow"
}

check_format() {
    if cargo fmt --check && rustfmt --check --edition 2024 fuzz/fuzz_targets/*.rs tests/redis_rs/src/main.rs; then return; fi
    # Another version may lay the code out differently.
    [ "$rust" != "$tested_rust" ]
}

install_python_packages() {
    python3 -m bench.launcher.programs.tools plots/requirements.txt tests/requirements.txt
}

# build_test NAME FEATURE: builds a test program that needs a feature, as $records/NAME. It has the features of the whole workspace,
# like every build here: a single crate would compile its dependencies again.
build_test() {
    cargo test --workspace --features "$2" --test "$1" --no-run --color never 2>&1 | tee "$records/$1.log"
    ln -sr "$(sed -n 's/^ *Executable .*(\(.*\))$/\1/p' "$records/$1.log")" "$records/$1"
}

# passes COUNT COMMAND...: runs tests that a filter selects. It fails also if fewer than COUNT match.
passes() {
    "${@:2}" | awk -v least="$1" '{ print } /^test result/ { passed += $4 } END { exit passed < least }'
}

# run_seeds RANGE: for the library's clients and for those of the Redis port.
run_seeds() {
    BATCHKV_SEEDS=${BATCHKV_SEEDS:-$1} passes 3 "$records/simulation" seeds_keep_every_promise
}

# With the versions of crates that the programs have.
check_fuzz_targets() {
    cp Cargo.lock fuzz/
    cargo check --manifest-path fuzz/Cargo.toml --no-default-features --target-dir "${CARGO_TARGET_DIR:-target}"
}

# python_tests GROUP [FLAG...]: each skipped test is named, with its reason, just above the last line.
python_tests() {
    local flags=(-n 4 --dist loadgroup -rsfE --no-fold-skipped -p tests.cpu_times -p tests.groups --group "$@")
    if [ "$install" = yes ]; then flags+=(-p tests.no_skips); fi
    # The tests start python3 some thousand times, and a version manager's shim takes longer than the launcher's own start.
    mkdir "$records/python-$1"
    ln -s "$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))')" "$records/python-$1/python3"
    PATH=$records/python-$1:$PATH .venv/bin/python -m pytest "${flags[@]}" plots/tests bench/launcher/tests tests
}

# Ends with the CPU time of each test program.
rust_tests() {
    local times=$records/programs-$BASHPID code=0
    touch "$times"
    export "CARGO_TARGET_$(rustc --print host-tuple | tr a-z- A-Z_)_RUNNER=tests/timed-runner.sh" BATCHKV_TIMES_FILE=$times
    cargo test --workspace --no-fail-fast "$@" || code=$?
    awk '{ secs[$3 " " $4] += $1 + $2 } END { for (name in secs) printf "%7.1f CPU s  %s\n", secs[name], name }' "$times" | sort -rn
    return "$code"
}

prepare() {
    if [ "$install" = yes ] && runs system packages deployments; then needed 'install system packages' install_system_packages; fi
    if [ "$install" = yes ] && runs system; then
        needed 'install geni-lib' install_geni_lib
        needed 'install actionlint' install_actionlint
    fi
    if [ "$install" = yes ] && runs packages; then needed 'install cross compilers' install_cross_compilers; fi
    if [ "$install" = yes ] && runs deployments; then needed 'install podman and Kubernetes' install_containers; fi
    if runs system; then step 'install clients for Node.js' install_node_clients; fi
    if runs quick system packages deployments; then needed 'install Python packages' install_python_packages; fi
}

build() {
    local targets=(--bins --tests --examples)
    if runs system; then targets+=(--benches); fi
    if runs simulation models; then needed 'build the simulation' build_test simulation batchkv-server/simulation; fi
    if runs models; then needed 'build the models' build_test loom batchkv-store/loom; fi
    beside simulated_checks
    # After those two, so that the programs are those that users have.
    if runs quick system packages deployments; then needed 'build programs and tests' cargo build --workspace "${targets[@]}"; fi
    if runs system; then
        step 'build a client with redis-rs' \
            command cargo build --locked --manifest-path tests/redis_rs/Cargo.toml --target-dir .cache/redis-rs
    fi
    # The tests of upgrades would build them, too, but beside tests that have time limits.
    if runs system; then step 'build the released programs' tests/released-programs.sh; fi
}

# These checks know no real clock, so they run beside the others. The name of each mutant's test ends with is_caught.
simulated_checks() {
    if runs simulation; then
        step 'simulation: scenarios' "$records/simulation" --include-ignored --skip seeds_keep_every_promise --skip is_caught
        step 'simulation: seeds' run_seeds 0..8
    fi
    if runs models; then
        step 'models: mutants' passes 1 "$records/simulation" --include-ignored is_caught
        step 'models: seeds' run_seeds "8..$seeds_end"
        step 'models: loom' "$records/loom" --include-ignored
    fi
}

# They hold cargo's lock, so they begin after the Rust tests.
compiler_checks() {
    if runs system; then
        # The server that run-cluster.sh builds first.
        step 'system: minimal server' cargo check -p batchkv-server --no-default-features
        step 'system: rustdoc' cargo doc --workspace --no-deps
    fi
    if runs packages; then step 'packages: fuzz targets' check_fuzz_targets; fi
}

# Tests of Rust never run beside those of Python: each program of the launcher would get as much CPU time as all of them together.
run_groups() {
    local group
    if runs quick; then
        needed 'quick: rustfmt' check_format
        step 'quick: ruff' .venv/bin/python -m ruff check
        step 'quick: mypy' .venv/bin/python -m mypy
    fi
    build
    if runs quick; then step 'quick: Rust tests' rust_tests; fi
    if runs system; then
        step 'system: Rust tests' rust_tests --tests -- --ignored
        step 'system: batchkv-bench' passes 1 rust_tests --bin batchkv-bench -- --include-ignored
    fi
    beside compiler_checks
    for group in quick system deployments; do
        if runs "$group"; then step "$group: Python tests" python_tests "$group"; fi
    done
    joined compiler_checks
    if runs packages; then step 'packages: Python tests' python_tests packages -n 0; fi
    joined simulated_checks
}

if [ "$is_audit" = yes ]; then
    command -v cargo-deny >/dev/null || lacks 'cargo-deny is missing: cargo install cargo-deny --locked'
    cargo deny check licenses bans sources
    # Known faults come from a database on the network.
    cargo deny check advisories
    exit
fi
check_tools
prepare
run_groups
summarise
if [ "$rust" != "$tested_rust" ]; then echo "test.sh: this is Rust $rust. Warnings and rustfmt fail only with the tested Rust $tested_rust"; fi
if [ "$left_out" ]; then echo "test.sh: these groups were left out: ./test.sh --only $left_out"; fi
case $groups in
    quick) echo 'test.sh: the quick tier passed' ;;
    "$all_groups") echo 'test.sh: the full tier passed' ;;
    *) echo "test.sh: these groups passed: $groups" ;;
esac
