# shellcheck shell=bash
# Sourced by the scripts that start programs which use the Python package `testbed` beside this file.
# shellcheck source=scripts/lib/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
export PYTHONPATH=$root/scripts/lib

# prepare_testbed debug|release ARGUMENT...: installs $packages and the tools that make namespaces. It builds the
# programs, unless MUSTER_BIN or --bin says where they are.
prepare_testbed() {
    ! asks_for_help "$@" || return 0
    packages+=(python3=python3 ip=iproute2 unshare=util-linux mount=mount)
    if [ -n "${MUSTER_BIN:-}" ] || [[ " $* " == *" --bin"[\ =]* ]]; then
        must_have "${packages[@]}"
        return
    fi

    must_have "${packages[@]}" "${build_tools[@]}"
    if [ "$1" = release ]; then build --release; else build_as_tests_do; fi
    export MUSTER_BIN=$target/$1
}
