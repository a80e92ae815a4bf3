# shellcheck shell=bash
# shellcheck disable=SC2154  # $state, $bin, $host and $port are of those who source this
# Sourced by scripts/run: one more demo service, which runs once, under three standby-runners.

# Leaves $standbys empty where nothing can be mounted.
start_standbys() {
    local number
    standbys=() standby_apis=()
    for number in 1 2 3; do configure_standby "standby-runner-$number"; done
    "$bin/standby-runner" init --config "$state/standby-runner-1.toml" >"$state/standby-runner-1.log" 2>&1 ||
        fail "the group of the standby-runners was not created" standby-runner-1
    # Only the first has the data, so it becomes the primary. A runner tries a mount before it listens.
    start_standby 1
    if grep -q 'cannot mount' "$state/standby-runner-1.log"; then
        say "continuing without standby-runner and its step of the tour: FUSE cannot be mounted here ($state/standby-runner-1.log)"
        forget standby-runner-1
        standbys=() standby_apis=()
        return
    fi
    for number in 2 3; do start_standby "$number"; done
    for number in 1 2 3; do ready "standby-runner-$number" "${standby_apis[number - 1]}"; done
}

# configure_standby NAME: they share this machine, so each has a mount and ports of its own.
configure_standby() {
    local number=${1##*-} usual at=()
    for usual in 7160 7170 8090 8190; do
        take_port $((usual + number))
        at+=("$host:$port")
    done
    standby_apis+=("http://${at[0]}") standbys+=("http://${at[2]}")
    cat >"$state/$1.toml" <<TEXT
id = "notes"
lock = "file:$state/locks"
secret-file = "$state/secret"
state-dir = "$state/disk-$number"
mount = "$state/$1.mount"
api.address = "${at[0]}"
advertise = "${at[1]}"
ports = ["${at[2]}=${at[3]}"]
command = ["$bin/demo", "--address", "${at[3]}", "--data", "$state/$1.mount/values"]
# The demo uses no other files, and it may run without root or dpkg.
ignore-unprotected = ["unknown:files", "unknown:packages"]
TEXT
}

start_standby() {
    local name=standby-runner-$1
    start "$name" "$bin/standby-runner" run --config "$state/$name.toml" --log-format json
    until_true $((30 * timeout_factor)) answers_or_ended "$name" "${standby_apis[$1 - 1]}" ||
        fail "$name does not respond" "$name"
}

answers_or_ended() { answer "$2/livez" >/dev/null || ! runs "$1"; }

# With two or more, one is the primary and all are in sync. A lone one serves nobody.
standbys_have_converged() {
    local number live primaries=0
    live=$(numbers standby-runner 3)
    [ "$(wc -w <<<"$live")" -ge 2 ] || return 0
    for number in $live; do
        is_ready "${standby_apis[number - 1]}" || return 1
        if answer "${standby_apis[number - 1]}/primary"; then primaries=$((primaries + 1)); fi
    done
    [ "$primaries" = 1 ]
}
