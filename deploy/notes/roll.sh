#!/bin/sh
# Replaces the copies of compose.consul.yaml one at a time. Compose itself would stop them all at once.
set -eu
copies=$(docker compose ps --quiet app)
count=$(echo "$copies" | wc -w)

# A copy's host name is the beginning of its container's id.
await_all() {
    docker compose ps --quiet app | sed -E 's/(.{12}).*/\1:7117/' | xargs docker compose exec -T proxy spawn-proxy wait
}

await_all
for copy in $copies; do
    docker stop "$copy"
    docker rm "$copy"
    docker compose up -d --no-recreate --scale "app=$count" app
    await_all
done
