#!/bin/sh
# Process 1 of a machine, up to systemd.
set -e

# The container's own cgroup becomes the root of cgroup v2, also on a host that has version 1.
umount --recursive /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
if grep -qx 0 /sys/fs/cgroup/cgroup.procs; then
    echo "this cgroup is shared with processes of the host" >&2
    exit 1
fi

# Of the kernel's settings, only those of the machine's own network may change.
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
cat /proc/sys/kernel/random/uuid >/run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id
mount --make-rshared /

touch /run/waits-for-network
until [ -e /run/has-network ]; do sleep 0.05; done
exec /lib/systemd/systemd
