# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: programs of other suites of Debian than the one that runs here, without installing them.

# unpack_from SUITE FOLDER PACKAGE...: fetches these packages and unpacks them below the folder. Without dependencies.
unpack_from() {
    local suite=$1 folder=$2 work mirror package
    shift 2
    if ! has apt-get || ! has dpkg-deb; then
        say "there is no apt-get here"
        return 1
    fi
    mirror=$(debian_mirror)
    [ -n "$mirror" ] || {
        say "apt knows no Debian mirror here"
        return 1
    }
    say "fetching $* from $mirror ($suite)"
    mkdir -p "$target/tools"
    work=$(cd "$target/tools" && pwd)/$suite.apt
    mkdir -p "$work/lists/partial" "$work/cache/archives/partial" "$folder"
    folder=$(cd "$folder" && pwd)
    printf 'deb %s %s main\n' "$mirror" "$suite" >"$work/sources.list"
    : >"$work/status"
    # Lists and packages of its own, and none installed: the system's apt does not change, and this need not be root.
    local apt=(apt-get -q -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$work/lists" -o "Dir::State::status=$work/status" -o "Dir::Cache=$work/cache" -o APT::Sandbox::User=)
    (
        cd "$work" &&
            "${apt[@]}" update >&2 &&
            "${apt[@]}" download "$@" >&2 &&
            for package in *.deb; do dpkg-deb -x "$package" "$folder" || exit 1; done
    ) || {
        rm -rf "$work"
        return 1
    }
    rm -rf "$work"
}

# The mirror that the system's apt is configured with for Debian itself (not for its security updates).
debian_mirror() {
    # shellcheck disable=SC2016  # apt's own variables
    apt-get indextargets --format '$(ORIGIN) $(CODENAME) $(REPO_URI)' 'Created-By: Packages' 'Component: main' |
        awk '$1 == "Debian" && $2 !~ /-/ { print $3; exit }'
}

# need_compose_2: leaves Debian 13's Compose as $target/tools/docker-compose-2, unless Docker has its own.
need_compose_2() {
    local program=$target/tools/docker-compose-2
    docker compose version >/dev/null 2>&1 && return
    [ -x "$program" ] && return

    if ! unpack_from trixie "$program.new" docker-compose ||
        ! mv "$program.new/usr/libexec/docker/cli-plugins/docker-compose" "$program"; then
        rm -rf "$program.new"
        say "Compose 2 could not be fetched: install it as a plugin of Docker"
        return 1
    fi
    rm -rf "$program.new"
    "$program" version >&2
}
