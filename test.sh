#!/usr/bin/env bash
# Says whether this checkout is sound: format, lints, all tests, documents, system tests.
# Installs nothing outside the checkout, unless asked to with --install-system-packages.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

usage='Usage: ./test.sh [--install-system-packages] [--all-seeds] | --audit

  --all-seeds                 search all 200 seeds of the simulation instead of the first 40, some minutes more
  --audit                     check licences, sources and known faults of all crates with cargo-deny, which
                              fetches its database from the network, and do nothing else
  --install-system-packages   install what some tests need: sshd, ssh, ss, iptables, chromium, redis, memcached, etcd,
                              npm and containerd with apt-get, as root or by sudo; podman and Kubernetes into .cache/
                              with micromamba. A skipped test then counts as a failure'

install=no
audit=no
seeds=0..40
for word in "$@"; do
    case $word in
        --install-system-packages) install=yes ;;
        --all-seeds) seeds=0..200 ;;
        --audit) audit=yes ;;
        -h | --help) echo "$usage" && exit 0 ;;
        *) printf 'test.sh: unknown argument %s\n%s\n' "$word" "$usage" >&2 && exit 2 ;;
    esac
done

# install_package COMMAND PACKAGE: installs the package where the command is missing.
install_package() {
    PATH=$PATH:/usr/sbin command -v "$1" >/dev/null && return
    local as_root=()
    if [ "$(id -u)" != 0 ]; then as_root=(sudo); fi
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends "$2"
}

# Kubernetes and podman, which Debian does not have, or too old. Later versions may refuse control groups of version 1.
# The programs find their libraries by the prefix, so it is absolute.
install_containers() {
    [ -x .cache/containers/bin/kubelet ] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/containers" --channel conda-forge \
        kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 coredns etcd \
        podman=5 netavark aardvark-dns conmon runc docker-compose
}

# A client of --resp-listen for Node.js.
install_ioredis() {
    if [ -d .cache/node/node_modules/ioredis ] || ! command -v npm >/dev/null; then return; fi
    npm install --prefix .cache/node --cache .cache/npm --silent --ignore-scripts --no-audit --no-fund ioredis@6.2.0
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

if [ "$audit" = yes ]; then
    audit
    exit
fi

pytest_flags=()
if [ "$install" = yes ]; then
    install_package sshd openssh-server
    install_package ssh openssh-client
    install_package ss iproute2
    install_package iptables iptables
    install_package chromium chromium
    install_package chromedriver chromium-driver
    install_package redis-server redis-server
    install_package redis-benchmark redis-tools
    install_package memcached memcached
    install_package etcd etcd-server
    install_package npm npm
    install_package strip binutils
    install_package containerd containerd
    install_package /usr/lib/cni/bridge containernetworking-plugins
    # sshd run as root wants this directory, which a boot would make.
    if [ "$(id -u)" = 0 ]; then mkdir -p /run/sshd; fi
    pytest_flags=(-p tests.no_skips)
fi
if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))' 2>/dev/null; then
    echo "test.sh: python3 3.10 or newer is missing: sudo apt-get install python3 python3-venv" >&2
    exit 1
fi

# The same cases for every change; PROPTEST_RNG_SEED=$RANDOM searches for others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-42}
# The tests start the launcher some hundred times.
unset PYTHONDONTWRITEBYTECODE

step python3 -m bench.launcher.tools
check_python() {
    python3 -m bench.launcher.tools plots/requirements.txt tests/requirements.txt
    install_ioredis
    .venv/bin/ruff check
    .venv/bin/mypy
}
beside 'Python packages, ruff, mypy' check_python
if [ "$install" = yes ]; then beside 'podman and Kubernetes' install_containers; fi
step cargo fmt --check
# All are built with the flags that the simulation needs, and with the features of the whole workspace: so what they
# depend on is compiled once.
# Without rustc's own ThinLTO between the units of a crate, which takes longer than all else. `lto` in the profile would do
# the same, but then each command compiles all dependencies again.
export RUSTFLAGS="--cfg tokio_unstable -D warnings -C lto=off"
# Without notes for the next build, and without lines for debuggers: both take time to write. A panic still names its line.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
# As `cargo clippy` does it; but what has been linted is also what is tested, and nothing is read twice.
export RUSTC_WORKSPACE_WRAPPER=clippy-driver
simulation=$(executable cargo test --workspace --features batchkv-server/simulation --test simulation --no-run)
loom=$(executable cargo test --workspace --features batchkv-store/loom --test loom --no-run)
# These checks know no real clock, so they get the CPU time that the other steps leave.
unhurried() {
    "$simulation" --skip seeds_keep_every_promise
    BATCHKV_SEEDS=${BATCHKV_SEEDS:-$seeds} "$simulation" seeds_keep_every_promise
    "$loom"
    # The server that run-cluster.sh builds first.
    cargo check -p batchkv-server --no-default-features
    RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
}
export -f unhurried
export simulation loom seeds
beside 'simulation, models, documentation' nice -n 19 bash -euo pipefail -c unhurried
# Last, so that the programs are those that users have, and not the simulation's.
step cargo build --workspace --all-targets
joined 'Python packages, ruff, mypy'
if [ "$install" = yes ]; then joined 'podman and Kubernetes'; fi

# All are run, whichever fails.
failed=()
# Not beside the Python tests. The launcher starts each program in a session of its own, and Linux shares the cores among
# sessions first: these tests would stand still for seconds.
step env RUST_TEST_THREADS=4 cargo test --workspace --no-fail-fast || failed+=('cargo test')
# Each skipped test is named, with its reason, just above the last line.
beside 'Python tests' .venv/bin/python -m pytest -n 4 --dist loadgroup -rs --no-fold-skipped "${pytest_flags[@]}" \
    plots/tests bench/launcher/tests tests
joined 'simulation, models, documentation' || failed+=('simulation, models, documentation')
joined 'Python tests' || failed+=('Python tests')
if [ "${#failed[@]}" != 0 ]; then
    printf 'test.sh: failed, see above: %s\n' "${failed[@]}" >&2
    exit 1
fi
