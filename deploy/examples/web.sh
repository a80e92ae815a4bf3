#!/bin/bash
# One instance of `web` in docker-compose.stack.yml: the demo, which reception-agent announces.
#
# Compose cannot give each replica a named volume of its own, and `down` abandons anonymous ones. So the replicas share one
# volume, and each locks a directory in it. That directory has the instance's data and its id.
set -euo pipefail

volume=/var/lib/web
# A link to the data, on the container's anonymous volume. It brings a container that restarts back to the same data.
own=/var/lib/demo/values

# The directories in the order of preference: the container's own, and then the others, the most recently written first.
# So after scaling down, the data of the instances that went on is preferred to that of the ones that were removed.
candidates() {
    [ ! -L "$own" ] || readlink "$own"
    find "$volume" -mindepth 2 -maxdepth 2 -name values -printf '%T@ %p\n' | sort -rn | cut -d ' ' -f 2
}

# take DIRECTORY: the lock lasts as long as this container's processes.
take() {
    directory=$1
    [ -d "$directory" ] && exec 9<"$directory" && flock --nonblock 9
}

take_free_directory() {
    local values
    for values in $(candidates); do
        take "$(dirname "$values")" && return
    done
    return 1
}

if [ -f "$own" ] && [ ! -L "$own" ]; then
    # Release 0.5.0 kept the data itself there.
    take "$(mktemp -d "$volume/XXXXXX")"
    cp "$own" "$directory/values"
    sync "$directory/values" "$directory"
else
    take_free_directory || take "$(mktemp -d "$volume/XXXXXX")"
fi
ln -sf "$directory/values" "$own"

# The address is the host name, because an IP address may pass to another container.
# The drain delay lets consul-template take the instance out of both daemons' files before it stops.
export DEMO_NAME=$HOSTNAME DEMO_DATA=$directory/values
exec reception-agent register web --id-file "$directory/id" --address "$HOSTNAME" --port 8080 \
    --tag keyrouter --tag keyrouter-names --check-cmd 'demo healthcheck' --check-interval 2s --drain-delay 2s -- demo
