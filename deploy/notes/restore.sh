#!/bin/sh
# Starts the project from what backup.sh has saved:  ./restore.sh DIR
# It overwrites nothing, so the project must have no volumes.
set -eu
backup=${1:?name the directory of a backup}
copy=app-3
data=/data

tar -tf "$backup/log.tar" >/dev/null
tar -tf "$backup/data.tar" >/dev/null

project=$(docker compose config | sed -n 's/^name: //p')
if [ -n "$(docker volume ls --quiet --filter "label=com.docker.compose.project=$project")" ]; then
    echo "$project has volumes. Delete them with  docker compose down --volumes,  or set another COMPOSE_PROJECT_NAME" >&2
    exit 1
fi

docker compose create
docker compose run --rm -T --entrypoint sh proxy -ec 'tar -x -C /tmp; spawn-proxy restore /tmp/log' <"$backup/log.tar"
docker run --rm -i --network none --user 0 --volumes-from "$(docker compose ps --all --quiet $copy)" --entrypoint tar \
    localhost/muster/spawn-proxy --extract --numeric-owner -C $data <"$backup/data.tar"

# The other copies are empty, so the proxy refills them.
docker compose up -d
docker compose exec -T proxy spawn-proxy wait
