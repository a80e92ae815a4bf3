//! `GET /divergences/reads` lists reads that nodes answered differently; `POST /verify` sends one read to all
//! nodes.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::envelope::{Content, Reply, listed};
use super::fault::Fault;
use super::patch::{json, kind};
use super::timestamps::{time, unix_ms};
use crate::sequencer::Sequencer;
use crate::sequencer::verify::{self, ComparisonRow};
use crate::state::Shared;
use crate::state::comparisons::{ReadDivergence, Summary};
use crate::state::worker::Spawner;

/// Headers that a caller cannot set, because they concern the connection to the node or the body.
const NOT_SENT: [HeaderName; 6] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::EXPECT,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Lists the reads that nodes answered differently.
pub(super) fn found(shared: &Shared) -> Reply {
    Reply::list(shared.comparisons.found().iter().map(|one| ReadDivergenceView::from(&**one)).collect())
}

/// Sends a read to all nodes, and shows how each answered.
///
/// # Errors
/// 400 if the body does not name a path; 503 if too many comparisons are running.
pub(super) async fn ask_all(
    sequencer: &Arc<Sequencer>,
    spawner: &Spawner,
    body: &[u8],
) -> Result<Reply, Fault> {
    let (target, headers) = question(body)?;
    let table = verify::ask_all(sequencer.clone(), spawner, target, headers).await.ok_or_else(|| {
        let info = "Try again in a moment";
        Fault::new(StatusCode::SERVICE_UNAVAILABLE, "Too many reads are being compared", info)
    })?;
    let rows: Vec<Value> = table.rows.iter().map(row).collect();
    let mut data = listed(&rows);
    if let Value::Object(map) = &mut data {
        // Keys are in alphabetical order.
        map.shift_insert(0, "equal".to_owned(), table.equal.into());
    }
    Ok(Reply::new(StatusCode::OK, Content::Wrapped(data)))
}

/// Parses a body such as `{"path":"/x","headers":{"Name":"value"}}`.
fn question(body: &[u8]) -> Result<(Uri, HeaderMap), Fault> {
    let Value::Object(map) = json(body)? else {
        return Err(Fault::body(r#"Send a JSON object, such as {"path":"/users/7"}"#));
    };
    if let Some(odd) = map.keys().find(|key| !["path", "headers"].contains(&key.as_str())) {
        return Err(Fault::body(format!("unknown key '{odd}': use path and, optionally, headers")));
    }
    let path = match map.get("path") {
        Some(Value::String(path)) if !path.is_empty() => path,
        Some(Value::String(_)) | None => return Err(Fault::empty("path")),
        Some(other) => return Err(Fault::body(format!("'path' is {}: use a string", kind(other)))),
    };
    let target =
        path.parse::<Uri>().ok().filter(|target| path.starts_with('/') && target.authority().is_none());
    let target = target.ok_or_else(|| {
        Fault::body(format!("'{path}' is not a path: it must begin with a slash and be URL-encoded"))
    })?;
    let headers = match map.get("headers") {
        None | Some(Value::Null) => HeaderMap::new(),
        Some(Value::Object(headers)) => headers.iter().map(one_header).collect::<Result<_, _>>()?,
        Some(other) => return Err(Fault::body(format!("'headers' is {}: use an object", kind(other)))),
    };
    Ok((target, headers))
}

fn one_header((name, value): (&String, &Value)) -> Result<(HeaderName, HeaderValue), Fault> {
    let parsed = HeaderName::try_from(name).ok().filter(|name| !NOT_SENT.contains(name));
    let value = value.as_str().and_then(|value| HeaderValue::from_str(value).ok());
    parsed
        .zip(value)
        .ok_or_else(|| Fault::body(format!("The header '{name}' cannot be sent with this value")))
}

/// The answer of a node.
#[derive(Debug, Serialize)]
struct AnswerView<'a> {
    status: u16,
    bytes: u64,
    sha256: &'a str,
    headers: Map<String, Value>,
}

impl<'a> From<&'a Summary> for AnswerView<'a> {
    fn from(answer: &'a Summary) -> Self {
        let headers = answer.headers.iter().map(|(name, value)| (name.clone(), value.clone().into()));
        Self {
            status: answer.status,
            bytes: answer.bytes,
            sha256: &answer.sha256,
            headers: headers.collect(),
        }
    }
}

fn row(row: &ComparisonRow) -> Value {
    let answer = row.answer.as_ref().ok().map(AnswerView::from);
    json!({
        "node": row.node.as_str(),
        "status": answer.as_ref().map(|answer| answer.status),
        "bytes": answer.as_ref().map(|answer| answer.bytes),
        "sha256": answer.as_ref().map(|answer| answer.sha256),
        "headers": answer.as_ref().map(|answer| &answer.headers),
        "behind": row.behind,
        "error": row.answer.as_ref().err(),
    })
}

/// A read that nodes answered differently.
#[derive(Debug, Serialize)]
pub(super) struct ReadDivergenceView {
    method: String,
    path: String,
    times: u64,
    last: Option<String>,
    answers: Map<String, Value>,
}

impl From<&ReadDivergence> for ReadDivergenceView {
    fn from(one: &ReadDivergence) -> Self {
        let answer = |answer| serde_json::to_value(AnswerView::from(answer)).unwrap_or_default();
        let answers = one.answers.iter().map(|(node, summary)| (node.to_string(), answer(summary)));
        Self {
            method: one.method.clone(),
            path: one.path.clone(),
            times: one.times,
            last: time(unix_ms(one.last)),
            answers: answers.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verify_request_is_a_path_with_optional_headers() {
        let (target, headers) =
            question(br#"{"path":"/a?b=c%20d","headers":{"Host":"shop.example","X":""}}"#).unwrap();
        assert_eq!(
            (target.to_string(), &headers["host"], headers.len()),
            ("/a?b=c%20d".into(), &HeaderValue::from_static("shop.example"), 2)
        );
        for bad in [
            "",
            "[]",
            "{}",
            r#"{"path":""}"#,
            r#"{"path":7}"#,
            r#"{"path":"a"}"#,
            r#"{"path":"http://h/a"}"#,
            r#"{"path":"/a b"}"#,
            r#"{"path":"/a","method":"POST"}"#,
            r#"{"path":"/a","headers":[]}"#,
            r#"{"path":"/a","headers":{"a b":"c"}}"#,
            r#"{"path":"/a","headers":{"a":1}}"#,
            r#"{"path":"/a","headers":{"a":"b\nc"}}"#,
            r#"{"path":"/a","headers":{"Content-Length":"5"}}"#,
        ] {
            let fault = question(bad.as_bytes()).unwrap_err();
            assert_eq!(fault.status(), 400, "{bad}");
        }
    }
}
