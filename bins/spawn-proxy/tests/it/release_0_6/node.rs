//! A node of the samples, which continues with the data that it had.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::json;
use testkit::free_port;
use tokio::net::TcpListener;

/// What a node stores, and what it has been asked since it started.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct State {
    /// The body of each item, by the node's own id.
    pub(super) items: BTreeMap<String, String>,
    sessions: Vec<String>,
    /// The bodies of the writes that it has applied, in their order.
    #[serde(skip)]
    pub(super) applied: Vec<String>,
    /// The ids of the items that were read.
    #[serde(skip)]
    pub(super) read_ids: Vec<String>,
}

pub(super) struct Node {
    pub(super) addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Node {
    /// A node that does not listen yet.
    pub(super) fn new(state: State) -> Self {
        Self { addr: ([127, 0, 0, 1], free_port()).into(), state: Arc::new(Mutex::new(state)) }
    }

    pub(super) async fn start(&self, generates_ids: bool) {
        let listener = TcpListener::bind(self.addr).await.unwrap();
        let state = self.state.clone();

        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = state.clone();
                let service = service_fn(move |request| serve(state.clone(), request, generates_ids));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
    }

    pub(super) fn state(&self) -> State {
        self.state.lock().unwrap().clone()
    }
}

async fn serve(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
    generates_ids: bool,
) -> Result<Response<String>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let request = Request::from_parts(head, String::from_utf8(body.to_vec()).unwrap());

    Ok(state.lock().unwrap().respond(&request, generates_ids))
}

impl State {
    /// The log has fingerprints of the responses of `write_samples.py`, so these must be the same.
    fn respond(&mut self, request: &Request<String>, generates_ids: bool) -> Response<String> {
        let path = request.uri().path();
        let id = path.trim_start_matches("/items/").to_owned();
        let cookie = request.headers().get("cookie");
        let is_logged_in = cookie.is_none_or(|cookie| self.sessions.iter().any(|known| known == cookie));
        let response = Response::builder().header("Content-Type", "application/json");

        let response = match (request.method().as_str(), path) {
            _ if !is_logged_in => response.status(401).body(String::new()),
            ("GET", "/") => response.body(String::new()),
            ("POST", "/items") => {
                let id = self.new_id(generates_ids);
                self.store(id.clone(), request.body());
                let created = response.status(201).header("Location", format!("/items/{id}"));
                created.body(json!({ "id": id }).to_string())
            }
            _ if !self.items.contains_key(&id) => response.status(404).body(String::new()),
            ("PUT", _) => {
                self.store(id, request.body());
                response.body(String::new())
            }
            _ => {
                self.read_ids.push(id.clone());
                response.body(json!(self.items[&id]).to_string())
            }
        };
        response.unwrap()
    }

    fn new_id(&self, generates_ids: bool) -> String {
        if generates_ids {
            return format!("i{:016x}", rand::random::<u64>());
        }
        (self.items.len() + 1).to_string()
    }

    fn store(&mut self, id: String, body: &str) {
        self.items.insert(id, body.to_owned());
        self.applied.push(body.to_owned());
    }
}
