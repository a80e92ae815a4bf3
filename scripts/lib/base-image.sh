# shellcheck shell=bash
# shellcheck disable=SC2154  # $target and $context are the caller's, and so is failed
# Sourced after common.sh and consul.sh: images that are not ours, pulled, or made when no registry is reachable.

# have_image NAME: whether it is here, or can be pulled.
have_image() {
    docker image inspect "$1" >/dev/null 2>&1 && return
    timeout 300 docker pull --quiet "$1" >/dev/null 2>&1
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@"; fi
}

# make_base debian:SUITE-slim: a minimal Debian from the mirror that apt is configured with.
make_base() {
    local suite mirror root
    suite=$(sed -n 's/^debian:\([a-z]*\)-slim$/\1/p' <<<"$1")
    [ -n "$suite" ] || die "image $1 is missing and cannot be pulled; only debian:SUITE-slim can be built here"
    say "$1 cannot be pulled: building it with debootstrap (some minutes, once)"
    need debootstrap=debootstrap || die "building $1 needs debootstrap"
    as_root true || die "building $1 needs root: run  sudo scripts/images --base"
    mirror=$(debian_mirror)
    [ -n "$mirror" ] || die "apt knows no Debian mirror here"
    root=$(mktemp -d "$target/base.XXXXXX")
    # shellcheck disable=SC2064  # now: it is this root
    trap "as_root rm -rf '$root'; rm -rf '$context' '$context'.*" EXIT
    as_root debootstrap --variant=minbase "$suite" "$root" "$mirror" >"$target/debootstrap.log" 2>&1 ||
        die "debootstrap failed; see $target/debootstrap.log"
    suite_sources "$suite" | as_root tee "$root/etc/apt/sources.list" >/dev/null
    # What Debian's own slim images leave out, too; licences stay.
    as_root find "$root/usr/share/doc" -type f ! -name copyright -delete
    as_root find "$root/usr/share/man" "$root/usr/share/info" "$root/usr/share/locale" "$root/var/cache/apt" \
        "$root/var/lib/apt/lists" "$root/var/log" -mindepth 1 -delete
    as_root tar --numeric-owner -C "$root" -c . | docker import --change 'CMD ["bash"]' - "$1" >/dev/null
    as_root rm -rf "$root"
    trap 'rm -rf "$context" "$context".*' EXIT
}

# The system's sources of Debian, for this suite.
suite_sources() {
    # shellcheck disable=SC2016  # apt's own variables
    apt-get indextargets --format '$(ORIGIN) $(CODENAME) $(REPO_URI)' 'Created-By: Packages' 'Component: main' |
        awk -v suite="$1" '$1 == "Debian" { sub(/^[a-z]+/, suite, $2); print "deb", $3, $2, "main" }' | sort -u
}

# make_stand_in FOLDER NAME [FILE...]: the image of deploy/FOLDER/Dockerfile, with these files beside it.
make_stand_in() {
    local folder=$1 name=$2 work
    shift 2
    say "$name cannot be pulled: building it from Debian's packages"
    work=$(mktemp -d "$context/stand-in.XXXXXX")
    [ $# -eq 0 ] || cp "$@" "$work"
    docker build --quiet --tag "$name" --file "deploy/$folder/Dockerfile" "$work" >"$context.$folder.log" 2>&1 ||
        failed "$name" "$context.$folder.log"
    rm -rf "$work"
}

make_consul() {
    need_consul || die "$1 needs the program consul"
    PATH=$PATH:$target/tools make_stand_in consul "$1" "$(PATH=$PATH:$target/tools command -v consul)"
}
