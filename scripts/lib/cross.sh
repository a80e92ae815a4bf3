# shellcheck shell=bash
# shellcheck disable=SC2034  # $run and $strip are scripts/package's
# Sourced after common.sh: builds for another architecture of Debian than this machine's.

# cross_to ARCH PROBE=PACKAGE...: installs these packages with a compiler, libzmq and an emulator for it, and makes
# cargo and dpkg's tools build for it.
cross_to() {
    local cpu gnu
    case $1 in
    arm64) cpu=aarch64 ;;
    amd64) cpu=x86_64 ;;
    *) die "packages are for arm64 and amd64, not $1" ;;
    esac
    has dpkg || die "building for $1 needs Debian's cross compiler: build on Debian, or on a machine with that processor"
    gnu=$cpu-linux-gnu
    export CARGO_BUILD_TARGET=$cpu-unknown-linux-gnu DEB_HOST_ARCH=$1
    dpkg --print-foreign-architectures | grep -qx "$1" || dpkg --add-architecture "$1" ||
        die "run  sudo dpkg --add-architecture $1  and try again"
    must_have "${@:2}" "$gnu-gcc=gcc-${gnu/_/-}" "qemu-$cpu-static=qemu-user-static" \
        "/usr/lib/$gnu/pkgconfig/libzmq.pc=libzmq3-dev:$1"
    if [ -z "${MUSTER_BIN:-}" ]; then
        find_cargo
        rustup target add "$CARGO_BUILD_TARGET" || die "Rust has no standard library for $CARGO_BUILD_TARGET here"
    fi
    export PKG_CONFIG_ALLOW_CROSS=1 PKG_CONFIG_LIBDIR=/usr/lib/$gnu/pkgconfig:/usr/share/pkgconfig
    export "CC_${CARGO_BUILD_TARGET//-/_}=$gnu-gcc" "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$CARGO_BUILD_TARGET")_LINKER=$gnu-gcc"
    # The programs write their own manual pages and completions.
    run=("qemu-$cpu-static") strip=$gnu-strip
}
