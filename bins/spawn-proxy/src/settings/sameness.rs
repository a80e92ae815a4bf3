//! The settings for keeping nodes equal: comparing their answers, healing, and translating their ids.

use daemon::settings::{Kind, Setting};

const COMPARING: &str = "Comparing nodes";
const TRANSLATING: &str = "Translation in primary mode";

pub(super) static SETTINGS: &[Setting] = &[
    Setting::new(
        "updates.on-divergence",
        Kind::Choice(&["out-of-sync", "report"]),
        "Whether a node that differs serves no more clients, or is only reported",
    )
    .group(COMPARING)
    .default("out-of-sync"),
    Setting::new(
        "updates.idempotent",
        Kind::Switch,
        "Every write is harmless twice, and not only PUT and DELETE",
    )
    .group(COMPARING),
    Setting::new(
        "updates.compare-fields",
        Kind::Texts,
        "JSON fields that must be equal on all nodes, as ids must",
    )
    .group(COMPARING),
    Setting::new(
        "updates.ignore-fields",
        Kind::Texts,
        "JSON fields that may differ between nodes; location for the header",
    )
    .group(COMPARING),
    Setting::new(
        "updates.compare-body",
        Kind::Tables(super::BODY_MATCH),
        "Writes whose answers must have the same body on all nodes, as they must have the same ids",
    )
    .group(COMPARING),
    Setting::new(
        "reads.safe",
        Kind::Tables(super::MATCH),
        "GETs without any effect, which the proxy may repeat to find a node that has lost data",
    )
    .group(COMPARING),
    Setting::new("heal", Kind::Switch, "Overwrite a node that is out of sync, with clone-command")
        .flag("heal")
        .group(COMPARING),
    Setting::new(
        "translate.fields",
        Kind::Texts,
        "Fields and headers with generated values, besides ids, tokens and keys",
    )
    .group(TRANSLATING),
    Setting::new("translate.ignore-cookies", Kind::Texts, "Cookies that every node accepts as they are")
        .group(TRANSLATING),
    Setting::new(
        "translate.stored",
        Kind::Tables(super::MATCH),
        "Requests that upload a file, or download one by GET: its bytes are never changed",
    )
    .group(TRANSLATING),
    Setting::new(
        "translate.min-length",
        Kind::Integer { min: translate::SHORTEST_TOKEN as i64, max: 256 },
        "The length of the shortest value that is taken to be generated",
    )
    .group(TRANSLATING)
    .default("12"),
    Setting::new(
        "translate.max-ids",
        Kind::COUNT,
        "Maximum number of ids for each node; a node that needs more is out of sync",
    )
    .group(TRANSLATING)
    .default("5000000"),
    Setting::new(
        "translate.max-cookies",
        Kind::COUNT,
        "Maximum number of cookies for each node, and of validators; the oldest unused one goes",
    )
    .group(TRANSLATING)
    .default("100000"),
    Setting::new(
        "translate.cookie-age",
        Kind::DURATION,
        "How long validators are translated; cookies end only by translate.max-cookies",
    )
    .group(TRANSLATING)
    .default("720h"),
];
