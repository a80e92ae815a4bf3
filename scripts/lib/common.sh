# shellcheck shell=bash
# Sourced by the scripts beside this folder: paths, messages, and installation of missing tools.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# Builds go where cargo puts them, which a user may have moved.
# shellcheck disable=SC2034  # used by those who source this
target=${CARGO_TARGET_DIR:-target}
[[ $target == /* ]] || target=$root/$target

# The scripts work in $root, but a path that the user gives is relative to where they were called.
called_in=$PWD
as_given() { if [[ $1 == /* ]]; then echo "$1"; else echo "$called_in/$1"; fi; }
[ -z "${MUSTER_BIN:-}" ] || MUSTER_BIN=$(as_given "$MUSTER_BIN")
cd "$root" || exit 1

# Daemons are installed in sbin, which is not in every user's PATH.
PATH=$PATH:/usr/sbin:/sbin
# No caches of the measuring programs inside the tree.
export PYTHONDONTWRITEBYTECODE=1

say() { printf '%s\n' "$*" >&2; }

die() {
    say "$(basename "$0"): $*"
    exit 1
}

# usage: the comment that the script begins with.
usage() { sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$root/scripts/$(basename "$0")"; }

# explain ARGUMENT: prints the usage and exits, for -h and for unknown arguments.
explain() {
    case $1 in
    -h | --help)
        usage
        exit 0
        ;;
    esac
    say "$(basename "$0"): unknown argument '$1'"
    usage >&2
    exit 2
}

# A shell that was started without a login does not have rustup's folder in its PATH.
find_cargo() {
    has cargo && return
    PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    has cargo || die "there is no cargo; install Rust as https://rustup.rs says, then run this again"
}

has() { command -v "$1" >/dev/null; }

# shellcheck source=scripts/lib/packages.sh
source "$root/scripts/lib/packages.sh"

listens() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# is_among WORD WORD...: whether the first word is one of the others.
is_among() {
    local word
    for word in "${@:2}"; do
        [ "$word" != "$1" ] || return 0
    done
    return 1
}

# need_crate NAME VERSION: a program from a crate of the same name, built into $target/tools where the machine has none.
need_crate() {
    PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin:$target/tools/bin
    has "$1" && return
    find_cargo
    say "building $1 $2 (some minutes, once)"
    # Optimising such a tool takes longer than it ever saves.
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
        cargo install --quiet --locked --root "$target/tools" "$1@$2"
}

need_nextest() { need_crate cargo-nextest 0.9.143 || die "the tests need cargo-nextest, which could not be built"; }

# asks_for_help ARGUMENT...: if so, a script must install and build nothing.
asks_for_help() { is_among -h "$@" || is_among --help "$@"; }

need_docker() {
    has docker || die "there is no docker here (Debian: docker.io)"
    docker info >/dev/null 2>&1 || die "no Docker engine responds: is it running, and may this user talk to it?"
}

has_root_and_docker() { [ "$(id -u)" -eq 0 ] && docker info >/dev/null 2>&1; }

# use_seed NUMBER: the seed of the tests' random choices, unless the user has set SEED.
use_seed() {
    export SEED=${SEED:-$1}
    [[ $SEED =~ ^[0-9]{1,18}$ ]] || die "SEED must be a whole number of up to 18 digits, and is '$SEED'"
}

# The image for programs that are linked on this machine. They need a C library that is no older than this machine's.
base_image() {
    local glibc suite=bookworm
    glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || true
    printf '%s\n' "$glibc" "glibc 2.36" | sort -C -V || suite=trixie
    echo "${BASE:-debian:$suite-slim}"
}

# By Debian's names.
own_architecture() {
    dpkg --print-architecture 2>/dev/null || uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'
}

# The system whose libraries the programs need, such as debian12.
distribution() {
    # shellcheck source=/dev/null
    (. /etc/os-release && tr -cd 'a-z0-9' <<<"$ID${VERSION_ID:-}")
}

workspace_version() { sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1; }

daemons=(spawn-proxy keyrouter gone-runner reception-agent cluster-node standby-runner)
programs=(demo "${daemons[@]}")

# build ARGUMENTS...: builds all programs together, because cargo rebuilds them when the set of packages changes. cargo
# names each crate as it begins, so a log shows progress too.
build() {
    find_cargo
    say "building; only the first build takes long"
    cargo build "$@" "${programs[@]/#/--package=}"
}

# build_as_tests_do [NAME...]: builds these programs, or all, into $target/debug, so that scripts/test reuses every crate.
# Tests turn on more features of tokio and others. cargo does the same only if it builds an example: this is the smallest.
build_as_tests_do() {
    [ $# -gt 0 ] || set -- "${programs[@]}"
    find_cargo
    say "building without optimisation; only the first build takes long"
    cargo build --workspace "${@/#/--bin=}" --example lookup_rate
}

# check_programs NAME...: ends unless MUSTER_BIN, where it is given, has them all.
check_programs() {
    local name
    [ -n "${MUSTER_BIN:-}" ] || return 0
    for name in "$@"; do
        [ -x "$MUSTER_BIN/$name" ] ||
            die "there is no program $name in MUSTER_BIN=$MUSTER_BIN; without MUSTER_BIN this script builds what it needs"
    done
}

# origin_of_programs PROFILE: what an image is labelled with, to tell later whether it has the programs that are asked for.
origin_of_programs() {
    local sizes_and_times
    if [ -z "${MUSTER_BIN:-}" ]; then
        echo "$1"
        return
    fi

    # The folder need not have all of them.
    sizes_and_times=$(stat --dereference --format '%s %Y' "${programs[@]/#/$MUSTER_BIN/}" 2>/dev/null) || true
    echo "prebuilt-$(cksum <<<"$sizes_and_times" | cut -d ' ' -f 1)"
}

# sbom NAME FILE: writes down the crates that a program is made of, with versions and licences. Programs that were built
# elsewhere may be packed where there is no cargo.
sbom() {
    PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    if ! has cargo; then
        say "continuing without the list of crates in $1: there is no cargo"
        return
    fi
    cargo tree --locked --package "$1" --edges normal --prefix none --format '{p}|{l}' |
        python3 scripts/lib/sbom.py "$1" >"$2"
}
