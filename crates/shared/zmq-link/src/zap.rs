//! The ZAP handler (ZeroMQ RFC 27), which authorizes each CURVE handshake on the link.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use crate::auth::Authenticator;
use crate::counters::one;
use crate::key::{KeyId, PublicKey};
use crate::shared::Shared;
use crate::wake::Waker;

const ENDPOINT: &str = "inproc://zeromq.zap.01";
/// Version, request id, domain, address, routing id, mechanism, credentials.
const REQUEST_FRAMES: usize = 7;
/// Maximum number of denials kept until the monitor reports their failed handshakes.
const DENIALS: usize = 256;
/// Length of the Z85 key that starts a user ID.
const KEY_TEXT: usize = 40;

/// The ZAP thread, and the sockets it serves.
#[derive(Debug)]
pub(crate) struct Zap {
    domains: Arc<Domains>,
    stop: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

type Domains = Mutex<HashMap<String, Arc<Domain>>>;

impl Zap {
    /// Starts the handler. It is bound on return, so no handshake can precede it.
    pub(crate) fn start(context: &zmq::Context) -> io::Result<Self> {
        let socket = context.socket(zmq::REP)?;
        socket.set_linger(0)?;
        socket.bind(ENDPOINT)?;
        let stop = Arc::new(Waker::new()?);
        let domains = Arc::new(Domains::default());
        let (known, stopped) = (Arc::clone(&domains), Arc::clone(&stop));
        let thread = threads::spawn("zap", move || serve(&socket, &known, &stopped))?;
        Ok(Self { domains, stop, thread: Some(thread) })
    }

    pub(crate) fn add(&self, name: String, domain: Arc<Domain>) {
        self.domains.lock().unwrap_or_else(PoisonError::into_inner).insert(name, domain);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.domains.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }
}

impl Drop for Zap {
    fn drop(&mut self) {
        self.stop.wake();
        if let Some(thread) = self.thread.take() {
            // The thread cannot panic, and there would be nothing to do if it had.
            let _ = thread.join();
        }
    }
}

fn serve(socket: &zmq::Socket, domains: &Domains, stop: &Waker) {
    loop {
        let mut items = [socket.as_poll_item(zmq::POLLIN), zmq::PollItem::from_fd(stop.fd(), zmq::POLLIN)];
        match zmq::poll(&mut items, -1) {
            Ok(_) | Err(zmq::Error::EINTR) => {}
            Err(error) => {
                return tracing::error!(%error, "the ZAP thread failed: no new client can connect");
            }
        }
        if items[1].is_readable() {
            return;
        }
        while let Ok(request) = socket.recv_multipart(zmq::DONTWAIT) {
            let answer = answer(&request, domains);
            // Send by reference: the binding frees an owned vector with the wrong size. Fails only if the
            // requester is gone.
            let _ = socket.send_multipart(answer.iter().map(|frame| &frame[..]), zmq::DONTWAIT);
        }
    }
}

/// Builds the reply. Denies by default, including for malformed requests.
fn answer(request: &[Vec<u8>], domains: &Domains) -> [Vec<u8>; 6] {
    let request_id = request.get(1).cloned().unwrap_or_default();
    let user_id = decide(request, domains);
    let (status, text): (&[u8], &[u8]) =
        if user_id.is_some() { (b"200", b"") } else { (b"400", b"this key may not connect") };
    let user_id = user_id.unwrap_or_default().into_bytes();
    [b"1.0".to_vec(), request_id, status.to_vec(), text.to_vec(), user_id, Vec::new()]
}

fn decide(request: &[Vec<u8>], domains: &Domains) -> Option<String> {
    if request.len() != REQUEST_FRAMES || request[0] != b"1.0" {
        return None;
    }
    let name = std::str::from_utf8(&request[2]).ok()?;
    let domain = domains.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned()?;
    domain.decide(&request[5], &request[6], &String::from_utf8_lossy(&request[3]))
}

/// A rejected key, and the address it came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) key: Option<KeyId>,
    pub(crate) address: String,
}

/// The ZAP thread's view of a listening CURVE socket.
#[derive(Debug)]
pub(crate) struct Domain {
    pub(crate) allowed: Authenticator,
    pub(crate) shared: Arc<Shared>,
    denials: Mutex<VecDeque<Denial>>,
}

impl Domain {
    pub(crate) fn new(allowed: Authenticator, shared: Arc<Shared>) -> Self {
        Self { allowed, shared, denials: Mutex::default() }
    }

    /// Authorizes a handshake. Returns the user ID that its messages will carry, or `None` to deny it.
    pub(crate) fn decide(&self, mechanism: &[u8], credentials: &[u8], address: &str) -> Option<String> {
        let key = <[u8; 32]>::try_from(credentials).ok().filter(|_| mechanism == b"CURVE");
        let key = key.map(PublicKey::from_bytes);
        if let Some((key, name)) = key.and_then(|key| Some((key, self.allowed.name_of(&key)?))) {
            one(&self.shared.counters().zap_allowed);
            return Some(format!("{key}{name}"));
        }
        one(&self.shared.counters().zap_denied);
        let mut denials = self.denials.lock().unwrap_or_else(PoisonError::into_inner);
        if denials.len() == DENIALS {
            denials.pop_front();
        }
        denials.push_back(Denial { key: key.map(|key| key.id()), address: address.to_owned() });
        None
    }

    /// Takes the oldest denial.
    pub(crate) fn next_denial(&self) -> Option<Denial> {
        self.denials.lock().unwrap_or_else(PoisonError::into_inner).pop_front()
    }
}

/// Splits a user ID from [`Domain::decide`] into its key and name.
pub(crate) fn parse_user_id(user_id: &str) -> Option<(PublicKey, &str)> {
    let (key, name) = user_id.split_at_checked(KEY_TEXT)?;
    Some((key.parse().ok()?, name))
}
