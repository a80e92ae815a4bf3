#!/bin/sh
# A job that must never run twice at once: it writes a line `TOKEN HOST` five times a second into a file that all hosts share,
# and the messages that it is sent into another. Its writes are fenced: a job whose token is lower than the last one
# was replaced while it was paused, and writes nothing. If it is paused in the middle of a write, the others wait for its
# file lock; a store that compares the tokens itself has no such window.
set -u
folder=${JOB_FOLDER:-/var/lib/job}
host=${JOB_HOST:-$(hostname)}

# fenced FILE LINE: fails when another token has taken over.
fenced() {
    exec 9>>"$folder/lock"
    flock 9
    read -r newest <"$folder/token" || newest=0
    if [ "$GONE_FENCING_TOKEN" -lt "$newest" ]; then
        echo "job on $host: token $GONE_FENCING_TOKEN is over, $newest writes now" | tee -a "$folder/refused"
        return 1
    fi
    if [ "$GONE_FENCING_TOKEN" != "$newest" ]; then
        # Renamed into place: a kill during the write must not lose the token.
        echo "$GONE_FENCING_TOKEN" >"$folder/token.new" && mv "$folder/token.new" "$folder/token" || return 1
    fi
    echo "$2" >>"$folder/$1"
    exec 9>&-
}

echo "job on $host: begins with token $GONE_FENCING_TOKEN"
touch "$folder/token"
{
    while fenced beats "$GONE_FENCING_TOKEN $host"; do sleep 0.2; done
    kill $$
} &
while read -r message; do
    fenced messages "$message" || exit 1
    echo "job on $host: $message"
done
wait
