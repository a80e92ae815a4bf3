#!/bin/sh
# Starts Consul with these arguments, and revokes the master tokens that it has had before.
#
# Consul adds the master token of its configuration to those that it has stored, and never removes one. So a token that
# was replaced would stay valid.
set -eu

# The ids of the master tokens but the one in use. Tokens that people have created have other descriptions.
replaced_tokens() {
    own=$(consul acl token read -self) && all=$(consul acl token list) || return
    own_id=$(echo "$own" | awk '$1 == "AccessorID:" { print $2 }')

    echo "$all" | awk -v own_id="$own_id" '
        $1 == "AccessorID:" { id = $2 }
        /^Description: +(Master|Initial Management) Token$/ && id != own_id { print id }'
}

# Consul goes on using the token that an instance has registered with. Once that is revoked, it could neither mark the
# instance as dead nor remove it. Those that are alive register again.
deregister_instances_of_token() {
    secret=$(consul acl token read -id "$1" | awk '$1 == "SecretID:" { print $2 }')
    [ -n "$secret" ] || return

    for file in /consul/data/services/*; do
        grep -qsF "$secret" "$file" || continue
        consul services deregister -id "$(sed 's/.*"Service":{[^{]*"ID":"\([^"]*\)".*/\1/' "$file")" || return
    done
}

revoke_replaced_tokens() {
    ids=$(replaced_tokens) || return
    for id in $ids; do
        deregister_instances_of_token "$id" || return
        consul acl token delete -id "$id" || return
    done
}

revoke_once_consul_responds() {
    CONSUL_HTTP_TOKEN=$(sed -n 's/.*"master": *"\([^"]*\)".*/\1/p' /run/secrets/consul-acl.json)
    export CONSUL_HTTP_TOKEN

    for _ in $(seq 300); do
        sleep 1
        if revoke_replaced_tokens 2>/dev/null; then return; fi
    done
    echo "start.sh: Consul's earlier master tokens are still valid. Delete them with  consul acl token delete" >&2
}

revoke_once_consul_responds &
exec consul "$@"
