//! A proxy that makes a real Consul behave like a newer version than is available, following that version's
//! source.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::http::ask;
use crate::port::free_port;
use crate::recorder::listen;
use crate::thread::OwnThread;

/// Longer than any blocking query in a test.
const LONGEST: Duration = Duration::from_secs(120);

/// An HTTP proxy that emulates the changes from Consul 1.8 to 1.21.5 that affect clients:
///
/// - `agent/health_endpoint.go`, `agent/rpcclient/health/health.go`: blocking queries for service health use
///   the streaming backend, which reports no known leader, unless they sort by distance (`near`);
/// - `agent/kvs_endpoint.go`: a key must match `^[a-zA-Z0-9,_./\-?&=]+$`; `agent/txn_endpoint.go` accepts any
///   key;
/// - `agent/http.go`, `agent/consul/server.go` (`maskResultsFilteredByACLs`): a header marks lists that ACLs
///   have filtered.
#[derive(Debug)]
pub struct NewerConsul {
    addr: SocketAddr,
    _thread: OwnThread,
}

impl NewerConsul {
    /// Starts the proxy in front of the server at `target`.
    pub fn before(target: SocketAddr) -> Self {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let listener = listen(addr).expect("a reserved port can be listened on");
        let thread = OwnThread::start(move || async move {
            let listener = TcpListener::from_std(listener).expect("a non-blocking listener fits the runtime");
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let service = service_fn(move |request| async move {
                        Ok::<_, Infallible>(answer(request, target).await)
                    });
                    // Ignore connection errors.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { addr, _thread: thread }
    }

    /// The listen address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

async fn answer(request: Request<Incoming>, target: SocketAddr) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let uri = head.uri.path_and_query().map_or("/", |uri| uri.as_str());
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    if path.strip_prefix("/v1/kv/").is_some_and(|key| !is_key(key)) {
        let why = r#"invalid key name, keys should respect the "^[a-zA-Z0-9,_./\\-?&=]+$" format"#;
        return plain(500, why);
    }
    let mut forward = ask(head.method.as_str(), uri).within(LONGEST);
    for name in ["x-consul-token", "content-type"] {
        if let Some(value) = head.headers.get(name).and_then(|value| value.to_str().ok()) {
            forward = forward.header(name, value);
        }
    }
    let Ok(body) = body.collect().await else { return plain(400, "the request broke") };
    let Ok(mut answer) = forward.body(body.to_bytes().to_vec()).try_of(target).await else {
        return plain(500, "No cluster leader");
    };
    let is_list = head.method == Method::GET && path.starts_with("/v1/health/service/");
    let has = |name: &str| query.split('&').any(|option| option.split('=').next() == Some(name));
    if is_list && has("index") && !has("near") {
        answer.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("x-consul-knownleader"));
        answer.headers.push(("X-Consul-KnownLeader".into(), "false".into()));
        answer.headers.push(("X-Consul-Query-Backend".into(), "streaming".into()));
    }
    if (is_list && answer.body == b"[]" || path == "/v1/catalog/services" && answer.body == b"{}")
        && head.headers.contains_key("x-consul-token")
        && hides(target, path).await
    {
        answer.headers.push(("X-Consul-Results-Filtered-By-ACLs".into(), "true".into()));
    }
    let mut response = Response::builder().status(answer.status);
    for (name, value) in &answer.headers {
        if name.to_ascii_lowercase().starts_with("x-consul") || name.eq_ignore_ascii_case("date") {
            response = response.header(name, value);
        }
    }
    response.body(Full::from(answer.body)).expect("what a server answered can be answered")
}

/// Whether the server would accept this key. An empty one passes, since it names no key.
fn is_key(path: &str) -> bool {
    path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b",_./-?&=".contains(&byte))
}

/// Whether ACLs hid results: the tests' master token sees more.
async fn hides(target: SocketAddr, path: &str) -> bool {
    let all = ask("GET", path).header("X-Consul-Token", "the-test-s-master").try_of(target).await;
    all.is_ok_and(|all| all.status == 200 && all.body.len() > 2)
}

fn plain(status: u16, text: &'static str) -> Response<Full<Bytes>> {
    Response::builder().status(status).body(Full::from(text)).expect("a status and a text are an answer")
}
