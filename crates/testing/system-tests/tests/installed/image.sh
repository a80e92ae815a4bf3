#!/bin/sh
# Makes the image `programs` from the machine's own files, since it has no registry.
set -e
root=$(mktemp -d)
install -D /usr/bin/redis-check-rdb "$root/bin/redis-server"
ldd /usr/bin/redis-check-rdb | grep -o '/[^ ]*' | xargs cp -L --parents -t "$root"
cp /bin/busybox "$root/bin/sh"
ln -s sh "$root/bin/sleep"
tar -cC "$root" . | docker import - programs
