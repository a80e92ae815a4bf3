# shellcheck shell=bash
# shellcheck disable=SC2154  # the addresses are of those who source this
# Sourced by scripts/run after processes.sh: whether the processes that run know which others do. One that was killed is
# not asked, and what only it could tell the others is not waited for.

# The numbers of the running processes of a kind: numbers demo 3.
numbers() {
    local number
    for ((number = 1; number <= $2; number++)); do
        if runs "$1-$number"; then echo "$number"; fi
    done
}

answer() { curl -fsS -m 5 "$1" 2>/dev/null; }

# has_count N PATTERN URL: whether there is an answer, and it has the pattern so often.
has_count() {
    local text
    text=$(answer "$3") || return 1
    [ "$(grep -oE "$2" <<<"$text" | wc -l)" = "$1" ]
}

has_converged() { services_are_known && lease_has_converged && members_are_known && standbys_have_converged; }

# reception-agent passes the live services to keyrouter and spawn-proxy, but never an empty list: keyrouter
# keeps the last one.
services_are_known() {
    local count
    count=$(numbers demo 3 | wc -l)
    if runs reception-agent; then
        has_count "$count" '"id":' "$agent/v1/services/demo" || return 1
    fi
    if runs keyrouter; then
        if [ "$count" -gt 0 ] && runs reception-agent; then
            has_count "$count" '"address":' "$keyrouter/nodes/demo" || return 1
        else
            answer "$keyrouter/readyz" >/dev/null || return 1
        fi
    fi
    ! runs spawn-proxy || proxy_knows "$count"
}

# proxy_knows COUNT: it also checks its nodes itself, but only reception-agent brings back one that it has taken out.
proxy_knows() {
    local text usable number
    text=$(answer "$proxy_api/readyz") || return 1
    usable=$(sed -n 's/.*"\([0-9]*\) of [0-9]* usable.*/\1/p' <<<"$text")
    runs reception-agent || {
        [ "${usable:-0}" -le "$1" ]
        return
    }
    [ "${usable:-0}" = "$1" ] || return 1
    # A node that has returned is in sync or healed.
    has_count 0 '"state":"(probation|in-doubt|out-of-sync|cloning)"' "$proxy_api/queues" || return 1
    # No writes are pending for a running node.
    for number in $(numbers demo 3); do
        has_count 0 "\"${demos[number - 1]#http://}\",\"state\":\"[a-z-]*\",\"pending\":[1-9]" "$proxy_api/queues" || return 1
    done
}

# The job runs if any runner does. Without Redis there is no lease, and without a lease no job.
lease_has_converged() {
    local number live
    live=$(numbers gone-runner 2)
    if [ -n "$redis" ] && ! runs redis; then
        for number in $live; do has_count 1 '"child":{"pid":null' "${runners[number - 1]}/status" || return 1; done
        return
    fi
    [ -z "$redis" ] || listens "${redis##*:}" || return 1
    for number in $live; do answer "${runners[number - 1]}/readyz" >/dev/null || return 1; done
    [ -z "$live" ] || job_runs
}

# Whether a runner has the lease, and the last line of the log is of the job that it started with this lease.
job_runs() {
    local number token
    for number in $(numbers gone-runner 2); do
        token=$(answer "${runners[number - 1]}/status" | sed -n 's/.*"state":"held".*"token":\([0-9]*\).*/\1/p')
        if [ -n "$token" ] && tail -n 1 "$state/job.log" 2>/dev/null | grep -q " gone-runner-$number (token $token): "; then
            return 0
        fi
    done
    return 1
}

members_are_known() {
    local number live
    live=$(numbers cluster-node 3)
    for number in $live; do
        has_count "$(($(wc -w <<<"$live") - 1))" '"status":"Online"' \
            "${nodes[number - 1]}/api/v1/cluster/cluster-node-$number" || return 1
    done
}
