//! The JSON of `/status`, which the API writes and the commands read.

use common::node::NodeId;
use common::status::{Check, Outcome};
use daemon::release::{self, TooOld};
use replication::Repair;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// The check that fails while several proxies have no leader. What is known of the nodes is then old.
pub(crate) const HAS_LEADER: &str = "has_leader";

/// The check that fails while writes are paused.
pub(crate) const NOT_PAUSED: &str = "not_paused";

/// The check that warns unless all nodes serve clients and keep up.
pub(crate) const NODES_IN_SERVICE: &str = "nodes_in_service";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) can_lose_a_machine: bool,
    /// Says that a machine can be lost, or names the first obstacle.
    pub(crate) advice: String,
    pub(crate) parts: Vec<Part>,
    /// The most urgent comes first.
    pub(crate) checks: Vec<Check>,
}

/// The row of a node, a proxy, a Redis server, a Sentinel, or the table of an absent node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) kind: String,
    /// Its address.
    pub(crate) name: String,
    /// The name that an operator has given a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node_name: Option<String>,
    pub(crate) ok: bool,
    pub(crate) state: String,
    /// The summary and the advice as one text, with the calls of the API for each repair.
    pub(crate) detail: String,
    /// Why it is in that state.
    pub(crate) summary: String,
    pub(crate) advice: Vec<Advice>,
    /// Whether an active node responds. Most states hide that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) up: Option<bool>,
    /// Whether a node that is out of sync is being sent writes again, which may repair it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) resending: bool,
}

/// One thing to know about a part, or one choice of what to do.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Advice {
    pub(crate) text: String,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_command")]
    pub(crate) repair: Option<NodeCommand>,
    /// The repair as a line for a shell. `status --json` adds it, since only the caller knows its flags.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub(crate) command: Option<String>,
}

/// A repair as a subcommand of `spawn-proxy node`, whose word is the `action`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub(crate) enum NodeCommand {
    Replace { nodes: Vec<String>, with: String },
    Resend { node: String, from: u64 },
    Retry { node: String },
    InSync { node: String },
    Activate { node: String },
    FinishClone { node: String },
    CancelClone { node: String },
    Forget { node: String },
}

/// Releases up to 0.6.0 tell no number, and older ones make the same calls. Their status has no checks, or is a 404.
pub(crate) fn check_release(status: &Value) -> Result<(), TooOld> {
    release::check(None, status.get("checks").is_some())
}

impl Report {
    pub(crate) fn new(parts: Vec<Part>, checks: Vec<Check>) -> Self {
        let failed = checks.iter().filter(|check| check.result == Outcome::Failed);
        let obstacle = failed.flat_map(|check| &check.findings).next();
        let advice = match obstacle {
            Some(obstacle) => format!("Do not take a machine away: {obstacle}."),
            None => "Any one machine can be lost now.".to_owned(),
        };

        Self { can_lose_a_machine: obstacle.is_none(), advice, parts, checks }
    }
}

impl Part {
    pub(crate) fn new(kind: &str, name: impl ToString, ok: bool, state: &str, summary: String) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_string(),
            ok,
            state: state.to_owned(),
            detail: summary.clone(),
            summary,
            ..Self::default()
        }
    }

    /// Adds advice, both as data and to the detail.
    pub(crate) fn advising(mut self, all_advice: Vec<replication::Advice>) -> Self {
        for advice in all_advice {
            if !self.detail.is_empty() {
                self.detail.push_str(". ");
            }
            self.detail.push_str(&advice.with_api_calls());

            let repair = advice.repair.as_ref().map(NodeCommand::from);
            self.advice.push(Advice { text: advice.text, repair, command: None });
        }
        self
    }

    pub(crate) fn is_node(&self) -> bool {
        self.kind == "node"
    }

    pub(crate) fn repairs(&self) -> impl Iterator<Item = &NodeCommand> {
        self.advice.iter().filter_map(|advice| advice.repair.as_ref())
    }
}

impl NodeCommand {
    pub(crate) fn replace(nodes: &[NodeId], source: &NodeId) -> Self {
        Self::Replace { nodes: nodes.iter().map(NodeId::to_string).collect(), with: source.to_string() }
    }
}

impl From<&Repair> for NodeCommand {
    fn from(repair: &Repair) -> Self {
        match repair {
            Repair::Replace { node, source, .. } => Self::replace(std::slice::from_ref(node), source),
            Repair::Overrule { nodes, source } => Self::replace(nodes, source),
            Repair::Resend { node, from, .. } => Self::Resend { node: node.to_string(), from: *from },
            Repair::RetryDeadLetters(node) => Self::Retry { node: node.to_string() },
            Repair::DeclareInSync { node, .. } => Self::InSync { node: node.to_string() },
            Repair::Activate(node) => Self::Activate { node: node.to_string() },
            Repair::FinishClone(node) => Self::FinishClone { node: node.to_string() },
            Repair::CancelClone(node) => Self::CancelClone { node: node.to_string() },
            Repair::Forget(node) => Self::Forget { node: node.to_string() },
        }
    }
}

/// During an upgrade, the leader may advise a command that this version lacks. That must not make `status` fail.
fn known_command<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<NodeCommand>, D::Error> {
    let json = Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(json).ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_of_release_0_5_is_refused() {
        let status = json!({ "can_lose_a_machine": false, "advice": "Do not.", "parts": [] });
        assert_eq!(check_release(&status), Err(TooOld));
        assert_eq!(check_release(&json!(Report::new(Vec::new(), Vec::new()))), Ok(()));
    }

    #[test]
    fn a_repair_of_a_later_version_is_left_out() {
        let json = json!({ "text": "To polish it", "repair": { "action": "polish", "node": "a:80" } });
        let advice: Advice = serde_json::from_value(json).unwrap();

        assert_eq!(advice.repair, None);
    }
}
