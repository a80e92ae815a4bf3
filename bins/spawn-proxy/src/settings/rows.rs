//! The fields of the settings that are lists of tables: nodes, and rules that match requests.

use daemon::settings::{Kind, Setting};

pub(super) static NODE: &[Setting] = &[
    Setting::new("host", Kind::Host, "Host name or IP address of the node"),
    Setting::new("port", Kind::Integer { min: 1, max: 65535 }, "Port of the node"),
    Setting::new(
        "name",
        Kind::Text,
        "Name that stands for the node's data, and stays when its address changes",
    ),
    Setting::new(
        "priority",
        Kind::Integer { min: i64::MIN, max: i64::MAX },
        "Rank for --by-priority and for choosing the primary: 1 is best, then 2, 3, ..., then 0, then -1, \
         -2, ...",
    )
    .default("0"),
    Setting::new(
        "active",
        Kind::Switch,
        "Whether the node gets reads and writes. In JSON, the default is false",
    ),
    Setting::new(
        "maintenance",
        Kind::Switch,
        "Whether the node is in maintenance: it gets no reads, and its writes wait in its queue",
    ),
    Setting::new("tls", Kind::Switch, "Whether the proxy connects to the node with https"),
];

pub(super) const ORDERINGS: Kind = Kind::Choice(&["global", "causal", "path"]);

const METHOD: Setting = Setting::new("method", Kind::Text, "Match only requests with this method");
const PREFIX: Setting = Setting::new("path", Kind::Text, "Match only paths that begin with this prefix");
const PATTERN: Setting = Setting::new(
    "pattern",
    Kind::Regex,
    "Regular expression that must match the whole path, after decoding and normalizing",
);
const QUERY: Setting = Setting::new(
    "query",
    Kind::Text,
    "NAME=PATTERN: match only if PATTERN matches the whole value of the query parameter NAME",
);
const NOT_QUERY: Setting = Setting::new(
    "not-query",
    Kind::Text,
    "NAME=PATTERN: do not match if PATTERN matches the whole value of the query parameter NAME",
);

pub(super) static ORDER: &[Setting] = &[
    Setting::new("path", Kind::Text, "Match this path and the paths below it"),
    Setting::new(
        "pattern",
        Kind::Regex,
        "Regular expression that must match the whole path. Writes with different captured values are \
         ordered separately",
    ),
    QUERY,
    NOT_QUERY,
    Setting::new(
        "ordering",
        ORDERINGS,
        "Which of the matching writes keep their order, as in updates.ordering",
    )
    .default("global"),
];

pub(super) static MATCH: &[Setting] = &[METHOD, PREFIX, PATTERN, QUERY, NOT_QUERY];

pub(super) static BODY_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("parts", Kind::Text, "Regular expression that selects the parts of the body to compare")
        .default_note("all of it"),
];

pub(super) static WRITE_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("idempotent", Kind::Switch, "Whether it is harmless to apply a matching write twice")
        .default_note("as for other writes"),
];
