#!/usr/bin/env bash
# Says whether a change may go in: format, lints, types and tests, in a quick tier and a full one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

usage='Usage: ./test.sh [--full] [--all-seeds] [--install-system-packages] [-- COMMAND...] | --audit

Without flags: format, lints, types, every quick test, one real run, each protocol and 4 seeds
of the simulation. It needs no root and no other server.

Tiers:
  --full                      also the slow tests: real clusters with faults, the upgrade, 40 seeds,
                              mutants, loom, rustdoc, the packages and the released interfaces. A
                              test that lacks root or a program is skipped, and named at the end
  --all-seeds                 --full with 200 seeds of the simulation
  --install-system-packages   --full, after installing what its tests need. With apt-get, as root or
                              by sudo: sshd, ssh, ss, iptables, chromium, redis, memcached, etcd,
                              npm, tcsh, sudo, pgrep, faketime, systemd, containerd; and, with
                              their services masked, Prometheus, redis_exporter, HAProxy and
                              nutcracker. With micromamba, into .cache/: podman,
                              Kubernetes, geni-lib and actionlint. A skipped test then fails

Instead of the tests:
  --audit                     checks licences, sources and known faults of all crates with
                              cargo-deny, which fetches its database from the network
  -- COMMAND...               runs this command with the compiler flags of the tier, so that both
                              share one build: ./test.sh -- cargo test --workspace'

tier=quick
install=no
seeds=0..40
while [ $# != 0 ]; do
    case $1 in
        --full) tier=full ;;
        --install-system-packages) tier=full install=yes ;;
        --all-seeds) tier=full seeds=0..200 ;;
        --audit) tier=audit ;;
        --) shift && break ;;
        '#') set -- && break ;; # an interactive tcsh passes the comment of a pasted line on
        -h | --help) echo "$usage" && exit 0 ;;
        *) printf 'test.sh: unknown argument %s\n%s\n' "$1" "$usage" >&2 && exit 2 ;;
    esac
    shift
done

# rustup changes PATH only for later logins.
command -v rustup >/dev/null || PATH=${CARGO_HOME:-${HOME:-}/.cargo}/bin:$PATH
# One set of flags for all builds, so that dependencies are compiled once. The simulation needs tokio_unstable.
# rustc's own ThinLTO between the units of a crate would take longer than all else. `lto` in the profile would turn it off
# too, but then each command compiles all dependencies again.
export RUSTFLAGS="--cfg tokio_unstable -D warnings -C lto=off"
# Lines for debuggers take time to write. A panic still names its line.
export CARGO_PROFILE_DEV_DEBUG=false
# As `cargo clippy` does it; but the linted code is also the tested code, and nothing is read twice.
export RUSTC_WORKSPACE_WRAPPER=clippy-driver
# The same cases for every change; PROPTEST_RNG_SEED=$RANDOM searches for others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-42}
# The tests start the launcher some hundred times.
unset PYTHONDONTWRITEBYTECODE
# Optimising these two crates takes longer than all their quick tests. Only the full tier gains by it.
if [ "$tier" = quick ]; then
    cargo() { command cargo --config=profile.dev.package.batchkv-{consensus,cluster}.opt-level=0 "$@"; }
