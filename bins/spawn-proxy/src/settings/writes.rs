//! The settings for storing and delivering writes, and their limits.

use std::time::Duration;

use daemon::settings::{Kind, Setting};

use super::rows::{ORDER, ORDERINGS, WRITE_MATCH};

const WRITES: &str = "Writes";
const LIMITS: &str = "Limits";

pub(super) static SETTINGS: &[Setting] = &[
    Setting::new(
        "updates.ack",
        Kind::Choice(&["first", "quorum", "all", "queued"]),
        "When the client gets the response to a write: after the first node, a majority or all nodes have \
         responded, or as soon as the write is stored (queued, with 202)",
    )
    .flag("ack")
    .group(WRITES)
    .default("first"),
    Setting::new(
        "updates.ordering",
        ORDERINGS,
        "Which writes keep their order: all (global), those that may depend on each other (causal), or those \
         whose paths conflict (path)",
    )
    .flag("ordering")
    .group(WRITES)
    .default("global"),
    Setting::new(
        "updates.order",
        Kind::Tables(ORDER),
        "Rules that give the writes to some paths an order of their own",
    )
    .group(WRITES),
    Setting::new("updates.methods", Kind::Texts, "Methods that count as writes, and go to all nodes")
        .group(WRITES)
        .default(
            "POST PUT PATCH DELETE PROPPATCH MKCOL COPY MOVE LOCK UNLOCK MKCALENDAR ACL BIND UNBIND REBIND \
             ORDERPATCH PURGE",
        ),
    Setting::new(
        "updates.match",
        Kind::Tables(WRITE_MATCH),
        "Rules for requests that count as writes whatever their method",
    )
    .group(WRITES),
    Setting::new(
        "updates.max-attempts",
        Kind::Integer { min: 1, max: 1_000_000 },
        "How many times a write may fail on a healthy node before it becomes a dead letter",
    )
    .flag("max-attempts")
    .group(WRITES)
    .default("12"),
    Setting::new("updates.retry-max", Kind::WAIT, "Longest wait between two attempts to deliver a write")
        .flag("retry-max")
        .group(WRITES)
        .default("5s"),
    Setting::new(
        "updates.timeout",
        Kind::WAIT,
        "How long a node may work on a write before the proxy checks its health, and a client in primary mode \
         gets 504. After ten times as long, the delivery is cut off",
    )
    .group(WRITES)
    .default("60s"),
    Setting::new(
        "updates.concurrency",
        Kind::Integer { min: 1, max: 4096 },
        "Maximum number of writes that one node gets at a time",
    )
    .group(WRITES)
    .default("64"),
    Setting::new(
        "updates.unanimous-5xx",
        Kind::Choice(&["answer", "retry"]),
        "What to do when every node refuses a write (5xx, 408, 425, 429): pass the refusal to the client \
         (answer), or retry",
    )
    .group(WRITES)
    .default("answer"),
    Setting::new(
        "updates.reject-on",
        Kind::Texts,
        "Which of 401, 403, 404 and 405 from the primary mean that the service has not begun the write, so that \
         no other node gets it",
    )
    .group(WRITES)
    .default("404 405"),
    Setting::new(
        "updates.when-full",
        Kind::Choice(&["park", "refuse"]),
        "What to do when the log is full: park the node that is behind if others keep up, or refuse new \
         writes with 503",
    )
    .flag("when-full")
    .group(WRITES)
    .default("park"),
    Setting::new(
        "updates.status-url",
        Kind::Url,
        "URL at which clients reach the API, for the Location header of a 202",
    )
    .group(WRITES)
    .default_note("the API's address"),
    Setting::new("updates.remember", Kind::DURATION, "How long a client's Idempotency-Key is remembered")
        .group(WRITES)
        .default("10m")
        .at_start(),
    Setting::new("updates.retain", Kind::DURATION, "How long a write is kept once every node has it")
        .group(WRITES)
        .default("10m")
        .at_start(),
    Setting::new(
        "updates.retain-bytes",
        Kind::SIZE,
        "Maximum total size of the writes that are kept although every node has them",
    )
    .group(WRITES)
    .default("256MiB")
    .at_start(),
    Setting::new(
        "updates.durability",
        Kind::Choice(&["strict", "relaxed"]),
        "Whether to refuse (strict) or accept (relaxed) a Redis that may lose acknowledged writes",
    )
    .group(WRITES)
    .default("strict")
    .at_start(),
    Setting::new(
        "updates.takeover",
        Kind::Duration { min: Duration::from_secs(2), max: Duration::from_secs(3600) },
        "With a log in Redis, the longest time until another proxy takes over from a dead leader. It must be \
         the same on all proxies",
    )
    .group(WRITES)
    .default("5s")
    .at_start(),
    Setting::new(
        "clone-command",
        Kind::Text,
        "Shell command that copies one node's data to another during a clone. Without it, you copy the data \
         yourself",
    )
    .flag("clone-command")
    .value_name("LINE")
    .group(WRITES),
    Setting::new(
        "clone-timeout",
        Kind::DURATION,
        "How long a clone may take before it is cancelled and the source gets writes again",
    )
    .flag("clone-timeout")
    .group(WRITES)
    .default("1h"),
    // Limits.
    Setting::new("max-body", Kind::SIZE, "Maximum size of a request body")
        .flag("max-body")
        .group(LIMITS)
        .default("64MiB"),
    Setting::new("max-buffer", Kind::SIZE, "Total memory for request bodies being received")
        .flag("max-buffer")
        .group(LIMITS)
        .default("256MiB"),
    Setting::new(
        "max-answer-spool",
        Kind::SIZE,
        "Total disk space for buffering the responses to writes while clients read them slowly",
    )
    .group(LIMITS)
    .default("1GiB"),
    Setting::new(
        "max-pending-bytes",
        Kind::SIZE,
        "Maximum total size of pending writes. updates.when-full says what happens at the limit",
    )
    .flag("max-pending-bytes")
    .group(LIMITS)
    .default_note("8GiB; 1GiB in Redis")
    .at_start(),
    Setting::new(
        "max-keys",
        Kind::COUNT,
        "Maximum number of clients' idempotency keys that the proxy remembers",
    )
    .group(LIMITS)
    .default("5000000")
    .at_start(),
    Setting::new(
        "body-timeout",
        Kind::WAIT,
        "How long a client may pause while it sends a request body. It must also average 500 bytes a second",
    )
    .flag("body-timeout")
    .group(LIMITS)
    .default("30s"),
];
