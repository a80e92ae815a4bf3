# shellcheck shell=bash
# Sourced by the scripts that start programs which use the Python package `testbed` beside this file.
# shellcheck source=scripts/lib/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
export PYTHONPATH=$root/scripts/lib

# need_testbed COMMAND=PACKAGE...: these, and the tools that make namespaces.
need_testbed() {
    set -- python3=python3 ip=iproute2 unshare=util-linux mount=mount "$@"
    need "$@" || die "this needs ${*%%=*}"
}

# build_unless_given debug|release ARGUMENT...: builds the programs, unless MUSTER_BIN or --bin says where they are.
build_unless_given() {
    [ -z "${MUSTER_BIN:-}" ] && [[ " $* " != *" --bin"[\ =]* && " $* " != *" --help "* && " $* " != *" -h "* ]] || return 0
    need_build_tools
    if [ "$1" = release ]; then build --release; else build_as_tests_do; fi
    export MUSTER_BIN=$target/$1
}
