#!/bin/sh
# Saves the data of one copy and the proxy's log in a new directory, while the other copies serve:  ./backup.sh DIR
# shellcheck disable=SC2016  # the containers expand these
set -eu
backup=$(realpath -m "${1:?name a new directory for the backup}")
copy=app-3

[ ! -e "$backup" ] || { echo "$backup exists: name a new directory" >&2 && exit 1; }
umask 077
mkdir -p "$backup.partial"

docker compose exec -T proxy spawn-proxy wait
trap 'docker compose start $copy' EXIT
docker compose stop $copy

# The wrapper recognizes its files by their exact times, which only this format keeps.
docker compose run --rm -T --user 0 --entrypoint sh $copy \
    -c 'tar -c --format=posix --numeric-owner -C "$SPAWN_PROXY_BESIDE_DATA" .' >"$backup.partial/data.tar"

if ! tar -tf "$backup.partial/data.tar" | grep -qvE '^\./($|\.spawn/)'; then
    echo "$copy has no files in APP_DATA: in .env, set that to the directory that the service writes to" >&2
    exit 1
fi

# The log comes second, so it has every write that the data has, and those that the data lacks.
docker compose exec -T proxy sh -ec 'cd "$(mktemp -d)"; trap "rm -r $PWD" EXIT; spawn-proxy backup log >/dev/null; tar -c log' \
    >"$backup.partial/log.tar"

mv "$backup.partial" "$backup"
echo "The backup is in $backup."
