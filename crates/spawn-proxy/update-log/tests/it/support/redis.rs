//! Logs in Redis, and a link that breaks at a chosen command.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use common::queue::Sequence;
use testkit::{RedisServer, TempDir};
use update_log::{LogOptions, Observation, RedisConnection, RedisOptions, StoreError, Term, UpdateLog};

use super::LIMIT;

/// Options that tolerate a busy machine.
pub(crate) fn options(url: &str, dir: &TempDir) -> RedisOptions {
    RedisOptions { timeout: LIMIT, takeover: LIMIT, ..RedisOptions::new(url, dir.join("store")).unwrap() }
}

pub(crate) async fn connect(options: &RedisOptions) -> Result<RedisConnection, StoreError> {
    RedisConnection::open(Arc::new(options.clone()), drop).await
}

pub(crate) async fn look(options: &RedisOptions) -> Result<Observation, StoreError> {
    connect(options).await?.look(None).await
}

/// Begins a term without waiting for the lease of the last one.
pub(crate) async fn lead(options: &RedisOptions) -> Term {
    loop {
        let observation = look(options).await.unwrap();
        if let Some(term) = Term::begin(Arc::new(options.clone()), &observation).await.unwrap() {
            return term;
        }
    }
}

pub(crate) fn open_log(term: &Term) -> Arc<UpdateLog> {
    term.open_log(LogOptions::new(""), Sequence::FIRST).unwrap().0
}

pub(crate) async fn connection(server: &RedisServer) -> redis::aio::MultiplexedConnection {
    let patient = redis::AsyncConnectionConfig::new().set_response_timeout(Some(LIMIT));
    let client = redis::Client::open(server.url()).unwrap();
    client
        .get_multiplexed_async_connection_with_config(&patient.set_connection_timeout(Some(LIMIT)))
        .await
        .unwrap()
}

pub(crate) async fn ask<T: redis::FromRedisValue>(server: &RedisServer, words: &[&str]) -> T {
    redis::cmd(words[0]).arg(&words[1..]).query_async(&mut connection(server).await).await.unwrap()
}

/// The words of the next command in Redis's protocol; `None` at the end.
pub(crate) fn read_command(input: &mut impl BufRead) -> Option<Vec<Vec<u8>>> {
    fn length(input: &mut impl BufRead) -> Option<usize> {
        let mut line = String::new();
        input.read_line(&mut line).ok()?;
        line.get(1..)?.trim_end().parse().ok()
    }
    let mut words = Vec::new();
    for _ in 0..length(input)? {
        let mut word = vec![0; length(input)? + 2];
        input.read_exact(&mut word).ok()?;
        word.truncate(word.len() - 2);
        words.push(word);
    }
    Some(words)
}

type Trigger = Box<dyn FnMut(&[Vec<u8>]) -> bool + Send>;

/// Forwards connections to Redis. It can lose the answer to one command, and with it that connection.
pub(crate) struct Relay {
    addr: SocketAddr,
    trigger: Arc<Mutex<Option<Trigger>>>,
}

impl Relay {
    pub(crate) fn to(server: &RedisServer) -> Self {
        let (listener, target) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.addr());
        let relay = Self { addr: listener.local_addr().unwrap(), trigger: Arc::default() };
        let trigger = Arc::downgrade(&relay.trigger);
        std::thread::spawn(move || {
            while let (Ok((client, _)), Some(trigger)) = (listener.accept(), trigger.upgrade()) {
                std::thread::spawn(move || forward(&client, &TcpStream::connect(target).ok()?, &trigger));
            }
        });
        relay
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }

    /// Cuts a connection once Redis has executed the first command for which `trigger` holds.
    pub(crate) fn cut_after(&self, trigger: impl FnMut(&[Vec<u8>]) -> bool + Send + 'static) {
        *self.trigger.lock().unwrap() = Some(Box::new(trigger));
    }

    pub(crate) fn has_cut(&self) -> bool {
        self.trigger.lock().unwrap().is_none()
    }
}

fn forward(client: &TcpStream, mut server: &TcpStream, trigger: &Mutex<Option<Trigger>>) -> Option<()> {
    [client, server].into_iter().try_for_each(|stream| stream.set_nodelay(true)).ok()?;
    let answers_to = Mutex::new(Some(client));
    let mut from = server;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut bytes = [0; 16 * 1024];
            while let Ok(len @ 1..) = from.read(&mut bytes) {
                answers_to.lock().unwrap().take_if(|client| client.write_all(&bytes[..len]).is_err());
            }
            // Redis closes its side only after the last command.
            let _ = client.shutdown(Shutdown::Both);
        });
        let mut input = BufReader::new(client);
        while let Some(words) = read_command(&mut input) {
            let is_last = trigger.lock().unwrap().take_if(|trigger| trigger(&words)).is_some();
            answers_to.lock().unwrap().take_if(|_| is_last);
            if server.write_all(&redis::Cmd::new().arg(words).get_packed_command()).is_err() || is_last {
                break;
            }
        }
        server.shutdown(Shutdown::Write).ok()
    })
}
