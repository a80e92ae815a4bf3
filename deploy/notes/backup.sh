#!/bin/sh
# Saves the data of one copy and the proxy's log in a new directory, while the other copies serve:  ./backup.sh DIR
set -eu
backup=${1:?name a new directory for the backup}
copy=app-3
data=/data

[ ! -e "$backup" ] || { echo "$backup exists: name a new directory" >&2 && exit 1; }
umask 077
mkdir -p "$backup.partial"

docker compose exec -T proxy spawn-proxy wait
trap 'docker compose start $copy' EXIT
docker compose stop $copy

# The wrapper recognizes its files by their exact times, which only this format keeps.
docker run --rm --network none --user 0 --volumes-from "$(docker compose ps --all --quiet $copy)" --entrypoint tar \
    localhost/muster/spawn-proxy --create --format=posix --numeric-owner -C $data . >"$backup.partial/data.tar"

# The log comes second, so it has every write that the data has, and those that the data lacks.
docker compose exec -T proxy sh -ec 'cd "$(mktemp -d)"; trap "rm -r $PWD" EXIT; spawn-proxy backup log >&2; tar -c log' \
    >"$backup.partial/log.tar"

mv "$backup.partial" "$backup"
