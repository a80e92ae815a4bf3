# shellcheck shell=bash
# shellcheck disable=SC2154  # $root is common.sh's, and the images' names are those of stand-ins.sh
# Sourced after common.sh: what scripts/compose and scripts/stack do before they hand over to Compose.
# shellcheck source=scripts/lib/stand-ins.sh
source "$root/scripts/lib/stand-ins.sh"

# For the files that copy one of our programs into an image of their own.
export MUSTER_BASE=${MUSTER_BASE:-$(base_image)}
# The variables by which the compose files name third-party images, and the images that we can stand in for.
declare -A image_of_variable=(
    [CONSUL_IMAGE]=$consul [REDIS_IMAGE]=$redis [HAPROXY_IMAGE]=$haproxy [ETCD_BASE]=$debian_12 [MUSTER_BASE]=$(base_image)
)

# find_compose FILE[:FILE...]: leaves the command in $compose.
find_compose() {
    local files
    if [ -n "${MUSTER_COMPOSE:-}" ]; then
        has "$MUSTER_COMPOSE" || die "MUSTER_COMPOSE names $MUSTER_COMPOSE, which is no program: correct it, or unset it"
        compose=("$MUSTER_COMPOSE")
    elif docker compose version >/dev/null 2>&1; then
        compose=(docker compose)
    else
        has docker-compose || die "there is no Docker Compose here (Debian: docker-compose)"
        compose=(docker-compose)
    fi

    IFS=: read -r -a files <<<"$1"
    compose+=("${files[@]/#/--file=}")
}

creates_containers_or_images() { is_among "$1" up create run build; }

# Leaves the project, as Compose understands it, in $config.
read_config() {
    need_docker
    # Any user will do to read the file, and the secrets that name the real one need an image first.
    config=$(MUSTER_USER=1:1 "${compose[@]}" config) ||
        die "Compose cannot read the files, and says why above. They need its version 1.28 or later"
}

# The project's images that scripts/images builds, one on each line.
our_images() {
    # Compose builds muster/standby-files itself, from the image of standby-runner.
    sed -n 's|^ *image: \(muster/.*:.*\)|\1|p' <<<"${config//muster\/standby-files:/muster/standby-runner:}" |
        sed '\|^muster/stand-in-|d' | sort -u
}

uses_image() { grep -qE "^ *(image|BASE): $1\$" <<<"$config"; }

# Compose 1 would ask a registry for a missing image, where the names under `muster/` are not ours.
# provide_images TEST: builds or pulls what the project lacks, and those of our images for which `TEST IMAGE` succeeds.
provide_images() {
    local image names=() tag=latest
    for image in $(our_images); do
        if ! is_here "$image" || "$1" "$image"; then
            tag=${image##*:}
            names+=("$(basename "${image%:*}")")
        fi
    done
    for image in "${image_of_variable[@]}"; do
        if uses_image "$image" && ! is_here "$(image_in_use "$image")"; then names+=("$image"); fi
    done

    [ "${#names[@]}" -eq 0 ] || TAG=$tag scripts/images "${names[@]}" >&2 </dev/null
}

# Points Compose to the stand-ins of the images that are not here, and says so.
use_stand_ins() {
    local variable image in_use replaced
    mapfile -t in_use < <(our_images)

    for variable in "${!image_of_variable[@]}"; do
        image=${image_of_variable[$variable]}
        if uses_image "$image" && ! is_here "$image"; then
            export "$variable=$(stand_in_for "$image")"
            in_use+=("${!variable}")
        fi
    done

    replaced=$(stand_ins_within "${in_use[@]}" | paste -s -d ' ') || true
    [ -z "$replaced" ] || say "STAND-INS are in use for ${replaced// /, }: see docs/guide/compose.md#stand-ins"
}

# Whoever has said where the secrets are, or whose they are, has made them.
create_missing_secrets() {
    [ -z "${MUSTER_USER:-}${MUSTER_SECRETS:-}" ] || return 0
    ! grep -qs '^MUSTER_SECRETS=' deploy/.env || return 0
    TAG=${MUSTER_TAG:-latest} scripts/secrets
}
