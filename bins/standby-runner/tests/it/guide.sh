# shellcheck shell=bash
# Three machines for the guide, with stand-ins for ssh, scp, systemctl and the wiki. Takes the runner and notes.py.
set -euo pipefail
mount -t tmpfs none /run
mkdir /run/bin
cp "$1" "$2" /run/bin
export PATH=/run/bin:/usr/sbin:/usr/bin STANDBY_RUNNER_CONFIG=/etc/standby-runner/wiki.toml
cat >/run/bin/wiki <<'EOF'
#!/bin/sh
[ "$1" = serve ] || exec touch "/var/lib/wiki/$1"
exec python3 -S /run/bin/notes.py /var/lib/wiki "${2#*:}"
EOF
chmod a+rx /run/bin /run/bin/*

ssh() { HERE=$1 nsenter --target "$(cat "/run/$1")" --net --mount bash -ec "${*:2}"; }
scp() { cp "$1" "$2" "/proc/$(cat "/run/${3%:*}")/root${3#*:}"; }

systemctl() {
    local unit=${*: -1}
    case $1 in
    reboot)
        systemctl stop standby-runner@wiki
        cp /proc/sys/kernel/random/uuid /var/lib/boot
        mount --bind /var/lib/boot /proc/sys/kernel/random/boot_id
        systemctl start standby-runner@wiki
        ;;
    stop | disable)
        kill "$(cat "/var/lib/$unit.pid")"
        tail --pid "$(cat "/var/lib/$unit.pid")" -s 0.05 -f /dev/null
        ;;
    *)
        case $unit in
        etcd) sh -ac '. /etc/default/etcd; exec etcd' 2>/dev/null & ;;
        wiki) wiki serve :80 & ;;
        *) standby-runner run & ;;
        esac
        echo $! >"/var/lib/$unit.pid"
        # A reader would take longer than etcd's first election.
        [ "$unit $HERE" != "etcd 10.0.0.3" ] || curl -fs --retry 60 --retry-delay 1 --retry-all-errors "$HERE:2379/health"
        ;;
    esac
}

ask() (exec 2>/dev/null 3<>"/dev/tcp/$1/80" && echo "$2" >&3 && head -n 1 <&3)
export -f ssh scp systemctl ask

on() {
    local commands host
    commands=$(cat)
    for host; do ssh "$host" "$commands"; done
}

start_writing() {
    for ((n = 1; ; n++)); do
        [ "$(ask "10.0.0.$((n % 3 + 1))" "put $n $n")" != ok ] || echo "$n" >>acknowledged
        sleep 0.05
    done &
    writer=$!
    until [ "$(wc -l <acknowledged)" -gt 3 ]; do sleep 0.1; done
}

stop_writing() { kill "$writer"; }

has_all() {
    on 10.0.0.1 <<EOF
until ask 127.0.0.1 hello; do sleep 0.1; done
for n in $(xargs <"$1"); do [ "\$(ask 127.0.0.1 "get \$n")" = \$n ]; done
EOF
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
echo 0 >acknowledged
on 10.0.0.1 <<<'mkdir /var/lib/wiki; printf 0 >/var/lib/wiki/0; chown -R www-data /var/lib/wiki; systemctl start wiki'
