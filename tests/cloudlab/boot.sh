# shellcheck shell=bash
# The first process of a machine, whose host name is $1. All processes of the machine end when this script's input ends.
set -euo pipefail
if [ $$ != 1 ]; then
    echo 'boot.sh: machine.py starts this script, in namespaces of its own' >&2
    exit 2
fi
mount -t proc proc /proc
mount -t sysfs -o ro sysfs /sys
hostname "$1"

# Ubuntu empties /tmp at each boot. A directory of the tests may be mounted in it.
find /tmp -xdev -mindepth 1 -delete 2>/dev/null || true
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/sshd
mount -t tmpfs tmpfs /dev/shm
mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts /dev/pts
# The programs tell machines apart by this id.
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id

ip link set lo up
echo up
# While bash waits, it also reaps the processes whose parents have ended.
cat >/dev/null
exit
