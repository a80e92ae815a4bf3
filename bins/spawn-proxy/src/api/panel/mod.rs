//! The admin panel: a page and its files, embedded in the binary. It uses nothing but the API.

mod files;

use std::sync::LazyLock;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use sha2::{Digest, Sha256};

use crate::api::{gzip, takes_gzip};
use files::{FILES, File, PAGE};

/// The Content Security Policy: the page loads from and calls only this proxy, cannot be framed, and never
/// turns text into markup or script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'self'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

const SAFETY: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// A file, ready to be sent.
struct Ready {
    file: &'static File,
    /// Weak, because the compressed and the plain body share it.
    etag: String,
    zipped: Option<Bytes>,
}

static READY: LazyLock<Vec<Ready>> = LazyLock::new(|| FILES.iter().map(Ready::new).collect());

impl Ready {
    fn new(file: &'static File) -> Self {
        use std::fmt::Write;
        let mut etag = String::from("W/\"");
        for byte in &Sha256::digest(file.body)[..12] {
            // Writing to a String cannot fail.
            let _ = write!(etag, "{byte:02x}");
        }
        etag.push('"');
        Self { file, etag, zipped: gzip(file.body.as_bytes()).ok().map(Bytes::from) }
    }
}

/// The answer to a request for the panel, or `None` for any other path.
pub fn respond(method: &Method, path: &str, request_headers: &HeaderMap) -> Option<Response<Bytes>> {
    let reads = method == Method::GET || method == Method::HEAD;
    let ready = match path {
        "/" => find(PAGE),
        _ => path.strip_prefix("/panel/").filter(|name| *name != PAGE).and_then(find),
    }?;
    if !reads {
        let mut refused = Response::new(Bytes::from_static(b"Method Not Allowed\n"));
        *refused.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        refused.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        return Some(refused);
    }
    answer(method, request_headers, ready)
}

fn find(name: &str) -> Option<&'static Ready> {
    READY.iter().find(|ready| ready.file.name == name)
}

fn answer(method: &Method, request_headers: &HeaderMap, ready: &Ready) -> Option<Response<Bytes>> {
    let page = ready.file.name == PAGE;
    let mut response = Response::new(Bytes::new());
    let headers = response.headers_mut();
    headers.extend(SAFETY.map(|(name, value)| (name, HeaderValue::from_static(value))));
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    // Browsers revalidate the files each time, so that they never mix the files of two releases.
    let keep = if page { "no-store" } else { "no-cache" };
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(keep));
    if !page {
        headers.insert(header::ETAG, HeaderValue::from_str(&ready.etag).ok()?);
        if has_it(request_headers, &ready.etag) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            return Some(response);
        }
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(ready.file.content_type));
    let zipped = ready.zipped.clone().filter(|_| takes_gzip(request_headers));
    if zipped.is_some() {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let body = zipped.unwrap_or_else(|| Bytes::from_static(ready.file.body.as_bytes()));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
    if method == Method::GET {
        *response.body_mut() = body;
    }
    Some(response)
}

/// Whether `If-None-Match` says that the client has this version of the file.
fn has_it(request_headers: &HeaderMap, etag: &str) -> bool {
    let lines = request_headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|one| one.trim() == etag || one.trim() == "*")
}

#[cfg(test)]
mod tests;
