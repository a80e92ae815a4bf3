//! The route table, which drives request parsing, the `Allow` header and the help text.

use percent_encoding::percent_decode_str;

/// One path and its methods.
#[derive(Debug)]
pub(super) struct Route {
    /// The path; `:name` stands for one segment.
    pub(super) path: &'static str,
    /// Whether OPTIONS is answered.
    pub(super) options: bool,
    /// The methods other than OPTIONS.
    pub(super) verbs: &'static [Verb],
    /// The resource or action that the path names.
    pub(super) resource: Resource,
}

/// One method of a route.
#[derive(Debug)]
pub(super) struct Verb {
    pub(super) method: &'static str,
    /// What it does, for the help.
    pub(super) does: &'static str,
    /// Query parameters and their descriptions.
    pub(super) query: &'static [(&'static str, &'static str)],
}

/// The resource or action that a path names.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource {
    Info,
    /// The help, or a part of it.
    List(Section),
    Metrics,
    Login,
    /// The session of a token.
    Session,
    Logout,
    Nodes,
    /// All nodes on one host.
    Host,
    Node,
    /// Resends the log to a node.
    Sync,
    Drain,
    /// The operator's word that a node has the right data.
    InSync,
    Primary,
    /// The public values, with those of one node.
    Translations,
    /// Copies the data of another node to this one.
    Clone,
    /// Ends a clone whose data has been copied.
    CloneDone,
    /// Nodes without a queue, of which the log keeps something.
    AbsentNodes,
    AbsentNode,
    /// Whether a machine can be lost now.
    Status,
    /// Keeps new writes out of the log.
    Pause,
    /// A snapshot of a log in files.
    Snapshot,
    Queues,
    Queue,
    /// The newest writes.
    Writes,
    Write,
    /// Writes that nodes answered differently.
    Divergences,
    /// Reads that nodes answered differently.
    ReadDivergences,
    /// Sends a read to all nodes and compares their answers.
    Verify,
    Events,
    DeadLetters,
    RetryDeadLetters,
    DeadLetter,
    RetryDeadLetter,
}

impl Resource {
    /// Whether the route works without a login even if logins are required.
    pub(super) fn is_open(self) -> bool {
        matches!(
            self,
            Self::Info | Self::List(_) | Self::Metrics | Self::Login | Self::Session | Self::Logout
        )
    }

    /// Whether the path contains a token, which must not be logged.
    pub(super) fn holds_token(self) -> bool {
        matches!(self, Self::Session | Self::Logout)
    }
}

/// A section of the help text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    /// Everything.
    All,
    /// The routes for nodes.
    Nodes,
    /// The routes for nodes, only with this method.
    NodesBy(&'static str),
}

const fn get(does: &'static str) -> Verb {
    Verb { method: "GET", does, query: &[] }
}

const DISCARD: (&str, &str) =
    ("discard=true", "drop the pending writes of a removed or deactivated node; otherwise 409");

const OF_NODE: (&str, &str) = ("node=HOST:PORT", "only those for this node");

const REORDER: (&str, &str) =
    ("reorder=true", "even if a write that must follow was already delivered; otherwise 409");

