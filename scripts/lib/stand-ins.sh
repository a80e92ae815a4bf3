# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's; $context, failed and clean_up are those of scripts/images
# Sourced after common.sh: the images that are not ours, and the stand-ins that are made when they cannot be pulled.
# A stand-in has a name of its own, so that no other project on this machine takes it for the real image.
# shellcheck source=scripts/lib/consul.sh
source "$root/scripts/lib/consul.sh"

debian_12=debian:bookworm-slim
consul=consul:1.8.7
redis=redis:7.0-bookworm
haproxy=haproxy:2.6
consul_template=hashicorp/consul-template:0.41

is_here() { docker image inspect "$1" >/dev/null 2>&1; }

stand_in_for() { echo "muster/stand-in-${1##*/}"; }

# image_in_use NAME: the stand-in if only that is here, and otherwise the name itself.
image_in_use() {
    if ! is_here "$1" && is_here "$(stand_in_for "$1")"; then stand_in_for "$1"; else echo "$1"; fi
}

# stand_in_label NAME: marks a stand-in, and so every image that is built on it.
stand_in_label() {
    local repository=${1%%:*}
    echo "muster.stand-in.${repository##*/}=$1"
}

# stand_ins_within IMAGE...: the names of the real images for which these have a stand-in, one on each line.
stand_ins_within() {
    docker image inspect "$@" 2>/dev/null | sed -n 's/^ *"muster\.stand-in\.[^"]*": "\(.*\)",\{0,1\}$/\1/p' | sort -u
}

# pull NAME: unless it is here. A failure is reported with its cause, since a rate limit passes.
pull() {
    local answer
    is_here "$1" && return
    answer=$(timeout 300 docker pull --quiet "$1" 2>&1) && return

    say "$1 cannot be pulled: $(tail -n 1 <<<"${answer:-no answer in 5 minutes}")"
    return 1
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@"; fi
}

# check_stand_in NAME: ends unless this machine has what it takes to make the stand-in.
check_stand_in() {
    case $1 in
    debian:*-slim)
        as_root true 2>/dev/null || die "making a stand-in for $1 needs root: run  sudo scripts/images $1  and try again"
        need debootstrap=debootstrap || die "making a stand-in for $1 needs debootstrap"
        [ -n "$(debian_mirror)" ] || die "making a stand-in for $1 needs a mirror of Debian, and apt knows none: run  apt-get update"
        ;;
    "$consul") need_consul || die "making a stand-in for $1 needs the program consul" ;;
    "$redis" | "$haproxy") ;;
    *) die "$1 is not here, and no stand-in can be made for it: pull it, or choose another image" ;;
    esac
}

make_stand_in() {
    case $1 in
    debian:*) make_debian "$1" ;;
    "$consul") make_from_dockerfile "$1" "$(base_image)" "$(PATH=$PATH:$target/tools command -v consul)" ;;
    # Debian 12 has the versions that these names promise.
    *) make_from_dockerfile "$1" "$debian_12" ;;
    esac
}

# make_debian debian:SUITE-slim: a minimal Debian from the mirror that apt is configured with.
make_debian() {
    local suite=${1#debian:} tree
    suite=${suite%-slim}
    tree=$(mktemp -d "$target/base.XXXXXX")
    # shellcheck disable=SC2064  # now: it is this tree
    trap "as_root rm -rf '$tree'; clean_up" EXIT

    as_root debootstrap --variant=minbase "$suite" "$tree" "$(debian_mirror)" >"$target/debootstrap.log" 2>&1 ||
        die "debootstrap failed; see $target/debootstrap.log"
    suite_sources "$suite" | as_root tee "$tree/etc/apt/sources.list" >/dev/null

    # What Debian's own slim images leave out, too; licences stay.
    as_root find "$tree/usr/share/doc" -type f ! -name copyright -delete
    as_root find "$tree/usr/share/man" "$tree/usr/share/info" "$tree/usr/share/locale" "$tree/var/cache/apt" \
        "$tree/var/lib/apt/lists" "$tree/var/log" -mindepth 1 -delete

    as_root tar --numeric-owner -C "$tree" -c . |
        docker import --change 'CMD ["bash"]' --change "LABEL $(stand_in_label "$1")" - "$(stand_in_for "$1")" >/dev/null
    as_root rm -rf "$tree"
    trap clean_up EXIT
}

# The system's sources of Debian, for this suite.
suite_sources() {
    # shellcheck disable=SC2016  # apt's own variables
    apt-get indextargets --format '$(ORIGIN) $(CODENAME) $(REPO_URI)' 'Created-By: Packages' 'Component: main' |
        awk -v suite="$1" '$1 == "Debian" { sub(/^[a-z]+/, suite, $2); print "deb", $3, $2, "main" }' | sort -u
}

# make_from_dockerfile NAME:TAG BASE [FILE...]: builds deploy/NAME/Dockerfile, with these files beside it.
make_from_dockerfile() {
    local folder=${1%%:*}
    local work=$context.$folder
    mkdir "$work"
    [ $# -eq 2 ] || cp "${@:3}" "$work"

    docker build --build-arg "BASE=$(image_in_use "$2")" --label "$(stand_in_label "$1")" --tag "$(stand_in_for "$1")" \
        --file "deploy/$folder/Dockerfile" "$work" >"$work.log" 2>&1 || failed "$(stand_in_for "$1")" "$work.log"
}

# make_consul_template PROGRAM: our imitation, at the place where the real image has its program.
make_consul_template() {
    local work=$context.consul-template
    mkdir "$work"
    strip -o "$work/consul-template" "$1"
    printf 'FROM scratch\nCOPY consul-template /bin/\n' >"$work/Dockerfile"

    docker build --tag "$(stand_in_for "$consul_template")" "$work" >"$work.log" 2>&1 ||
        failed "$(stand_in_for "$consul_template")" "$work.log"
}
