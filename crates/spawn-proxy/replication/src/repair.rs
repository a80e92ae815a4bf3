//! Advice for operators, as data. The log and the API show a repair as calls of the API, and `spawn-proxy status` shows
//! it as a command.

use common::node::NodeId;

/// One thing to know about a node, or one choice of what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// A sentence without its full stop. With a repair, it says when or why to choose that.
    pub text: String,
    /// What to do; `None` if the text says all.
    pub repair: Option<Repair>,
}

/// What an operator can have the proxy do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// Overwrite a node with a copy of one that is in sync.
    Replace {
        /// The node that is overwritten.
        node: NodeId,
        /// The node that is copied.
        source: NodeId,
        /// A clone takes only a target that is inactive or out of sync, and this one is neither.
        needs_deactivation: bool,
    },
    /// Overwrite all nodes in sync with copies of one that is out of sync.
    Overrule {
        /// The nodes that are overwritten.
        nodes: Vec<NodeId>,
        /// The node that is copied.
        source: NodeId,
    },
    /// Send a node the writes that it has missed, each once and in order.
    Resend {
        /// The node.
        node: NodeId,
        /// The first write that it has missed.
        from: u64,
        /// It is inactive.
        needs_activation: bool,
    },
    /// Send a node its dead letters again.
    RetryDeadLetters(NodeId),
    /// Let a node serve with the data that it has, whatever the proxy has found.
    DeclareInSync {
        /// The node.
        node: NodeId,
        /// It is inactive.
        needs_activation: bool,
    },
    /// Activate a node that has missed no write.
    Activate(NodeId),
    /// End the clone to this node, whose data a person has copied.
    FinishClone(NodeId),
    /// Cancel the clone to this node.
    CancelClone(NodeId),
    /// Remove what the log keeps of an absent node.
    Forget(NodeId),
}

impl Advice {
    /// Something to know, or to do outside the proxy.
    pub fn note(text: impl Into<String>) -> Self {
        Self { text: text.into(), repair: None }
    }

    /// A choice of what to do.
    pub fn choice(text: impl Into<String>, repair: Repair) -> Self {
        Self { text: text.into(), repair: Some(repair) }
    }

    /// The text, followed by the calls of the API that make the repair.
    pub fn with_api_calls(&self) -> String {
        let Some(repair) = &self.repair else { return self.text.clone() };

        let caution = match repair {
            Repair::Overrule { nodes, .. } if nodes.len() == 1 => {
                " (no node serves between the first two calls)"
            }
            Repair::Overrule { .. } => {
                " (no node serves until in-sync, and each clone must end before the next)"
            }
            _ => "",
        };
        format!("{}{caution}: {}", self.text, repair.api_calls().join(", "))
    }
}

impl Repair {
    fn api_calls(&self) -> Vec<String> {
        match self {
            Self::Replace { node, source, needs_deactivation } => {
                let deactivation = needs_deactivation.then(|| deactivate(node));
                deactivation.into_iter().chain([clone(node, source)]).collect()
            }
            Self::Overrule { nodes, source } => {
                // The others are deactivated first, because their responses would take the source out again.
                let mut calls: Vec<String> = nodes.iter().map(deactivate).collect();
                calls.push(declare_in_sync(source));
                calls.extend(nodes.iter().map(|node| clone(node, source)));
                calls
            }
            Self::Resend { node, from, needs_activation: false } => vec![resend(node, *from)],
            Self::Resend { node, from, needs_activation: true } => vec![
                format!(r#"PUT {} {{"active":true,"maintenance":true}}"#, api_path(node)),
                resend(node, *from),
                format!(r#"PUT {} {{"maintenance":false}}"#, api_path(node)),
            ],
            Self::RetryDeadLetters(node) => vec![format!("POST /dead-letters/retry?node={node}")],
            Self::DeclareInSync { node, needs_activation } => {
                let activation = needs_activation.then(|| activate(node));
                activation.into_iter().chain([declare_in_sync(node)]).collect()
            }
            Self::Activate(node) => vec![activate(node)],
            Self::FinishClone(node) => vec![format!("POST {}/clone/done", api_path(node))],
            Self::CancelClone(node) => vec![format!("DELETE {}/clone", api_path(node))],
            Self::Forget(node) => vec![format!("DELETE /absent-nodes/{node}")],
        }
    }
}

fn activate(node: &NodeId) -> String {
    format!(r#"PUT {} {{"active":true}}"#, api_path(node))
}

fn deactivate(node: &NodeId) -> String {
    format!(r#"PUT {}?discard=true {{"active":false}}"#, api_path(node))
}

fn declare_in_sync(node: &NodeId) -> String {
    format!("POST {}/in-sync", api_path(node))
}

fn clone(to: &NodeId, from: &NodeId) -> String {
    format!("POST {}/clone?from={from}", api_path(to))
}

/// The call is refused once the node would get a write twice.
fn resend(node: &NodeId, from: u64) -> String {
    format!("POST {}/sync?from={from}&repeat=false", api_path(node))
}

/// The path of a node in spawn-proxy's API.
pub fn api_path(id: &NodeId) -> String {
    format!("/nodes/{}/{}", id.host(), id.port())
}