/// All routes.
pub(super) const ROUTES: &[Route] = &[
    Route {
        path: "/info",
        options: false,
        resource: Resource::Info,
        verbs: &[get("Release and runtime of this proxy")],
    },
    Route {
        path: "/list",
        options: false,
        resource: Resource::List(Section::All),
        verbs: &[get("This list")],
    },
    Route {
        path: "/list/nodes",
        options: false,
        resource: Resource::List(Section::Nodes),
        verbs: &[get("The routes for nodes")],
    },
    Route {
        path: "/list/nodes/get",
        options: false,
        resource: Resource::List(Section::NodesBy("GET")),
        verbs: &[get("How to read nodes")],
    },
    Route {
        path: "/list/nodes/set",
        options: false,
        resource: Resource::List(Section::NodesBy("PUT")),
        verbs: &[get("How to add and change nodes")],
    },
    Route {
        path: "/list/nodes/delete",
        options: false,
        resource: Resource::List(Section::NodesBy("DELETE")),
        verbs: &[get("How to remove nodes")],
    },
    Route {
        path: "/nodes",
        options: true,
        resource: Resource::Nodes,
        verbs: &[
            get("All nodes"),
            Verb {
                method: "PUT",
                does: "Add or change the nodes of a JSON array, each by its host and port; others stay",
                query: &[DISCARD],
            },
            Verb { method: "DELETE", does: "Remove all nodes", query: &[DISCARD] },
        ],
    },
    Route {
        path: "/nodes/:host",
        options: true,
        resource: Resource::Host,
        verbs: &[
            get("The nodes of this host"),
            Verb { method: "DELETE", does: "Remove the nodes of this host", query: &[DISCARD] },
        ],
    },
    Route {
        path: "/nodes/:host/:port",
        options: true,
        resource: Resource::Node,
        verbs: &[
            get("One node"),
            Verb {
                method: "PUT",
                does: "Add this node, or change the keys in the JSON object; a different host or port renames it",
                query: &[DISCARD],
            },
            Verb { method: "DELETE", does: "Remove this node", query: &[DISCARD] },
        ],
    },
    Route {
        path: "/nodes/:host/:port/sync",
        options: true,
        resource: Resource::Sync,
        verbs: &[Verb {
            method: "POST",
            does: "Resend the log to this node, ahead of new writes",
            query: &[
                ("from=SEQ|start", "the first write to send, or the first that the log holds"),
                ("repeat=true|false", "whether the node may get a write that it has already"),
            ],
        }],
    },
    Route {
        path: "/nodes/:host/:port/drain",
        options: true,
        resource: Resource::Drain,
        verbs: &[Verb {
            method: "POST",
            does: "Stop reads on this node, then put it in maintenance once it has its pending writes",
            query: &[],
        }],
    },
    Route {
        path: "/nodes/:host/:port/in-sync",
        options: true,
        resource: Resource::InSync,
        verbs: &[Verb {
            method: "POST",
            does: "Declare that this node has the right data, so that it serves clients again",
            query: &[],
        }],
    },
    Route {
        path: "/nodes/:host/:port/primary",
        options: true,
        resource: Resource::Primary,
        verbs: &[Verb { method: "POST", does: "Make this node the primary", query: &[] }],
    },
    Route {
        path: "/nodes/:host/:port/translations",
        options: true,
        resource: Resource::Translations,
        verbs: &[get(
            "What this node calls the ids and cookies that clients know; needs the right to make changes",
        )],
    },
    Route {
        path: "/nodes/:host/:port/clone",
        options: true,
        resource: Resource::Clone,
        verbs: &[
            Verb {
                method: "POST",
                does: "Clone another node to this one; that node gets no writes meanwhile",
                query: &[("from=HOST:PORT", "the source node")],
            },
            Verb {
                method: "DELETE",
                does: "Cancel the clone: the source gets writes again, this node stays inactive",
                query: &[],
            },
        ],
    },
    Route {
        path: "/nodes/:host/:port/clone/done",
        options: true,
        resource: Resource::CloneDone,
        verbs: &[Verb {
            method: "POST",
            does: "Finish the clone once the data is copied: this node becomes active, and both nodes catch up",
            query: &[],
        }],
    },
    Route {
        path: "/absent-nodes",
        options: true,
        resource: Resource::AbsentNodes,
        verbs: &[get(
            "Inactive and removed nodes, with their kept translations and the first write that they missed",
        )],
    },
    Route {
        path: "/absent-nodes/:node",
        options: true,
        resource: Resource::AbsentNode,
        verbs: &[Verb {
            method: "DELETE",
            does: "Permanently remove what is kept of HOST:PORT, including its translation table",
            query: &[],
        }],
    },
    Route {
        path: "/status",
        options: true,
        resource: Resource::Status,
        verbs: &[get("Each node, each proxy and Redis, and whether any one machine can be lost now")],
    },
    Route {
        path: "/queues",
        options: true,
        resource: Resource::Queues,
        verbs: &[get("The queue of writes of each active node")],
    },
    Route {
        path: "/queues/:node",
        options: true,
        resource: Resource::Queue,
        verbs: &[Verb {
            method: "DELETE",
            does: "Drop the pending writes of HOST:PORT, and return their number",
            query: &[],
        }],
    },
    Route {
        path: "/pause",
        options: true,
        resource: Resource::Pause,
        verbs: &[
            Verb { method: "POST", does: "Store no new writes, and begin no refill or healing", query: &[] },
            Verb { method: "DELETE", does: "End the pause", query: &[] },
        ],
    },
    Route {
        path: "/snapshot",
        options: true,
        resource: Resource::Snapshot,
        verbs: &[Verb {
            method: "POST",
            does: "Make a snapshot in the log's directory, for `backup`",
            query: &[],
        }],
    },
    Route {
        path: "/updates",
        options: true,
        resource: Resource::Writes,
        verbs: &[Verb {
            method: "GET",
            does: "The newest writes and what each node did with them",
            query: &[
                ("node=HOST:PORT", "only those for this node"),
                ("state=NAME", "only those pending, delivered, dead, discarded or rejected"),
                ("limit=N", "maximum number: 100 by default, up to 1000"),
            ],
        }],
    },
    Route {
        path: "/updates/:sequence",
        options: true,
        resource: Resource::Write,
        verbs: &[get("One write")],
    },
    Route {
        path: "/dead-letters",
        options: true,
        resource: Resource::DeadLetters,
        verbs: &[
            Verb { method: "GET", does: "Dead letters: writes that a node kept refusing", query: &[OF_NODE] },
            Verb { method: "DELETE", does: "Delete them permanently", query: &[OF_NODE] },
        ],
    },
    Route {
        path: "/dead-letters/retry",
        options: true,
        resource: Resource::RetryDeadLetters,
        verbs: &[Verb {
            method: "POST",
            does: "Put all back into their queues, in order, and list those that were refused",
            query: &[OF_NODE, REORDER],
        }],
    },
    Route {
        path: "/dead-letters/:node/:sequence",
        options: true,
        resource: Resource::DeadLetter,
        verbs: &[Verb { method: "DELETE", does: "Delete one permanently", query: &[] }],
    },
    Route {
        path: "/dead-letters/:node/:sequence/retry",
        options: true,
        resource: Resource::RetryDeadLetter,
        verbs: &[Verb { method: "POST", does: "Put one back into its node's queue", query: &[REORDER] }],
    },
    Route {
        path: "/divergences",
        options: true,
        resource: Resource::Divergences,
        verbs: &[get("Writes that got different responses from the nodes at the first attempt")],
    },
    Route {
        path: "/divergences/reads",
        options: true,
        resource: Resource::ReadDivergences,
        verbs: &[get("Reads that got different responses from nodes with the same writes")],
    },
    Route {
        path: "/verify",
        options: true,
        resource: Resource::Verify,
        verbs: &[Verb {
            method: "POST",
            does: "GET the path in the JSON body from all active nodes, and compare their responses",
            query: &[],
        }],
    },
    Route {
        path: "/events",
        options: true,
        resource: Resource::Events,
        verbs: &[get(
            "Changes, as server-sent events: begin, node, health, queue, update, dead-letter, divergence, read-divergence, rates",
        )],
    },
    Route {
        path: "/login",
        options: true,
        resource: Resource::Login,
        verbs: &[Verb {
            method: "POST",
            does: "Log in with username and password, in JSON or a form: returns a token, also as a cookie",
            query: &[],
        }],
    },
    Route {
        path: "/login/:token",
        options: true,
        resource: Resource::Session,
        verbs: &[get("The user of this token; the word cookie stands for the token in the cookie")],
    },
    Route {
        path: "/logout/:token",
        options: true,
        resource: Resource::Logout,
        verbs: &[Verb {
            method: "DELETE",
            does: "End a login; the word cookie stands for the token in the cookie",
            query: &[],
        }],
    },
    Route {
        path: "/metrics",
        options: false,
        resource: Resource::Metrics,
        verbs: &[Verb {
            method: "GET",
            does: "Counters, in Prometheus format by default",
            query: &[("format=table", "as a table"), ("format=json", "as a map by node")],
        }],
    },
];

