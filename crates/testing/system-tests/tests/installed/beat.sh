#!/bin/sh
# Shows when it runs, in the format of testkit's heartbeats. Its exit is slow while /given/stubborn exists.
# Its process id is the same in every container, so the time of its start stands in for that.
read -r uptime _ </proc/uptime
file=/beats/${STANDBY_EPOCH:-${GONE_FENCING_TOKEN:-0}}-$((${uptime%.*}${uptime#*.} % 1000000000))
trap '[ -e /given/stubborn ] || exit 0' TERM
while read -r uptime _ </proc/uptime; do
    echo "${uptime%.*}${uptime#*.}0000000" >>"$file"
    sleep 0.05
done
