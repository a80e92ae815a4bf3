//! An ordinary service: it knows nothing of the proxy, does not recognize repeats, and puts times into its answers.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use serde_json::json;
use testkit::free_port;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// Rows that `POST /import` stores, each after it has reported the one before.
pub(crate) const ROWS: u64 = 2000;

/// All that a copy stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Data {
    pub(crate) counter: u64,
    /// Body and ETag, by id.
    pub(crate) items: BTreeMap<String, (String, String)>,
    pub(crate) sessions: BTreeSet<String>,
    /// By `Idempotency-Key`, if it [recognizes repeats](Service::recognize_repeats).
    pub(crate) replies: BTreeMap<String, Reply>,
}

/// What happens to one write.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// The connection closes before the write is applied.
    DiesBefore,
    /// The connection closes once it is applied.
    DiesAfter,
    /// The answer begins with 200 and breaks off, and nothing is applied.
    BreaksOff,
    /// This status, and nothing is applied.
    Answers(u16),
    /// It is applied, and answered with 500.
    FailsAfter,
    /// It is applied at once, and answered after this time.
    Lingers(Duration),
}

/// A response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    status: u16,
    /// Whole lines.
    headers: String,
    body: Vec<u8>,
}

impl Reply {
    pub(crate) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: String::new(), body: body.into() }
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push_str(&format!("{name}: {value}\r\n"));
        self
    }
}

type Route = Box<dyn FnMut(&mut Data, &Request) -> Option<Reply> + Send>;

#[derive(Default)]
struct State {
    data: Data,
    faults: VecDeque<Fault>,
    /// How long each write waits before it is applied.
    delay: Duration,
    generates: bool,
    writes: usize,
    /// How often each path was read.
    reads: BTreeMap<String, usize>,
    item_refusal: Option<u16>,
    route: Option<Route>,
    drops_reused_connections: bool,
    recognizes_repeats: bool,
}

/// One copy.
pub(crate) struct Service {
    pub(crate) addr: SocketAddr,
    state: Arc<Mutex<State>>,
    server: Mutex<Option<JoinHandle<()>>>,
}

impl Service {
    pub(crate) fn start(generates: bool) -> Self {
        let state = Arc::new(Mutex::new(State { generates, ..State::default() }));
        let copy = Self { addr: ([127, 0, 0, 1], free_port()).into(), state, server: Mutex::default() };
        copy.resume();
        copy
    }

    /// Listens again.
    pub(crate) fn resume(&self) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(self.addr).unwrap();
        let (listener, state) = (socket.listen(128).unwrap(), self.state.clone());
        *self.server.lock().unwrap() = Some(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(serve(stream, state.clone()));
            }
        }));
    }

    /// Closes the port and all connections. The data stays.
    pub(crate) async fn kill(&self) {
        let server = self.server.lock().unwrap().take().unwrap();
        server.abort();
        server.await.unwrap_err();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn data(&self) -> Data {
        self.state().data.clone()
    }

    pub(crate) fn set_data(&self, data: Data) {
        self.state().data = data;
    }

    /// The next write that has no fault yet gets this one.
    pub(crate) fn fail(&self, fault: Fault) {
        self.state().faults.push_back(fault);
    }

    /// Drops the faults that no write has got yet.
    pub(crate) fn stop_failing(&self) {
        self.state().faults.clear();
    }

    /// Lets a test respond to requests itself. Those for which it returns `None` get the usual response.
    pub(crate) fn route(&self, route: impl FnMut(&mut Data, &Request) -> Option<Reply> + Send + 'static) {
        self.state().route = Some(Box::new(route));
    }

    /// From now on, each idle connection reaches its timeout just as its next request arrives.
    pub(crate) fn drop_reused_connections(&self) {
        self.state().drops_reused_connections = true;
    }

    /// From now on, a repeat only gets the first response again, as broadcast mode requires.
    pub(crate) fn recognize_repeats(&self) {
        self.state().recognizes_repeats = true;
    }

    pub(crate) fn slow_down(&self, delay: Duration) {
        self.state().delay = delay;
    }

    pub(crate) fn read_paths(&self) -> Vec<String> {
        self.state().reads.keys().cloned().collect()
    }

    pub(crate) fn reads_of(&self, path: &str) -> usize {
        self.state().reads.get(path).copied().unwrap_or(0)
    }

    /// Reads of items get this status from now on.
    pub(crate) fn refuse_items(&self, status: u16) {
        self.state().item_refusal = Some(status);
    }

    /// How many writes have arrived.
    pub(crate) fn writes(&self) -> usize {
        self.state().writes
    }
}

pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) path: String,
    /// By their names in lower case.
    pub(crate) headers: HashMap<String, String>,
    pub(crate) body: String,
}

async fn read(stream: &mut BufReader<TcpStream>) -> Option<Request> {
    let mut lines = (&mut *stream).lines();
    let first = lines.next_line().await.ok()??;
    let (mut words, mut headers) = (first.split(' ').map(str::to_owned), HashMap::new());
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.ok()?;
    Some(Request {
        method: words.next()?,
        path: words.next()?,
        headers,
        body: String::from_utf8_lossy(&body).into(),
    })
}

async fn serve(stream: TcpStream, state: Arc<Mutex<State>>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut stream = BufReader::new(stream);
    let mut is_reused = false;
    loop {
        let request = read(&mut stream).await?;
        if is_reused && state.lock().unwrap().drops_reused_connections {
            return None;
        }
        is_reused = true;

        let (mut fault, mut delay) = (None, Duration::ZERO);
        if request.method != "GET" {
            let mut state = state.lock().unwrap();
            (fault, delay, state.writes) = (state.faults.pop_front(), state.delay, state.writes + 1);
        } else {
            *state.lock().unwrap().reads.entry(request.path.clone()).or_default() += 1;
        }
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let Reply { mut status, headers, body } = match (fault, &*request.path) {
            (Some(Fault::DiesBefore), _) => return None,
            (Some(Fault::BreaksOff), _) => {
                return stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{").await.ok();
            }
            (Some(Fault::Answers(status)), _) => Reply::new(status, ""),
            (_, "/events") => {
                return events(stream.into_inner(), request.headers.contains_key("upgrade")).await;
            }
            (_, "/import") => return import(stream.into_inner(), &state).await,
            (_, "/download") => {
                return download(stream.into_inner(), request.headers["x-mebibytes"].parse().unwrap()).await;
            }
            _ => state.lock().unwrap().reply(&request),
        };
        match fault {
            Some(Fault::DiesAfter) => return None,
            Some(Fault::FailsAfter) => status = 500,
            Some(Fault::Lingers(time)) => sleep(time).await,
            _ => {}
        }
        let head = format!(
            "HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nX-Request-Id: {}\r\n{headers}",
            token()
        );
        let head = format!("{head}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.into_bytes(), body].concat()).await.ok()?;
    }
}

/// Stops working as soon as nobody reads its reports.
async fn import(mut stream: TcpStream, state: &Mutex<State>) -> Option<()> {
    stream
        .write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n")
        .await
        .ok()?;
    for row in 0..ROWS {
        stream.write_all(format!("2000\r\n{:8192}\r\n", row).as_bytes()).await.ok()?;
        state.lock().unwrap().data.counter += 1;
    }
    stream.write_all(b"0\r\n\r\n").await.ok()
}

async fn events(mut stream: TcpStream, upgrades: bool) -> Option<()> {
    let head = if upgrades {
        "101 -\r\nConnection: upgrade\r\nUpgrade: websocket"
    } else {
        "200 OK\r\nContent-Type: text/event-stream"
    };
    stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await.ok()?;
    loop {
        stream.write_all(b":\n\n").await.ok()?;
        sleep(Duration::from_millis(100)).await;
    }
}

async fn download(mut stream: TcpStream, mebibytes: usize) -> Option<()> {
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        mebibytes << 20
    );
    stream.write_all(head.as_bytes()).await.ok()?;
    let part = vec![b'a'; 1 << 20];
    for _ in 0..mebibytes {
        stream.write_all(&part).await.ok()?;
    }
    Some(())
}

/// A value that no other copy generates.
pub(crate) fn token() -> String {
    format!("t{:032x}", rand::random::<u128>())
}

impl State {
    fn reply(&mut self, request: &Request) -> Reply {
        let key = request.headers.get("idempotency-key").filter(|_| self.recognizes_repeats);
        if let Some(first) = key.and_then(|key| self.data.replies.get(key)) {
            return first.clone();
        }

        let routed = self.route.as_mut().and_then(|route| route(&mut self.data, request));
        let reply = routed.unwrap_or_else(|| {
            let (status, headers, body) = self.answer(request);
            Reply { status, headers, body: body.into() }
        });

        self.data.replies.extend(key.map(|key| (key.clone(), reply.clone())));
        reply
    }

    /// Status, header lines and body.
    fn answer(&mut self, request: &Request) -> (u16, String, String) {
        let Self { data, generates, item_refusal, .. } = self;
        let noted = |mut answer: serde_json::Value| {
            answer["created"] = jiff::Timestamp::try_from(SystemTime::now()).unwrap().to_string().into();
            (answer["took"], answer["request_id"]) =
                (format!("{} ms", rand::random::<u8>()).into(), token().into());
            answer.to_string()
        };
        let etag = |body: &str| format!("\"{}\"", if *generates { token() } else { body.len().to_string() });
        let ok = |body: String| (200, String::new(), body);
        let id = request.path.strip_prefix("/items/").map(str::to_owned);
        match (&*request.method, &*request.path, id) {
            ("GET", "/", _) => ok(String::new()),
            ("GET", "/counter", _) => ok(json!({"value": data.counter}).to_string()),
            ("GET", "/state", _) => ok(json!([data.counter, data.items.len()]).to_string()),
            ("GET", "/items", _) => ok(json!(data.items.keys().collect::<Vec<_>>()).to_string()),
            ("POST", "/counter" | "/silent", _) => {
                data.counter += 1;
                ok(if request.path == "/silent" {
                    "ok".into()
                } else {
                    noted(json!({"value": data.counter}))
                })
            }
            ("POST", "/items", _) => {
                let id = if *generates { token() } else { (data.items.len() + 1).to_string() };
                data.items.insert(id.clone(), (request.body.clone(), etag(&request.body)));
                (
                    201,
                    format!("Location: /items/{id}\r\nETag: {}\r\n", data.items[&id].1),
                    noted(json!({"id": id})),
                )
            }
            ("POST", "/receipts", _) => ok(json!({"receipt": token()}).to_string()),
            ("POST", "/login", _) => {
                let session = format!("sid={}", token());
                data.sessions.insert(session.clone());
                (200, format!("Set-Cookie: {session}; HttpOnly\r\n"), String::new())
            }
            (_, "/me", _)
                if request.headers.get("cookie").is_some_and(|cookie| data.sessions.contains(cookie)) =>
            {
                ok(String::new())
            }
            ("GET", _, Some(_)) if item_refusal.is_some() => {
                (item_refusal.unwrap(), String::new(), String::new())
            }
            ("PUT", _, Some(id))
                if data.items.contains_key(&id) || !request.headers.contains_key("x-must-exist") =>
            {
                if request
                    .headers
                    .get("if-match")
                    .is_some_and(|want| data.items.get(&id).is_none_or(|(_, own)| own != want))
                {
                    return (412, String::new(), String::new());
                }
                data.items.insert(id.clone(), (request.body.clone(), etag(&request.body)));
                (200, format!("ETag: {}\r\n", data.items[&id].1), String::new())
            }
            ("GET", _, Some(id)) if data.items.contains_key(&id) => {
                (200, format!("ETag: {}\r\n", data.items[&id].1), data.items[&id].0.clone())
            }
            ("DELETE", _, Some(id)) if data.items.remove(&id).is_some() => ok(String::new()),
            _ => (404, String::new(), String::new()),
        }
    }
}
