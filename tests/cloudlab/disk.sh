#!/usr/bin/env bash
# disk.sh SHARED DIRECTORY...: holds a machine's files, which outlast its boots. They end when this script's input ends.
# The machine sees the root file system and the directories through overlays in memory. It sees SHARED itself, as /mnt/nfs.
set -euo pipefail
if [ $$ != 1 ]; then
    echo 'disk.sh: machine.py starts this script, in namespaces of its own' >&2
    exit 2
fi

# overlay SOURCE TARGET
overlay() {
    local changes
    changes=$(mktemp -d /run/changes-XXXXXX)
    mkdir -m 755 "$changes"/{upper,work}
    mkdir -p "$2"
    mount -t overlay -o "lowerdir=$1,upperdir=$changes/upper,workdir=$changes/work" overlay "$2"
}

mount -t tmpfs tmpfs /run
overlay / /run/root
cd /run/root
for directory in root home users local mnt tmp var/tmp run dev usr/local/etc etc/ssh/ssh_config.d; do
    mkdir -p "$directory"
    mount -t tmpfs -o mode=755 tmpfs "$directory"
done
chmod 1777 tmp var/tmp
mkdir mnt/nfs
mount --bind "$1" mnt/nfs
for directory in "${@:2}"; do
    overlay "$directory" ".$directory"
done

cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} dev/
mkdir dev/pts dev/shm
ln -s pts/ptmx dev/ptmx
mount -t proc proc proc

mkdir run/outside
pivot_root . run/outside
umount --lazy /run/outside
sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf
echo up
cat >/dev/null
exit
