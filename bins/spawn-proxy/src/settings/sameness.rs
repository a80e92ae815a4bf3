//! The settings for keeping nodes equal: comparing their responses, healing, and translating their ids.

use daemon::settings::{Kind, Setting};

use super::rows::{BODY_MATCH, MATCH};

const COMPARING: &str = "Comparing nodes";
const TRANSLATING: &str = "Translation in primary mode";

pub(super) static SETTINGS: &[Setting] = &[
    Setting::new(
        "updates.on-divergence",
        Kind::Choice(&["out-of-sync", "report"]),
        "What to do with a node whose data differs: stop it from serving clients (out-of-sync), or only \
         report it",
    )
    .group(COMPARING)
    .default("out-of-sync"),
    Setting::new(
        "updates.idempotent",
        Kind::Switch,
        "Declare that it is harmless to apply any write twice. Otherwise the proxy assumes that only of PUT, \
         DELETE and PURGE",
    )
    .group(COMPARING),
    Setting::new(
        "updates.compare-fields",
        Kind::Texts,
        "JSON fields, besides ids, that must be equal in all nodes' responses to a write",
    )
    .group(COMPARING),
    Setting::new(
        "updates.ignore-fields",
        Kind::Texts,
        "JSON fields that may differ between the nodes' responses. The name location stands for the Location \
         header",
    )
    .group(COMPARING),
    Setting::new(
        "updates.compare-body",
        Kind::Tables(BODY_MATCH),
        "Rules for writes whose responses must have the same body on all nodes, and not only the same ids",
    )
    .group(COMPARING),
    Setting::new(
        "reads.safe",
        Kind::Tables(MATCH),
        "Rules for GET requests that have no side effects. The proxy may repeat them to detect a node that \
         has lost data",
    )
    .group(COMPARING),
    Setting::new(
        "trust-new-nodes",
        Kind::Switch,
        "Declare that you fill each node with all data before you add it to the list. Otherwise a new node serves \
         only after a clone, or once you declare it in sync",
    )
    .flag("trust-new-nodes")
    .group(COMPARING),
    Setting::new(
        "heal",
        Kind::Switch,
        "Repair a node that is out of sync automatically, by overwriting its data with clone-command",
    )
    .flag("heal")
    .group(COMPARING),
    Setting::new(
        "translate.fields",
        Kind::Texts,
        "Fields and headers whose generated values must be translated, besides those named like an id, a \
         token or a key",
    )
    .group(TRANSLATING),
    Setting::new(
        "translate.ignore-cookies",
        Kind::Texts,
        "Cookies that need no translation, because every node accepts them",
    )
    .group(TRANSLATING),
    Setting::new(
        "translate.stored",
        Kind::Tables(MATCH),
        "Rules for requests that upload a file, or download one with GET. The proxy translates nothing \
         inside such a file",
    )
    .group(TRANSLATING),
    Setting::new(
        "translate.min-length",
        Kind::Integer { min: translate::SHORTEST_TOKEN as i64, max: 256 },
        "Minimum length of a value that the proxy treats as generated, and translates",
    )
    .group(TRANSLATING)
    .default("12"),
    Setting::new(
        "translate.max-ids",
        Kind::COUNT,
        "Maximum number of ids in each node's translation table. A node that needs more is out of sync",
    )
    .group(TRANSLATING)
    .default("5000000"),
    Setting::new(
        "translate.max-cookies",
        Kind::COUNT,
        "Maximum number of cookies, and of validators such as ETags, in each node's table. At the limit, the \
         oldest unused one is dropped",
    )
    .group(TRANSLATING)
    .default("100000"),
    Setting::new(
        "translate.cookie-age",
        Kind::DURATION,
        "How long validators such as ETags are translated. It does not apply to cookies, which only \
         translate.max-cookies limits",
    )
    .group(TRANSLATING)
    .default("720h"),
];
