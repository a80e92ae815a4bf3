# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: gets Kubernetes' API server, which Debian does not have, without installing it.

# need_kubernetes: leaves the program as $target/tools/kube-apiserver unless it is in PATH already.
need_kubernetes() {
    PATH=$PATH:$target/tools
    has kube-apiserver && return
    local work=$target/tools/kubernetes.new
    # The package has 600 MB of other programs.
    if ! micromamba create --yes --quiet --prefix "$work" --channel conda-forge --no-deps kubernetes-server=1.34.3 >&2 ||
        ! cp "$work/bin/kube-apiserver" "$target/tools/kube-apiserver"; then
        rm -rf "$work"
        say "kube-apiserver could not be fetched: put it, or micromamba, into PATH"
        return 1
    fi
    rm -rf "$work"
    kube-apiserver --version >&2
}
