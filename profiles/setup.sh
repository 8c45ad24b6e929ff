#!/usr/bin/env bash
# Prepares a CloudLab node for the user who created the experiment: ssh to the other nodes, the checkout and the toolchain.
# CloudLab runs this as root at each boot, so each step keeps what is already there.
set -Eeuo pipefail

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# CloudLab removes this directory at each boot, and clones the repository into it anew.
portal_clone=/local/repository
kept_clone=/local/batchkv
log=/local/setup.log
# As in profile.py.
lan=10.10.1.0/24
packages=(build-essential curl python3-venv iproute2 iptables)

as_user() {
    sudo --set-home --user "$user" -- "$@"
}

# Moves the first boot's clone to a place that later boots leave alone, with all results, edits and builds that it will get.
# CloudLab then removes only the link to it.
keep_checkout() {
    if [ "$checkout" != "$portal_clone" ] || [ -L "$portal_clone" ]; then return; fi
    if [ -d "$kept_clone" ]; then
        # Keep the new clone: a user may have written results into it before this script ran.
        local unused
        unused=$(mktemp --directory /local/unused-clone-XXXX)
        mv --no-target-directory "$portal_clone" "$unused"
        echo "setup.sh: $portal_clone has your files from before this boot. CloudLab's new clone is in $unused"
    else
        mv --no-target-directory "$portal_clone" "$kept_clone"
    fi
    ln --symbolic --relative "$kept_clone" "$portal_clone"
}

# ask_cloudlab COMMAND BEGINNING: prints the answer of geni-get. It exits with 0 even after an error, so only the beginning tells.
ask_cloudlab() {
    local answer attempt
    for attempt in {1..5}; do
        answer=$(timeout 60 geni-get "$1" | tr -d '\0') || true
        if [[ $answer = "$2"* ]]; then
            echo "$answer"
            return
        fi
        echo "geni-get $1 gave no usable answer in attempt $attempt of 5" >&2
        sleep "$attempt"
    done
    return 1
}

# All nodes get the same key from CloudLab. It has a file of its own, and ssh uses it only for the experiment's nodes.
set_up_ssh() {
    local key=$home/.ssh/batchkv-experiment
    local private entry authorized
    private=$(ask_cloudlab key '-----BEGIN')
    as_user mkdir -p -m 700 "$home/.ssh"
    as_user sh -c 'umask 077 && cat >"$1"' sh "$key" <<<"$private"
    entry="from=\"$lan\" $(as_user ssh-keygen -y -f "$key")"
    # CloudLab rewrites the first file when a member of the project changes a key. By default sshd reads both.
    for authorized in "$home"/.ssh/authorized_keys{,2}; do
        if ! as_user grep -qsxF "$entry" "$authorized"; then
            # The file's last line may lack its line feed.
            printf '\n%s\n' "$entry" | as_user sh -c 'umask 077 && cat >>"$1"' sh "$authorized"
        fi
    done
    cat >/etc/ssh/ssh_config.d/batchkv.conf <<END
Match localuser $user originalhost node?,node??,node???,${lan%0/24}*
    IdentityFile $key
    StrictHostKeyChecking accept-new
END
}

install_packages() {
    local installed
    # The query fails for a package that dpkg has never seen.
    installed=$(dpkg-query --show --showformat '${db:Status-Status}\n' "${packages[@]}" | grep -cx installed || true)
    if [ "$installed" = "${#packages[@]}" ]; then return; fi
    # After a boot, Ubuntu's own updates may hold apt's locks. Only `install` can wait for them.
    local attempt
    for attempt in {1..10}; do
        if apt-get update -q; then break; fi
        echo "apt-get update failed in attempt $attempt of 10"
        sleep 15
    done
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q -o DPkg::Lock::Timeout=600 "${packages[@]}"
}

# Ubuntu's own Rust is too old.
install_rust() {
    local tested
    tested=$(sed -n 's/^tested-rust = "\(.*\)"/\1/p' Cargo.toml)
    if ! as_user "$home/.cargo/bin/cargo" --version 2>/dev/null; then
        curl --proto '=https' --tlsv1.2 -sSf --retry 5 https://sh.rustup.rs |
            as_user sh -s -- -y --no-modify-path --default-toolchain "$tested" --profile minimal --component clippy,rustfmt
    fi
    # Every login shell searches this directory, tcsh too. test.sh also needs clippy, rustfmt and rustdoc.
    ln -sf "$home"/.cargo/bin/{cargo,cargo-clippy,cargo-fmt,clippy-driver,rustc,rustdoc,rustfmt,rustup} /usr/local/bin/
}

set_up() {
    local urn
    # This comes first: if geni-get failed before the move, the next boot would delete the results.
    keep_checkout
    urn=$(ask_cloudlab user_urn urn:)
    user=${urn##*+}
    home=$(getent passwd "$user" | cut -d: -f6)
    cd "$checkout"
    chown -R "$user:" .
    set_up_ssh
    install_packages
    install_rust
    echo "setup.sh: $(hostname -s) is ready for $user, $(date)"
}

if [ "$(id -u)" != 0 ] || ! command -v geni-get >/dev/null; then
    echo "setup.sh: this script needs root and geni-get: run it with sudo on a CloudLab node" >&2
    exit 2
fi
umask 022
{
    trap 'if [ "$BASH_SUBSHELL" = 1 ]; then echo "setup.sh: line $LINENO failed, see above. To try again: sudo $0"; fi' ERR
    set_up
} 2>&1 | tee -a "$log"
