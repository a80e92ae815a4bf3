#!/usr/bin/env bash
# Starts a Redis or a Sentinel of docker-compose.proxies.yml:  replicated.sh server|sentinel FIRST-MASTER [OPTION]...
#
# Both record each failover in their configuration file. So the file is in the volume, and names the first master only
# when it is new: otherwise a restart would undo the failover.
set -euo pipefail
role=$1 first=$2 file=/data/$1.conf
shift 2
password=$(cat /run/secrets/redis-peer-password)
umask 077

{
    if [ -e "$file" ]; then
        # The password may have been replaced since.
        sed -E '/^(masterauth|sentinel (auth|sentinel)-pass) /d' "$file"
    elif [ "$role" = sentinel ]; then
        echo "sentinel monitor log $first 6379 2"
        echo "sentinel down-after-milliseconds log 3000"
        # A failed election is repeated after twice this time.
        echo "sentinel failover-timeout log 5000"
    elif [ "$(hostname -i)" != "$first" ]; then
        echo "replicaof $first 6379"
    fi
    if [ "$role" = sentinel ]; then
        echo "sentinel auth-pass log $password"
        echo "sentinel sentinel-pass $password"
    else
        echo "masterauth $password"
    fi
} >"$file.new"
sync "$file.new"
mv "$file.new" "$file"

[ "$role" != sentinel ] || set -- --sentinel "$@"
exec redis-server "$file" "$@" --dir /data --aclfile /run/secrets/redis-users.acl
