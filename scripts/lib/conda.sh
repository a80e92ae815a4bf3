# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: gets programs that Debian does not have from conda-forge, without installing them.

# need_from_conda PROGRAM PACKAGE=VERSION: leaves it as $target/tools/PROGRAM unless it is in PATH already.
need_from_conda() {
    PATH=$PATH:$target/tools
    has "$1" && return

    # A package may have hundreds of megabytes of other programs.
    local work=$target/tools/$1.new
    if ! micromamba create --yes --quiet --prefix "$work" --channel conda-forge --no-deps "$2" >&2 ||
        ! cp "$work/bin/$1" "$target/tools/$1"; then
        rm -rf "$work"
        say "$1 could not be fetched: put it, or micromamba, into PATH"
        return 1
    fi

    rm -rf "$work"
    "$1" --version >&2
}

need_kubernetes() { need_from_conda kube-apiserver kubernetes-server=1.34.3; }

# `vault agent` has consul-template's engine in it.
need_vault() { need_from_conda vault vault=2.0.1; }

# Without micromamba, it is built.
need_cargo_deny() {
    local version=0.19.0
    { has micromamba && need_from_conda cargo-deny cargo-deny=$version; } || need_crate cargo-deny $version ||
        die "this needs cargo-deny:  cargo install --locked cargo-deny"
}
