# shellcheck shell=bash
# Stand-ins for systemctl and the wiki of the guide, and a client.
export STANDBY_RUNNER_CONFIG=/etc/standby-runner/wiki.toml
# These machines have an empty /var, and so no database of dpkg.
export STANDBY_RUNNER_IGNORE_UNPROTECTED=unknown:packages
cat >/run/bin/wiki <<'EOF'
#!/bin/sh
[ "$1" = serve ] || exec touch "/var/lib/wiki/$1"
exec python3 -S /run/bin/notes.py /var/lib/wiki "${2#*:}"
EOF
chmod a+rx /run/bin /run/bin/*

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
        [ "$unit $HERE" != "etcd 10.0.0.3" ] || until_etcd_is_healthy
        ;;
    esac
}

until_etcd_is_healthy() {
    local health=https://$HERE:2379/health files=/etc/muster-etcd
    curl -fs --retry 60 --retry-delay 1 --retry-all-errors --cacert $files/cert.pem --cert $files/cert.pem --key $files/key.pem "$health"
    ! curl -fs --insecure "$health"
}

ask() (exec 2>/dev/null 3<>"/dev/tcp/$1/80" && echo "$2" >&3 && head -n 1 <&3)
export -f systemctl until_etcd_is_healthy ask

start_writing() {
    for ((n = 1; ; n++)); do
        [ "$(ask "10.0.0.$((n % 3 + 1))" "put $n $n")" != ok ] || echo "$n" >>acknowledged
        sleep 0.05
    done &
    writer=$!
    until [ "$(wc -l <acknowledged)" -gt 3 ]; do sleep 0.1; done
}

stop_writing() { kill "$writer"; }

# The guide has made one nightly backup. Twenty older ones and a second run must leave fourteen that share their files.
has_nightly_backups() {
    on 10.0.0.2 <<'EOF'
mkdir /var/backups/wiki/2020-01-{10..29}T03:00:00
sleep 1
/etc/cron.daily/wiki-backup
[ "$(ls -d /var/backups/wiki/2* | wc -l)" = 14 ]
[ "$(stat -c %h /var/backups/wiki/latest/0)" = 2 ]

until [ "$(standby-runner exec --if-primary -- echo here)" = here ]; do standby-runner switchover --to 10.0.0.2:7160 || sleep 1; done
standby-runner exec -- rm /var/lib/wiki/0
standby-runner exec -- cp -a /var/backups/wiki/latest/0 /var/lib/wiki/
[ "$(ask 10.0.0.1 'get 0')" = 0 ]
EOF
}

has_all() {
    on 10.0.0.1 <<EOF
until ask 127.0.0.1 hello; do sleep 0.1; done
for n in $(xargs <"$1"); do [ "\$(ask 127.0.0.1 "get \$n")" = \$n ]; done
EOF
}

echo 0 >acknowledged
on 10.0.0.1 <<<'mkdir /var/lib/wiki; printf 0 >/var/lib/wiki/0; chown -R www-data /var/lib/wiki; systemctl start wiki'
