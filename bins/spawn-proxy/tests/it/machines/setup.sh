# shellcheck shell=bash
# Stand-ins for systemd, Redis's packages and the service of the guide, and a client.
export SPAWN_PROXY_CONFIG=/etc/spawn-proxy/spawn-proxy.toml RSYNC_RSH=/run/bin/rsh
cat >/run/bin/desk <<'EOF'
#!/bin/sh
[ "$1" = serve ] || exec touch "/var/lib/desk/$1"
exec python3 -S /run/bin/desk.py
EOF
printf '#!/bin/bash\nssh "$@"\n' >/run/bin/rsh
chmod +x /run/bin/*
mkdir /run/credentials
ln -s /etc/credstore /run/credentials/spawn-proxy.service

cat >/run/bin/systemctl <<'EOF'
#!/bin/bash
units="spawn-proxy desk redis-sentinel redis-server"
start() {
    case $1 in
    desk)
        drop_in=/etc/systemd/system/desk.service.d/beside.conf
        [ -e $drop_in ] || exec desk serve
        exec env -u SPAWN_PROXY_CONFIG sh -c "$(sed -n 's#%d#/etc/credstore#; s/^ExecStart=\(.\)/exec \1/p' $drop_in)"
        ;;
    redis-server) exec redis-server /etc/redis/redis.conf ;;
    redis-sentinel) exec redis-server /etc/redis/sentinel.conf --sentinel ;;
    spawn-proxy) exec spawn-proxy --data-dir /var/lib/spawn-proxy ;;
    esac
}
verb=$1
shift
[ "$verb" != reboot ] || { verb=restart && set -- $units; }
[ "$verb" != crash ] || set -- $units
case $verb in
stop | restart | crash)
    for unit; do
        pid=$(cat "/var/lib/$unit.pid" 2>/dev/null) && rm "/var/lib/$unit.pid" || continue
        kill "-$([ "$verb" = crash ] && echo KILL || echo TERM)" "$pid"
        tail --pid "$pid" -s 0.05 -f /dev/null
    done
    ;;
esac
case $verb in
start | restart | enable)
    for unit in $(tr ' ' '\n' <<<"$units" | tac); do
        [[ " $* " == *" $unit "* && ! -e /var/lib/$unit.pid && ( $verb != enable || $1 == --now ) ]] || continue
        # As with Restart=on-failure.
        (until (echo $BASHPID >"/var/lib/$unit.pid" && start "$unit") || [ ! -e "/var/lib/$unit.pid" ]; do sleep 1; done) >>/run/log 2>&1 &
    done
    sleep 0.5
    ;;
esac
EOF
chmod +x /run/bin/systemctl
tail -F /run/log >&2 &

start_writing() {
    for ((n = 1; ; n++)); do
        if answer=$(curl -fs -m 20 -d $n "10.0.0.$((n % 3 + 1)):7117/notes"); then
            echo "$(cut -d'"' -f4 <<<"$answer") $n" >>acknowledged
        fi
        sleep 0.2
    done &
    writer=$!
    until [ -s acknowledged ]; do sleep 0.1; done
}

stop_writing() { kill "$writer"; }

lose() {
    local before
    on "$1" <<<'systemctl crash'
    before=$(wc -l <acknowledged)
    until [ "$(wc -l <acknowledged)" -gt $((before + 3)) ]; do sleep 0.1; done
    on 10.0.0.2 <<<'spawn-proxy status || [ $? = 1 ] && ! spawn-proxy status'
    on "$1" <<<'systemctl reboot'
}

each_copy_has_all() {
    local host
    for host in 10.0.0.{1,2,3}; do
        on "$host" <<'EOF'
until spawn-proxy status; do sleep 0.5; done
test -e /var/lib/desk/migrate -a -e /var/lib/desk/import -a ! -e /var/lib/desk/stray
[ -z "$(awk 1 /var/lib/desk/*.note | sort | uniq -d)" ]
spawn-proxy switchover "$HERE:7217"
EOF
        # One curl for all notes, because a process for each takes minutes on a busy machine.
        awk -v host="$host" '{ print "url = " host ":7117/notes/" $1 }' acknowledged |
            curl -fs -w '\n' -K - >read-back
        cut -d' ' -f2 acknowledged | diff - read-back
    done
}

on 10.0.0.{1,2,3} <<'EOF'
rm -rf /etc/redis /etc/credstore /etc/spawn-proxy
mkdir -p /etc/redis /etc/spawn-proxy /var/lib/{desk,redis} /var/log/redis
echo 'dir /var/lib/redis' >/etc/redis/redis.conf
EOF
on 10.0.0.1 <<<'printf old >/var/lib/desk/old.note; systemctl start desk'
