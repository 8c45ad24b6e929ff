#!/usr/bin/env bash
# boot.sh NAME DIRECTORY...: the first process of a machine. It ends, and the machine with it, when its input ends.
# The machine sees the root file system through an overlay in memory, and the named directories read-only.
set -euo pipefail
if [ $$ != 1 ]; then
    echo 'boot.sh: machine.py starts this script, in namespaces of its own' >&2
    exit 2
fi
hostname "$1"
shift

mount -t tmpfs tmpfs /run
mkdir -m 755 /run/{upper,work,root}
mount -t overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work overlay /run/root
cd /run/root
for directory in root home users local tmp run dev usr/local/etc etc/sudoers.d etc/ssh/ssh_config.d; do
    mkdir -p "$directory"
    mount -t tmpfs -o mode=755 tmpfs "$directory"
done
chmod 1777 tmp
for directory in "$@"; do
    mkdir -p ".$directory"
    mount --bind -o ro "$directory" ".$directory"
done

cp -a /dev/{null,zero,random,urandom,tty,fd,stdin,stdout,stderr} dev/
mkdir dev/pts run/sshd
mkdir -m 1777 dev/shm
mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t sysfs -o ro sysfs sys
mount -t proc proc proc
# The programs tell machines apart by this id.
cat proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id

mkdir run/outside
pivot_root . run/outside
umount --lazy /run/outside
sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf
ip link set lo up
echo up
# While bash waits, it also reaps the processes whose parents have ended.
cat >/dev/null
exit
