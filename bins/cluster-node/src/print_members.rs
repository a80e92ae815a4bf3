//! `members`: prints the members and the quorum, as the running node sees them.

use std::io::Write;

use cluster::Tags;
use daemon::cli::ApiRequest;
use daemon::settings::{Loaded, key};
use serde_json::{Map, Value, json};

use crate::client::{self, Client};

/// Prints a table, or one line of JSON with `--json`. Both have only the nodes with the `required` tags.
///
/// # Errors
/// When the node does not answer, or refuses.
pub fn run(loaded: &Loaded, required: &Tags, to: &mut impl Write) -> anyhow::Result<()> {
    let node = Client::connect(loaded, "members")?;
    let status = node.call(ApiRequest { method: "GET", ..ApiRequest::default() })?;

    let as_json = loaded.values().switch(key!("json"));
    let text =
        if as_json { json(&node.name, &status, required) } else { table(&node.name, &status, required) };
    client::print(&text, to)
}

fn peers(status: &Value) -> impl Iterator<Item = (&String, &Value)> {
    status["nodes"].as_object().into_iter().flatten()
}

fn is_online(peer: &Value) -> bool {
    peer["status"] == "Online"
}

fn tags_of(node: &Value) -> Tags {
    let tags = node["tags"].as_object().into_iter().flatten();
    let pairs = tags.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    Tags::parse(pairs).unwrap_or_default()
}

fn json(name: &str, status: &Value, required: &Tags) -> String {
    let selected = peers(status).filter(|(_, peer)| tags_of(peer).includes(required));
    let nodes: Map<_, _> = selected.map(|(name, peer)| (name.clone(), peer.clone())).collect();
    let members: Vec<_> = nodes.iter().filter(|(_, peer)| is_online(peer)).map(|(name, _)| name).collect();

    let mut state = json!({ "node": name, "quorum": status["quorum"], "members": members, "nodes": nodes });
    if let Some(tags) = status.get("tags") {
        state["tags"] = tags.clone();
    }
    format!("{state}\n")
}

fn table(name: &str, status: &Value, required: &Tags) -> String {
    let has = if status["quorum"] == true { "has a quorum" } else { "has no quorum" };
    let online = peers(status).filter(|(_, peer)| is_online(peer)).count() + 1;
    let configured = peers(status).count() + 1;
    let heading = format!("{name} {has}: {online} of {configured} configured nodes are online\n");

    let own = json!({ "name": name, "status": "Online", "addr": "(this node)", "tags": status["tags"] });
    let mut nodes: Vec<&Value> = [&own].into_iter().chain(peers(status).map(|(_, peer)| peer)).collect();
    nodes.retain(|node| tags_of(node).includes(required));
    if nodes.is_empty() {
        return format!("{heading}no node is known to have {required}\n");
    }

    let remarks: Vec<String> = nodes.iter().map(|node| remark(node)).collect();
    let mut rows = Vec::new();
    for (node, remark) in nodes.iter().zip(&remarks) {
        let [name, status, addr] =
            ["name", "status", "addr"].map(|key| node[key].as_str().unwrap_or_default());
        rows.push([name, status, addr, remark]);
    }
    heading + &daemon::columns(&rows)
}

/// The node's tags, and why it is not online.
fn remark(node: &Value) -> String {
    let error = node["error"].as_str().unwrap_or_default();
    format!("{}  {error}", tags_of(node)).trim().to_owned()
}
