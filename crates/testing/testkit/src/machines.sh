# shellcheck shell=bash
# The machines 10.0.0.1 to 10.0.0.3, each with its own /etc and an empty /var, and stand-ins for ssh and scp.
# The arguments are files for /run/bin.
set -euo pipefail
mount -t tmpfs none /run
mkdir /run/bin
cp "$@" /run/bin
export PATH=/run/bin:/usr/sbin:/usr/bin

ssh() { HERE=$1 nsenter --target "$(cat "/run/$1")" --net --mount bash -ec "${*:2}"; }
scp() { cp "$1" "$2" "/proc/$(cat "/run/${3%:*}")/root${3#*:}"; }
export -f ssh scp

on() {
    local commands host
    commands=$(cat)
    for host; do ssh "$host" "$commands"; done
}

ip link add switch up type bridge
ip address add 10.0.0.254/24 dev switch
for n in 1 2 3; do
    unshare --net --mount sh -c "echo \$\$ >/run/10.0.0.$n; exec sleep infinity" &
    until [ -s "/run/10.0.0.$n" ]; do sleep 0.01; done
    ip link add "port$n" up master switch type veth peer name eth0 netns $!
    on "10.0.0.$n" <<'EOF'
ip address add "$HERE/24" dev eth0; ip link set eth0 up; ip link set lo up
mount -t tmpfs -o mode=755 none /var; mkdir /var/lib
cp -a /etc /var/etc; mount --bind /var/etc /etc
EOF
done