impl Route {
    /// Its methods as `Allow` lists them: in alphabetical order.
    pub(super) fn allow(&self) -> String {
        let mut methods: Vec<&str> = self.verbs.iter().map(|verb| verb.method).collect();
        if methods.contains(&"GET") {
            methods.push("HEAD");
        }
        if self.options {
            methods.push("OPTIONS");
        }
        methods.sort_unstable();
        methods.join(", ")
    }
}

/// Percent-decodes a part of a path or query.
pub(super) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// The route of a path, and the values of its parameters. A trailing slash is ignored.
pub(super) fn find(path: &str) -> Option<(&'static Route, Vec<String>)> {
    let path = path.strip_prefix('/')?;
    let segments: Vec<String> = path.strip_suffix('/').unwrap_or(path).split('/').map(decode).collect();
    let fits = |pattern: &str| {
        let pattern: Vec<&str> = pattern.split('/').skip(1).collect();
        let same = |(want, have): (&&str, &String)| {
            if want.starts_with(':') { !have.is_empty() } else { want == have }
        };
        pattern.len() == segments.len() && pattern.iter().zip(&segments).all(same)
    };
    let route = ROUTES.iter().find(|route| fits(route.path))?;
    let named = route.path.split('/').skip(1).zip(&segments).filter(|(want, _)| want.starts_with(':'));
    Some((route, named.map(|(_, have)| have.clone()).collect()))
}
