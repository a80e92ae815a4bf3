# shellcheck shell=bash
# shellcheck disable=SC2034  # the lists are used by those who source this
# Sourced by common.sh: installs the packages of Debian that a script needs, and leaves the machine otherwise as it was.
#
# A script names all that it needs in one call of `need`, so that a user who is not root gets one command for it.

# A need is PROBE=PACKAGE. `is_there` says what a probe can be.
compiler=(cc=build-essential)
libzmq=(pkg-config=pkg-config pkg-config:libzmq=libzmq3-dev)
build_tools=("${compiler[@]}" "${libzmq[@]}")
# Debian keeps the server's programs out of PATH; the tests find them.
postgres=('initdb|/usr/lib/postgresql/*/bin/initdb=postgresql')
# ZooKeeper is a library to start java with; Debian's package of that name would bring users and scripts on top.
zookeeper=(java=default-jre-headless /usr/share/java/zookeeper.jar=libzookeeper-java)

longest_wait_for_apt=1800

# is_there PROBE: a command, a pattern of paths, pkg-config:LIBRARY or python3:MODULE. With |, any of several.
is_there() {
    case $1 in
    *'|'*) is_there "${1%%|*}" || is_there "${1#*|}" ;;
    pkg-config:*) pkg-config --exists "${1#*:}" 2>/dev/null ;;
    *python3:*) "${1%%:*}" -c "import ${1#*:}" 2>/dev/null ;;
    /*) compgen -G "$1" >/dev/null ;;
    *) has "$1" ;;
    esac
}

# missing_packages PROBE=PACKAGE...: prints each once.
missing_packages() {
    local pair
    for pair in "$@"; do
        is_there "${pair%%=*}" || echo "${pair#*=}"
    done | awk '!seen[$0]++'
}

# need PROBE=PACKAGE...: installs those that are not there, in one go.
need() {
    local missing
    mapfile -t missing < <(missing_packages "$@")
    [ "${#missing[@]}" -eq 0 ] || apt_install "${missing[@]}"
}

# insist_on PROBE=PACKAGE...: ends the script if one is missing. It follows a `need` that also had optional ones.
insist_on() {
    local missing
    missing=$(missing_packages "$@" | xargs)
    [ -z "$missing" ] || die "cannot go on without $missing"
}

# must_have PROBE=PACKAGE...: installs those that are not there, or ends the script.
must_have() { need "$@" || insist_on "$@"; }

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@"; fi
}

# apt_install PACKAGE...: as root, or by sudo where that asks no password.
apt_install() {
    if ! has apt-get; then
        say "missing, and there is no apt-get here: install what this machine calls $*"
        return 1
    fi
    if ! as_root true 2>/dev/null; then
        say "packages are missing, and this is not root. Run this, and try again:"
        say "  sudo apt-get update && sudo apt-get install --no-install-recommends $*"
        return 1
    fi

    say "installing $*"
    # The lists may be old or absent on a fresh machine, and an update that partly fails may still do.
    patient_apt_get update -q || say "apt-get update failed; trying with the lists that are there"
    install_disabled "$@" && return

    # apt installs nothing at all if it does not know one of the names.
    local package failed=()
    for package in "$@"; do
        install_disabled "$package" || failed+=("$package")
    done
    [ "${#failed[@]}" -gt 0 ] || return 0
    say "apt could not install ${failed[*]}: see its messages above, or install what this distribution has instead"
    return 1
}

# patient_apt_get ARGUMENT...: waits while another apt holds a lock, as the first updates of a machine do. apt's own
# DPkg::Lock::Timeout covers neither the lock of its lists nor that of its downloads.
patient_apt_get() {
    local errors has_told=false deadline=$((SECONDS + longest_wait_for_apt))
    # These keep the packages from starting their services, without systemd and with it.
    local variables=(RUNLEVEL=1 SYSTEMD_OFFLINE=1 DEBIAN_FRONTEND=noninteractive LC_ALL=C)

    until { errors=$(as_root env "${variables[@]}" apt-get "$@" 2>&1 >&3); } 3>&2; do
        if [[ $errors != *"Could not get lock"* ]] || [ "$SECONDS" -ge "$deadline" ]; then
            say "$errors"
            return 1
        fi

        "$has_told" || say "waiting for another apt to finish, for up to $((longest_wait_for_apt / 60)) minutes"
        has_told=true
        sleep 2
    done
    [ -z "$errors" ] || say "$errors"
}

# install_disabled PACKAGE...: Debian enables each server that it installs. The tests start their own.
install_disabled() {
    local added package status=0 install=(install -y -q --no-install-recommends)
    # A line that names a former version is an upgrade of something that the owner has chosen.
    added=$(LC_ALL=C apt-get --simulate "${install[@]}" "$@" 2>/dev/null | sed -n 's/^Inst \([^ ]*\) (.*/\1/p') || true

    patient_apt_get "${install[@]}" "$@" || status=$?
    for package in $added; do
        # Its units are the machine's own.
        [[ $package == systemd* ]] || disable_units_of "$package"
    done
    return "$status"
}

# disable_units_of PACKAGE
disable_units_of() {
    local file
    dpkg-query --listfiles "$1" 2>/dev/null | while read -r file; do
        case $file in
        */systemd/system/*/* | *@.*) ;;
        */systemd/system/*.service | */systemd/system/*.socket | */systemd/system/*.timer)
            ! has systemctl || as_root env SYSTEMD_OFFLINE=1 systemctl --quiet disable "${file##*/}"
            ;;
        /etc/init.d/*) as_root env SYSTEMD_OFFLINE=1 update-rc.d "${file##*/}" disable ;;
        esac >/dev/null 2>&1 || say "could not disable ${file##*/}, which came with $1: it may start at the next boot"
    done || true
}
