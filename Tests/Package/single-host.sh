#!/usr/bin/env bash
# Runs steps.sh in a copy of a minimal root file system. The arguments are an empty folder, that file system and the
# package.
. Tests/Package/common.sh

mount_copy "$2" "$1"
mount -t proc proc "$1/root/proc"
cp "$3" "$1/root/dunlin.deb"
cp Tests/Package/{common,gateway,steps}.sh "$1/root"
ip link set lo up
chroot "$1/root" env -i PATH=/usr/sbin:/usr/bin bash /steps.sh
