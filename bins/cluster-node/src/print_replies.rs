//! `query`: asks members through the running node, and prints their replies.

use std::io::{Read, Write};

use anyhow::Context;
use cluster::Tags;
use daemon::cli::ApiRequest;
use daemon::settings::key;
use daemon::{Failure, Start};
use serde_json::Value;

use crate::client::{self, Client};
use crate::config::Config;
use crate::query::wire::{self, LARGEST_PAYLOAD};

/// Asks the nodes with the `required` tags, and prints a table, or one line of JSON with `--json`.
///
/// # Errors
/// Unless there was such a node, and each replied without an error.
pub fn run(start: &Start<Config>, required: &Tags, to: &mut impl Write) -> anyhow::Result<()> {
    let values = start.loaded.values();
    let name = start.arguments.get("query").unwrap_or_default();
    wire::check_name(name).map_err(Failure::usage)?;
    let payload = payload(start.arguments.get("payload").unwrap_or_default())?;

    let timeout = values.duration(key!("timeout"));
    let tags: String =
        required.iter().map(|(key, value)| format!("&tag={key}={}", client::encoded(value))).collect();
    let path = format!("/query/{name}?timeout={}ms{tags}", timeout.as_millis());
    let call = ApiRequest { method: "POST", path: &path, token: None, body: &payload, wait: timeout };
    let outcome = Client::connect(&start.loaded, "query")?.call(call)?;

    let text = if values.switch(key!("json")) { format!("{outcome}\n") } else { table(&outcome) };
    client::print(&text, to)?;
    problem(&outcome, required).map_or(Ok(()), |problem| Err(Failure::running(problem).into()))
}

fn payload(argument: &str) -> anyhow::Result<Vec<u8>> {
    let mut payload = Vec::new();
    if argument == "-" {
        std::io::stdin()
            .take(LARGEST_PAYLOAD as u64 + 1)
            .read_to_end(&mut payload)
            .context("standard input")?;
    } else {
        payload.extend(argument.as_bytes());
    }

    if payload.len() > LARGEST_PAYLOAD {
        return Err(
            Failure::usage(format!("the payload exceeds the limit of {LARGEST_PAYLOAD} bytes")).into()
        );
    }
    Ok(payload)
}

fn entries<'a>(outcome: &'a Value, list: &str) -> &'a [Value] {
    outcome[list].as_array().map_or(&[], Vec::as_slice)
}

fn text<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry[field].as_str().unwrap_or_default()
}

/// Every line begins with its node, so that no reply can pass for another node's.
fn table(outcome: &Value) -> String {
    let mut rows = Vec::new();
    for reply in entries(outcome, "replies") {
        let node = text(reply, "node");
        let has_failed = reply.get("error").is_some();

        let lines = match text(reply, "payload") {
            _ if reply.get("payload_base64").is_some() => "(not text: use --json)",
            "" if !has_failed => "\n",
            lines => lines,
        };
        rows.extend(lines.lines().map(|line| [node, if has_failed { "failed" } else { "ok" }, line]));
        if has_failed {
            rows.push([node, "failed", text(reply, "error")]);
        }
    }

    rows.extend(
        entries(outcome, "missing").iter().map(|node| [text(node, "node"), "no reply", text(node, "reason")]),
    );
    daemon::columns(&rows)
}

/// Why the command fails.
fn problem(outcome: &Value, required: &Tags) -> Option<String> {
    let (replies, missing) = (entries(outcome, "replies"), entries(outcome, "missing"));
    let asked = replies.len() + missing.len();
    if asked == 0 {
        return Some(format!("no node has {required}: `cluster-node members` shows the tags"));
    }

    let failed = replies.iter().filter(|reply| reply.get("error").is_some()).count();
    let silent = missing.len();
    (failed + silent > 0).then(|| format!("of {asked} nodes, {failed} failed and {silent} did not reply"))
}
