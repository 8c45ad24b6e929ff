# shellcheck shell=bash
# Installs what the slow tests need. test.sh reads this file.

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# install_packages COMMAND:PACKAGE[:masked]...: installs the packages whose commands are missing. A service is masked first if it would
# listen on all addresses, now and after each boot.
install_packages() {
    local entry program package is_masked missing=()
    for entry; do
        IFS=: read -r program package is_masked <<<"$entry"
        if PATH=$PATH:/usr/sbin command -v "$program" >/dev/null; then continue; fi
        if [ "$is_masked" ]; then as_root systemctl mask "$package.service"; fi
        missing+=("$package")
    done
    if [ "${#missing[@]}" = 0 ]; then return; fi
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

install_system_packages() {
    # Its systemctl masks the services.
    install_packages systemd-analyze:systemd
    install_packages sshd:openssh-server ssh:openssh-client ss:iproute2 iptables:iptables tcsh:tcsh sudo:sudo pgrep:procps \
        chromium:chromium chromedriver:chromium-driver strip:binutils faketime:faketime mkfs.ext4:e2fsprogs \
        redis-server:redis-server redis-benchmark:redis-tools memcached:memcached etcd:etcd-server go:golang-go \
        haproxy:haproxy:masked nutcracker:nutcracker:masked prometheus:prometheus:masked \
        prometheus-redis-exporter:prometheus-redis-exporter:masked prometheus-node-exporter:prometheus-node-exporter:masked
    # Older Debians have it in the package prometheus.
    install_packages promtool:promtool
    # sshd run as root wants this directory, which a boot would make.
    if [ "$(id -u)" = 0 ]; then mkdir -p /run/sshd; fi
}

# Kubernetes and podman, which Debian does not have, or too old. Later versions may refuse control groups of version 1.
# The programs find their libraries by the prefix, so it is absolute.
install_containers() {
    install_packages containerd:containerd /usr/lib/cni/bridge:containernetworking-plugins
    [ -x .cache/containers/bin/kubelet ] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/containers" --channel conda-forge \
        kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 coredns etcd \
        podman=5 netavark aardvark-dns conmon runc docker-compose
}

# A Rust of its own, so that the user's toolchain gets no further targets. It is older than rust-version, as a mirror
# of conda-forge may lack the library for ARM in later versions.
install_cross_compilers() {
    local version=1.94.0
    install_packages aarch64-linux-gnu-gcc:crossbuild-essential-arm64 qemu-aarch64-static:qemu-user-static
    [ -x .cache/cross/bin/cargo ] && [[ $(.cache/cross/bin/cargo --version) = "cargo $version "* ]] && return
    micromamba create --yes --quiet --prefix "$PWD/.cache/cross" --channel conda-forge \
        "rust=$version" "rust-std-aarch64-unknown-linux-gnu=$version" "rust-std-aarch64-apple-darwin=$version"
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

# Clients of --resp-listen for Node.js.
install_node_clients() {
    if ! command -v npm >/dev/null; then return; fi
    mkdir -p .cache/node
    cp tests/node_clients/package.json .cache/node/
    npm install --prefix .cache/node --cache .cache/npm --engine-strict --loglevel error --ignore-scripts --no-audit --no-fund
}
