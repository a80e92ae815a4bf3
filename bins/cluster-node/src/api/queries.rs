//! The routes for queries and replies, and the parameters of a URL.

use std::time::Duration;

use bytes::Bytes;
use cluster::Tags;
use daemon::http::Refusal;
use daemon::settings::parse_duration;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::refusal::not_sent;
use crate::event::put_bytes;
use crate::query::Calls;
use crate::query::asker::{Asker, MOST_OPEN, Outcome, TooManyQueries};
use crate::query::wire::{self, LONGEST_TIMEOUT, Query, REPLY, Reply};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the nodes that `parameters` select, and returns the data of the response.
///
/// # Errors
/// 400 for an invalid name or parameter, 503 if too many queries are open.
pub async fn ask(
    asker: &Asker,
    who: &str,
    name: String,
    parameters: &str,
    payload: Bytes,
) -> Result<Value, Refusal> {
    wire::check_name(&name).map_err(Refusal::bad)?;
    // A misspelt `tag` must not send the query to everybody.
    if let Some((unknown, _)) = pairs(parameters).find(|(key, _)| !["tag", "timeout"].contains(key)) {
        return Err(Refusal::bad(format!("unknown parameter '{unknown}': expected tag or timeout")));
    }
    let required = required_tags(parameters)?;
    let timeout_ms = u64::try_from(timeout(parameters)?.as_millis()).unwrap_or(u64::MAX);

    tracing::info!(by = who, query = name, tags = required.to_string(), "sending a query");
    let query = Query { id: format!("{:016x}", rand::random::<u64>()), name, timeout_ms, payload };
    let outcome = asker.ask(&query, &required).await;
    let busy = |TooManyQueries| {
        Refusal::unavailable(format!("{MOST_OPEN} queries are open already: retry when one has finished"))
    };
    Ok(outcome_json(&outcome.map_err(busy)?))
}

/// Sends an application's reply to the node that has asked.
///
/// # Errors
/// 400 for an invalid id, and as for a message.
pub fn reply(calls: &Calls, node: &str, id: String, payload: Bytes) -> Result<Value, Refusal> {
    if !wire::is_name(&id) {
        return Err(Refusal::bad("that is not the id of a query: take it from the query's event"));
    }

    let data = json!({ "node": node, "id": id });
    calls.send(node, REPLY, Reply { id, error: None, payload }.encode()).map_err(not_sent)?;
    Ok(data)
}

/// The parameters `tag=KEY=VALUE`.
///
/// # Errors
/// 400 if they are invalid.
pub fn required_tags(parameters: &str) -> Result<Tags, Refusal> {
    let tags = pairs(parameters).filter(|(key, _)| *key == "tag").map(|(_, value)| value);
    Tags::parse(tags).map_err(|error| Refusal::bad(error.to_string()))
}

fn timeout(parameters: &str) -> Result<Duration, Refusal> {
    let Some((_, text)) = pairs(parameters).find(|(key, _)| *key == "timeout") else {
        return Ok(DEFAULT_TIMEOUT);
    };

    match parse_duration(&text, None) {
        Ok(timeout) if (Duration::from_millis(10)..=LONGEST_TIMEOUT).contains(&timeout) => Ok(timeout),
        Ok(timeout) => {
            Err(Refusal::bad(format!("the timeout {timeout:?} is out of range: it must be from 10ms to 10m")))
        }
        Err(error) => Err(Refusal::bad(format!("timeout: {error}"))),
    }
}

/// The keys and the decoded values of a URL's parameters.
fn pairs(parameters: &str) -> impl Iterator<Item = (&str, String)> {
    parameters.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (key, percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
    })
}

fn outcome_json(outcome: &Outcome) -> Value {
    let reply = |(node, reply): (&std::sync::Arc<str>, &Reply)| {
        let mut data = json!({ "node": &**node });
        put_bytes(&mut data, "payload", &reply.payload);
        if let Some(error) = &reply.error {
            data["error"] = error.as_str().into();
        }
        data
    };

    json!({
        "replies": outcome.replies.iter().map(reply).collect::<Value>(),
        "missing": outcome.missing.iter().map(|(node, why)| json!({ "node": &**node, "reason": why })).collect::<Value>(),
    })
}