fi
if [ $# != 0 ]; then
    "$@"
    exit
fi

# install_package COMMAND PACKAGE [SERVICE]: installs the package where the command is missing. SERVICE is masked first: it would
# listen on all addresses, now and after each boot.
install_package() {
    PATH=$PATH:/usr/sbin command -v "$1" >/dev/null && return
    local as_root=()
    if [ "$(id -u)" != 0 ]; then as_root=(sudo); fi
    if [ $# = 3 ]; then "${as_root[@]}" systemctl mask "$3"; fi
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends "$2"
}

install_system_packages() {
    install_package sshd openssh-server
    install_package ssh openssh-client
    install_package ss iproute2
    install_package iptables iptables
    install_package chromium chromium
    install_package chromedriver chromium-driver
    install_package redis-server redis-server
    install_package redis-benchmark redis-tools
    install_package prometheus-redis-exporter prometheus-redis-exporter prometheus-redis-exporter.service
    install_package haproxy haproxy haproxy.service
    install_package nutcracker nutcracker nutcracker.service
    install_package memcached memcached
    install_package etcd etcd-server
    install_package npm npm
    install_package strip binutils
    install_package systemd-analyze systemd
    install_package prometheus prometheus prometheus.service
    install_package promtool promtool # older Debians have it in the package above
    install_package prometheus-node-exporter prometheus-node-exporter prometheus-node-exporter.service
    install_package faketime faketime
    install_package tcsh tcsh
    install_package sudo sudo
    install_package pgrep procps
    install_package containerd containerd
    install_package /usr/lib/cni/bridge containernetworking-plugins
    # sshd run as root wants this directory, which a boot would make.
    if [ "$(id -u)" = 0 ]; then mkdir -p /run/sshd; fi
}

# Kubernetes and podman, which Debian does not have, or too old. Later versions may refuse control groups of version 1.
# The programs find their libraries by the prefix, so it is absolute.
install_containers() {
    [ -x .cache/containers/bin/kubelet ] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/containers" --channel conda-forge \
        kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 coredns etcd \
        podman=5 netavark aardvark-dns conmon runc docker-compose
}

# The library of CloudLab's profiles, which runs only on Python 2.7. A profile needs few of its dependencies.
install_geni_lib() {
    [ -d .cache/geni/lib/python2.7/site-packages/geni ] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/geni" --channel conda-forge python=2.7 lxml six pip ipaddress
    .cache/geni/bin/python -m pip install --quiet --no-deps geni-lib==0.9.9.4
}

install_actionlint() {
    [ -x .cache/actionlint/bin/actionlint ] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/actionlint" --channel conda-forge actionlint=1.7
}

# It compares all crates in a minute, so optimising it would take longer than it saves. Its own profile optimises its dependencies
# even with --debug. Raise its version if it refuses the format of a newer rustdoc.
install_semver_checks() {
    env -u RUSTFLAGS -u RUSTC_WORKSPACE_WRAPPER -u CARGO_TARGET_DIR -u CARGO_BUILD_BUILD_DIR CARGO_INCREMENTAL=0 \
        cargo install --quiet --locked --debug --config 'profile.dev.package."*".opt-level=0' \
        --root .cache/semver-checks cargo-semver-checks@0.51.0
}

# Clients of --resp-listen for Node.js.
install_node_clients() {
    if [ -d .cache/node/node_modules/connect-redis ] || ! command -v npm >/dev/null; then return; fi
    npm install --prefix .cache/node --cache .cache/npm --silent --ignore-scripts --no-audit --no-fund ioredis@6.2.0 \
        redis@6.4.0 express@5.3.0 express-session@1.19.0 connect-redis@9.0.0
}

step() {
    printf '\n== %s\n' "$*"
    "$@"
}

# beside NAME COMMAND...: runs a command beside the next steps; `joined NAME` waits for it and shows what it printed.
logs=$(mktemp -d)
declare -A beside=()
set -m # each in a process group of its own, which ends with this script
trap 'for group in "${beside[@]}"; do kill -- "-$group" 2>/dev/null || true; done; rm -rf "$logs"' EXIT
beside() {
    printf '\n== beside the next steps: %s\n' "$1"
    "${@:2}" >"$logs/$1" 2>&1 </dev/null &
    beside[$1]=$!
}
joined() {
    local code=0
    wait "${beside[$1]}" || code=$?
    unset "beside[$1]"
    printf '\n== %s\n' "$1"
    cat "$logs/$1"
    return "$code"
}

# executable COMMAND...: runs a `cargo test --no-run` of one test program, and prints where that is.
executable() {
    step "$@" 2>&1 | tee >(cat >&2) | sed -n 's/^ *Executable .*(\(.*\))$/\1/p'
}

# Known faults come from a database on the network; all else is checked without it.
audit() {
    if ! command -v cargo-deny >/dev/null; then
        echo 'test.sh: cargo-deny is missing: cargo install cargo-deny --locked' >&2
        exit 1
    fi
    step cargo deny check licenses bans sources
    step cargo deny check advisories
}

check_python() {
    python3 -m bench.launcher.tools plots/requirements.txt tests/requirements.txt
    .venv/bin/python -m ruff check
    .venv/bin/python -m mypy
}

# Each skipped test is named, with its reason, just above the last line.
python_tests() {
    # The tests start python3 some thousand times, and a version manager's shim takes longer than the launcher's own start.
    mkdir -p .cache/python
    ln -sf "$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))')" .cache/python/python3
    local -x PATH=$PWD/.cache/python:$PATH
    .venv/bin/python -m pytest -n 4 --dist loadgroup -rs --no-fold-skipped "$@" plots/tests bench/launcher/tests tests
}

# The features of the whole workspace, like every build here: a single crate would compile its dependencies again.
build_simulation() {
    executable cargo test --workspace --features batchkv-server/simulation --test simulation --no-run
}

# run_seeds RANGE: for the library's clients and for those of the Redis port. It fails also if the filter misses one of them.
run_seeds() {
    BATCHKV_SEEDS=${BATCHKV_SEEDS:-$1} "$simulation" seeds_keep_every_promise | awk '{ print } / 2 passed/ { ran = 1 } END { exit !ran }'
}

# After the simulation, so that the programs are those that users have.
build() {
    step cargo build --workspace --all-targets
    joined 'Python packages, ruff, mypy'
}

# All tests are run, whichever fails. Those of Rust never run beside those of Python: the launcher starts each program in a
# session of its own, and Linux shares the cores among sessions first, so they would stand still for seconds.
failed=()
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}

quick_tier() {
    simulation=$(build_simulation)
    build
    beside simulation run_seeds 0..4
    step cargo test --workspace --no-fail-fast || failed+=('cargo test')
    joined simulation || failed+=(simulation)
    step python_tests -m 'not full' || failed+=('Python tests')
    printf '\nThe quick tier left out the tests marked "full", the other seeds and scenarios of the simulation, loom and rustdoc.\n'
    printf './test.sh --full runs them.\n'
}

# These checks know no real clock, so they get the CPU time that the other steps leave.
untimed_checks() {
    "$simulation" --include-ignored --skip seeds_keep_every_promise
    run_seeds "$seeds"
    "$loom" --include-ignored
    # The server that run-cluster.sh builds first.
    cargo check -p batchkv-server --no-default-features
    RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
    # The fuzz targets, with the versions of crates that the programs have.
    cp Cargo.lock fuzz/
    cargo fmt --check --manifest-path fuzz/Cargo.toml
    cargo check --manifest-path fuzz/Cargo.toml --no-default-features --target-dir "${CARGO_TARGET_DIR:-target}"
}

full_tier() {
    local pytest_flags=()
    if [ "$install" = yes ]; then
        pytest_flags=(-p tests.no_skips)
        step install_geni_lib
        step install_actionlint
        beside 'podman and Kubernetes' install_containers
    fi
    export -f untimed_checks run_seeds install_semver_checks
    # The next builds often keep only one core busy.
    beside cargo-semver-checks nice -n 19 bash -c install_semver_checks
    install_node_clients
    simulation=$(build_simulation)
    loom=$(executable cargo test --workspace --features batchkv-store/loom --test loom --no-run)
    export simulation loom seeds
    beside 'simulation, models, documentation' nice -n 19 bash -euo pipefail -c untimed_checks
    build
    if [ "$install" = yes ]; then joined 'podman and Kubernetes'; fi
    # The test of the upgrade would build them, too, but beside tests that have time limits.
    for commit in b2cc451 33a2a93; do
        step tests/released-server.sh "$commit" || failed+=("the server of $commit")
    done
    step cargo test --workspace --no-fail-fast --lib --bins --tests -- --include-ignored || failed+=('cargo test')
    step cargo test --workspace --no-fail-fast --doc || failed+=('cargo test --doc')
    step python_tests "${pytest_flags[@]}" -m 'not compiles' || failed+=('Python tests')
    if ! joined cargo-semver-checks; then
        echo 'test.sh: cargo-semver-checks could not be installed, so its tests are skipped, or use an older one'
        if [ "$install" = yes ]; then failed+=('the installation of cargo-semver-checks'); fi
    fi
    step python_tests "${pytest_flags[@]}" -m compiles -n 0 || failed+=('packages and released interfaces')
    joined 'simulation, models, documentation' || failed+=('simulation, models, documentation')
}

if [ "$tier" = audit ]; then
    audit
    exit
fi
if [ "$install" = yes ]; then install_system_packages; fi
if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))' 2>/dev/null; then
    echo "test.sh: python3 3.10 or newer is missing: sudo apt-get install python3 python3-venv" >&2
    exit 1
fi

step python3 -m bench.launcher.tools
beside 'Python packages, ruff, mypy' check_python
step cargo fmt --check
"${tier}_tier"
if [ "${#failed[@]}" != 0 ]; then
    printf 'test.sh: failed, see above: %s\n' "${failed[@]}" >&2
    exit 1
fi
echo "test.sh: the $tier tier passed"
