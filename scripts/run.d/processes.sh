# shellcheck shell=bash
# shellcheck disable=SC2154  # $state and say are of those who source this
# Sourced by scripts/run: starts processes, finds them again in later calls, and ends them by pid, never by name.

# One line per process: name, pid, start time. The start time tells a process from a later one with its pid.
pids=$state/pids

# A zombie (Z) has none.
start_time() { awk '{ sub(/.*\) /, ""); if ($1 != "Z") print $20 }' "/proc/$1/stat" 2>/dev/null; }
lives() { [ "$(start_time "$1")" = "$2" ]; }

# runs NAME: whether it runs; sets $pid.
runs() {
    local name time
    pid=
    [ -f "$pids" ] || return 1
    while read -r name pid time; do
        if [ "$name" = "$1" ] && lives "$pid" "$time"; then return 0; fi
    done <"$pids"
    return 1
}

any_lives() {
    local name pid time
    [ -f "$pids" ] || return 1
    while read -r name pid time; do
        if lives "$pid" "$time"; then return 0; fi
    done <"$pids"
    return 1
}

# start NAME COMMAND...: in a session of its own, so that Ctrl-C reaches this script alone, and it stops them in order.
start() {
    local name=$1
    shift
    printf '%s\0' "$@" >"$state/$name.argv"
    setsid "$@" </dev/null >>"$state/$name.log" 2>&1 &
    echo "$name $! $(start_time $!)" >>"$pids"
    # Keeps bash from reporting it when it is killed.
    disown $!
}

# All that were started, whether they still run or not.
names() { (cd "$state" && printf '%s\n' *.argv) | sed 's/\.argv$//' | paste -sd ' '; }

# start_again NAME: as it was started before.
start_again() {
    local argv
    runs "$1" && return
    mapfile -d '' argv <"$state/$1.argv"
    start "$1" "${argv[@]}"
}

# kill_one NAME: at once, as a crash would. Its line is removed first, so that it is not reported as crashed.
kill_one() {
    local time
    runs "$1" || return 0
    time=$(start_time "$pid")
    grep -v "^$1 $pid " "$pids" >"$pids.new" || true
    mv "$pids.new" "$pids"
    kill -KILL "$pid" 2>/dev/null || true
    while lives "$pid" "$time"; do sleep 0.05; done
    unmount "$1"
}

# forget NAME: one that has ended, as if it had never been started.
forget() {
    sed -i "/^$1 /d" "$pids"
    rm "$state/$1.argv"
}

# unmount NAME: a standby-runner that was killed leaves a dead mount, whose directory could not be deleted.
unmount() {
    [[ $1 == standby-runner-* ]] || return 0
    umount -l "$state/$1.mount" 2>/dev/null || fusermount3 -uz "$state/$1.mount" 2>/dev/null || true
}

# Asks each to end, the last started first, so that the proxy does not see its nodes go; kills what has not after 15 s.
stop_all() {
    local name pid time try
    [ -f "$pids" ] || return 0
    touch "$state/stopping"
    while read -r name pid time; do
        lives "$pid" "$time" || continue
        kill -TERM "$pid" 2>/dev/null || true
        for ((try = 0; try < 150; try++)); do
            lives "$pid" "$time" || break
            sleep 0.1
        done
        if lives "$pid" "$time"; then
            say "$name did not end in 15 s and is killed"
            kill -KILL "$pid" 2>/dev/null || true
        fi
    done < <(tac "$pids")
    while read -r name _; do unmount "$name"; done <"$pids"
    rm -f "$pids" "$state/endpoints.json" "$state/env" "$state/stopping"
}

# until_true LIMIT COMMAND...: whether it became true within LIMIT seconds.
until_true() {
    local end=$((SECONDS + $1))
    shift
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.1
    done
}

# A test can pass ports; otherwise the first free port from the usual one upwards is used.
read -r -a given_ports <<<"${MUSTER_RUN_PORTS:-}"
taken=" "

# take_port USUAL: sets $port.
take_port() {
    port=$1
    if [ "${#given_ports[@]}" -gt 0 ]; then
        port=${given_ports[0]}
        given_ports=("${given_ports[@]:1}")
    else
        while [[ $taken == *" $port "* ]] || listens "$port"; do port=$((port + 1)); done
    fi
    taken+="$port "
}
