//! The HTTP server and its routes.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::journal::Journal;
use crate::store::{Store, from_shown};

/// Timeout for an idle connection, and for receiving a request head.
const IDLE: Duration = Duration::from_secs(75);

const MAX_DUMP: usize = 256 << 20;

type Response = http::Response<Full<Bytes>>;

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct Service {
    name: String,
    max_body: usize,
    requests: AtomicU64,
    values: Mutex<Values>,
}

/// The store and its optional journal.
#[derive(Debug)]
struct Values {
    store: Store,
    journal: Option<Journal>,
}

impl Values {
    /// Sets a value; true when the key is new.
    fn put(&mut self, key: String, value: Bytes) -> std::io::Result<bool> {
        if let Some(journal) = &mut self.journal {
            journal.put(&key, &value, &self.store)?;
        }
        Ok(self.store.put(key, value))
    }

    /// Removes a key; false if it did not exist.
    fn delete(&mut self, key: &str) -> std::io::Result<bool> {
        match &mut self.journal {
            Some(journal) if self.store.has(key) => journal.delete(key, &self.store)?,
            _ => {}
        }
        Ok(self.store.delete(key))
    }
}

/// Binds `address` and logs the bound address.
#[expect(clippy::print_stderr, reason = "the one line that this program logs")]
pub(crate) async fn listen(address: &str) -> anyhow::Result<TcpListener> {
    let full = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() };
    let listener = TcpListener::bind(&full).await.with_context(|| format!("cannot listen on {full}"))?;
    let addr = listener.local_addr()?;
    eprintln!("{}", json!({"level": "INFO", "message": "listening", "role": "http", "addr": addr}));
    Ok(listener)
}

/// Accepts and serves connections forever.
pub(crate) async fn serve(listener: TcpListener, service: Arc<Service>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // Out of file descriptors: wait for a connection to close.
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let _ = stream.set_nodelay(true);
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            let answer = service_fn(move |request| {
                let service = Arc::clone(&service);
                async move { Ok::<_, Infallible>(service.answer(request).await) }
            });
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(IDLE);
            // Ignore clients that disconnect mid-request.
            let _ = server.serve_connection(TokioIo::new(stream), answer).await;
        });
    }
}

impl Service {
    /// Creates the service. With a `journal`, it persists every write.
    pub(crate) fn new(name: String, max_body: usize, store: Store, journal: Option<Journal>) -> Arc<Self> {
        let values = Mutex::new(Values { store, journal });
        Arc::new(Self { name, max_body, requests: AtomicU64::new(0), values })
    }

    fn values(&self) -> MutexGuard<'_, Values> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(&self, request: Request<Incoming>) -> Response {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let read = matches!(*request.method(), Method::GET | Method::HEAD);
        let path = request.uri().path();
        match path {
            "/dump" if request.method() == Method::PUT => self.restore(request.into_body()).await,
            "/dump" if !read => not_allowed("GET, HEAD, PUT"),
            "/" | "/info" if !read => not_allowed("GET, HEAD"),
            "/" => text(StatusCode::OK, "a key-value store: PUT, GET and DELETE /kv/KEY; GET /info, /dump"),
            "/info" => self.info(),
            "/dump" => as_json(&self.values().store.dump()),
            _ => match path.strip_prefix("/kv/").filter(|key| !key.is_empty()) {
                Some(key) => match percent_decode_str(key).decode_utf8() {
                    Ok(key) => {
                        let key = key.into_owned();
                        self.value(key, request).await
                    }
                    Err(_) => text(StatusCode::BAD_REQUEST, "the key must be valid UTF-8"),
                },
                None => text(StatusCode::NOT_FOUND, "no such route"),
            },
        }
    }

    fn info(&self) -> Response {
        as_json(&json!({
            "name": self.name,
            "keys": self.values().store.len(),
            "requests": self.requests.load(Ordering::Relaxed),
            "pid": std::process::id(),
        }))
    }

    async fn value(&self, key: String, request: Request<Incoming>) -> Response {
        match *request.method() {
            Method::GET | Method::HEAD => match self.values().store.get(&key) {
                Some(value) => Response::new(Full::new(value)),
                None => text(StatusCode::NOT_FOUND, "no such key"),
            },
            Method::PUT => self.put(key, request.into_body()).await,
            Method::DELETE => match self.values().delete(&key) {
                Ok(true) => text(StatusCode::OK, "deleted"),
                Ok(false) => text(StatusCode::NOT_FOUND, "no such key"),
                Err(error) => not_stored(&error),
            },
            _ => not_allowed("GET, HEAD, PUT, DELETE"),
        }
    }

    /// Replaces all values with those of a dump.
    async fn restore(&self, body: Incoming) -> Response {
        let body = Limited::new(body, MAX_DUMP).collect().await.ok();
        let dump = body
            .and_then(|body| serde_json::from_slice::<serde_json::Map<String, Value>>(&body.to_bytes()).ok());
        let entries = dump.and_then(|dump| {
            dump.into_iter().map(|(key, shown)| Some((key, from_shown(&shown)?))).collect::<Option<Vec<_>>>()
        });
        let Some(entries) = entries else {
            return text(
                StatusCode::BAD_REQUEST,
                format!("send the answer to GET /dump, of at most {MAX_DUMP} bytes"),
            );
        };
        let mut values = self.values();
        let old: Vec<String> = values.store.iter().map(|(key, _)| key.to_owned()).collect();
        let emptied = old.iter().try_for_each(|key| values.delete(key).map(drop));
        match emptied
            .and_then(|()| entries.into_iter().try_for_each(|(key, value)| values.put(key, value).map(drop)))
        {
            Ok(()) => text(StatusCode::OK, "restored"),
            Err(error) => text(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("cannot write the journal, so the dump is restored in part: {error}"),
            ),
        }
    }

    async fn put(&self, key: String, body: Incoming) -> Response {
        let too_long = || {
            text(StatusCode::PAYLOAD_TOO_LARGE, format!("the value must be at most {} bytes", self.max_body))
        };
        if body.size_hint().lower() > self.max_body as u64 {
            return too_long();
        }
        match Limited::new(body, self.max_body).collect().await {
            Ok(body) => match self.values().put(key, body.to_bytes()) {
                Ok(true) => text(StatusCode::CREATED, "created"),
                Ok(false) => text(StatusCode::OK, "replaced"),
                Err(error) => not_stored(&error),
            },
            Err(error) if error.is::<LengthLimitError>() => too_long(),
            Err(_) => text(StatusCode::BAD_REQUEST, "the request body is incomplete"),
        }
    }
}

fn text(status: StatusCode, line: impl Into<String>) -> Response {
    let mut response = Response::new(Full::from(line.into() + "\n"));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

fn not_stored(error: &std::io::Error) -> Response {
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("cannot write the journal, so nothing was changed: {error}"),
    )
}

fn as_json(value: &Value) -> Response {
    let mut response = Response::new(Full::from(format!("{value}\n")));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn not_allowed(methods: &'static str) -> Response {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, format!("allowed methods: {methods}"));
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}
