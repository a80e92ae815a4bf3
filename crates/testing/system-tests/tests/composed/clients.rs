//! Clients that read through the proxy and record the results.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use testkit::http::{Response, ask};
use testkit::{Raw, Rng};
use tokio::task::JoinSet;

/// The number of keys that are written once, before any fault.
pub(crate) const STANDING: u64 = 100;

/// The value of one of the `STANDING` keys.
pub(crate) fn value_of(key: u64) -> String {
    format!("standing value {key}")
}

/// Periods in which the scenario itself took a server down, so that failed requests are expected.
#[derive(Debug, Default)]
pub(crate) struct Outages(Mutex<Vec<(Instant, Option<Instant>)>>);

impl Outages {
    pub(crate) fn begin(&self) {
        self.0.lock().unwrap().push((Instant::now(), None));
    }

    /// Called once the server answers again.
    pub(crate) fn end(&self) {
        if let Some(last) = self.0.lock().unwrap().last_mut() {
            last.1 = Some(Instant::now());
        }
    }

    /// Whether an attempt from `began` until now overlaps an outage.
    pub(crate) fn met(&self, began: Instant) -> bool {
        self.0.lock().unwrap().iter().any(|(_, end)| end.is_none_or(|end| began <= end))
    }
}

/// The results of all readers.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) reads: usize,
    /// Reads that succeeded on the retry, after a 503, a 504 or a connection error.
    pub(crate) second: usize,
    /// Reads that failed during the proxy's own restart and succeeded once it was back.
    pub(crate) waited: usize,
    pub(crate) wrong: Vec<String>,
}

impl Seen {
    fn count(&mut self, saw: Saw) {
        self.reads += 1;
        match saw {
            Saw::Right => {}
            Saw::Second => self.second += 1,
            Saw::Waited => self.waited += 1,
            Saw::Wrong(what) => self.wrong.push(what),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Readers {
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<Seen>>,
    tasks: JoinSet<()>,
}

impl Readers {
    /// Starts `readers` clients with keep-alive connections. Each pauses after every read.
    pub(crate) fn start(proxy: SocketAddr, readers: usize, rng: &mut Rng, outages: &Arc<Outages>) -> Self {
        let mut all = Self { stop: Arc::default(), seen: Arc::default(), tasks: JoinSet::new() };
        for _ in 0..readers {
            let (stop, seen, outages) = (Arc::clone(&all.stop), Arc::clone(&all.seen), Arc::clone(outages));
            let mut rng = rng.fork();
            all.tasks.spawn(async move {
                let mut reader = Reader { proxy, connection: None, outages };
                while !stop.load(Ordering::Relaxed) {
                    let key = rng.within(0..STANDING);
                    let saw = reader.read(key).await;
                    seen.lock().unwrap().count(saw);
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
        }
        all
    }

    pub(crate) async fn stop(mut self) -> Seen {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a reader does not panic");
        }
        std::mem::take(&mut *self.seen.lock().unwrap())
    }
}

enum Saw {
    Right,
    Second,
    Waited,
    Wrong(String),
}

struct Reader {
    proxy: SocketAddr,
    connection: Option<Raw>,
    outages: Arc<Outages>,
}

impl Reader {
    /// One read with one retry. Failures while the proxy itself is down do not use up the retry.
    async fn read(&mut self, key: u64) -> Saw {
        let (mut waited, mut second) = (false, None);
        loop {
            let began = Instant::now();
            let problem = match self.once(key).await {
                Ok(answer) if answer.status == 200 && answer.body == value_of(key).as_bytes() => {
                    return if second.is_some() {
                        Saw::Second
                    } else if waited {
                        Saw::Waited
                    } else {
                        Saw::Right
                    };
                }
                Ok(answer) if matches!(answer.status, 503 | 504) => {
                    format!("{} {}", answer.status, answer.text())
                }
                Ok(answer) => return Saw::Wrong(format!("key {key}: {} {}", answer.status, answer.text())),
                Err(error) if self.outages.met(began) => {
                    (waited, second) = (true, None);
                    let _ = error;
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
                Err(error) => error.to_string(),
            };
            if let Some(first) = second {
                return Saw::Wrong(format!("key {key}: failed twice: {first}; then {problem}"));
            }
            second = Some(problem);
        }
    }

    async fn once(&mut self, key: u64) -> std::io::Result<Response> {
        let answer = self.exchange(key).await;
        match &answer {
            Ok(answer) if answer.header("connection").is_none_or(|value| value != "close") => {}
            _ => self.connection = None,
        }
        answer
    }

    async fn exchange(&mut self, key: u64) -> std::io::Result<Response> {
        if self.connection.is_none() {
            self.connection = Some(Raw::try_connect(self.proxy).await?);
        }
        let connection = self.connection.as_mut().expect("connected just now");
        connection.send(format!("GET /kv/standing-{key} HTTP/1.1\r\nHost: {}\r\n\r\n", self.proxy)).await;
        connection.answer().await
    }
}

/// Writes the `STANDING` keys.
pub(crate) async fn write_standing(proxy: SocketAddr) {
    for key in 0..STANDING {
        let answer = ask("PUT", &format!("/kv/standing-{key}")).body(value_of(key)).of(proxy).await;
        assert_eq!(answer.status, 201, "{}", answer.text());
    }
}
