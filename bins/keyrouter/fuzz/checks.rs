//! Fuzzing invariants: no input causes a panic, and accepted input is consistent.

use common::ring::Algorithm;
use daemon::settings::Problems;
use http::{HeaderMap, HeaderValue, Method, Uri};
use jiff::Timestamp;
use keyrouter::arguments::batch::{self, BatchError};
use keyrouter::arguments::{self, Form};
use keyrouter::services::{Catalog, Spec};

/// The first byte selects the encoding, the rest of the first line is the query, and the body follows.
pub(crate) fn arguments(data: &[u8]) {
    let Some((&kind, rest)) = data.split_first() else { return };
    let (query, body) = match rest.iter().position(|&byte| byte == b'\n') {
        Some(at) => (&rest[..at], &rest[at + 1..]),
        None => (rest, &[][..]),
    };
    let Ok(uri) = Uri::try_from([b"/service/s?", query].concat()) else { return };
    let content_type = match kind % 4 {
        0 => "text/plain",
        1 => "application/x-www-form-urlencoded",
        2 => "application/json",
        _ => "multipart/form-data; boundary=b",
    };
    let mut headers = HeaderMap::new();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    let form = Form::of(&Method::POST, &headers);
    match arguments::parse(&uri, &form, body, true) {
        Ok(found) => {
            // Re-encoded as a plain query, it must parse to the same arguments.
            let encode = |key: &[u8]| key.iter().map(|byte| format!("%{byte:02x}")).collect::<String>();
            let key = found.key.as_deref().map(|key| format!("&key={}", encode(key))).unwrap_or_default();
            let plain = format!("/s?max={}{key}&min={}", found.max, found.min);
            let plain: Uri = plain.parse().expect("an encoded key makes a URI");
            assert_eq!(arguments::parse(&plain, &Form::Query, &[], true).as_ref(), Ok(&found));
        }
        Err(error) => {
            let sentence = error.to_string();
            assert!(!sentence.is_empty() && sentence.chars().count() < 310, "{sentence}");
        }
    }
}

/// Parses `data` as a batch request body.
pub(crate) fn batch(data: &[u8]) {
    const MAX: usize = 8;
    match batch::parse(data, MAX) {
        Ok(found) => {
            assert!(found.keys.len() <= MAX);
            let keys: Vec<&str> =
                found.keys.iter().map(|key| str::from_utf8(key).expect("keys are text")).collect();
            let plain = serde_json::json!({ "keys": keys, "min": found.min, "max": found.max }).to_string();
            assert_eq!(batch::parse(plain.as_bytes(), MAX).as_ref(), Ok(&found));
        }
        Err(BatchError::TooMany(limit)) => assert_eq!(limit, MAX),
        Err(error) => assert!(error.to_string().chars().count() < 310, "{error}"),
    }
}

/// Parses `data` as a services file.
pub(crate) fn services(data: &[u8]) {
    for default in Algorithm::KINDS {
        let mut problems = Problems::default();
        let Some(spec) = Spec::parse("f", data, default, &mut problems) else {
            assert!(!problems.is_empty(), "refused without a reason");
            continue;
        };
        assert!(problems.is_empty(), "taken in spite of {problems}");
        let now = Timestamp::UNIX_EPOCH;
        let catalog = Catalog::build(&spec, default, None, now).expect("a good file makes rings");
        let names: Vec<&str> = catalog.services().iter().map(|service| &*service.name).collect();
        let listed: Vec<String> = serde_json::from_slice(catalog.names_json()).expect("JSON");
        assert_eq!(names, listed);
        for service in catalog.services() {
            assert!(catalog.service(&service.name).is_some_and(|found| found.name == service.name));
            let info: serde_json::Value = serde_json::from_slice(&service.nodes_json()).expect("JSON");
            assert_eq!(info["nodes"].as_array().map(Vec::len), Some(service.nodes().count()));
        }
        let again = Catalog::build(&spec, default, Some(&catalog), now).expect("as before");
        let mut pairs = again.services().iter().zip(catalog.services());
        assert!(pairs.all(|(one, other)| std::sync::Arc::ptr_eq(one, other)), "nothing has changed");
    }
}
