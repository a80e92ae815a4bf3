#!/bin/sh
# Starts the project from what backup.sh has saved:  ./restore.sh DIR
# It overwrites nothing, so the project must have no volumes.
# shellcheck disable=SC2016  # the container expands it
set -eu
backup=${1:?name the directory of a backup}
copy=app-3

tar -tf "$backup/log.tar" >/dev/null
tar -tf "$backup/data.tar" >/dev/null

project=$(docker compose config | sed -n 's/^name: //p')
volumes=$(docker volume ls --quiet --filter "label=com.docker.compose.project=$project" | xargs)
if [ -n "$volumes" ]; then
    echo "$project has volumes: $volumes. Delete them, or set another COMPOSE_PROJECT_NAME in .env" >&2
    exit 1
fi

docker compose run --rm -T --entrypoint sh proxy \
    -ec 'tar -x -C /tmp; spawn-proxy restore /tmp/log >/dev/null' <"$backup/log.tar"
docker compose run --rm -T --user 0 --entrypoint sh $copy \
    -c 'tar -x --numeric-owner -C "$SPAWN_PROXY_BESIDE_DATA"' <"$backup/data.tar"

# The other copies are empty, so the proxy refills them.
docker compose up -d
docker compose exec -T proxy spawn-proxy wait
