//! Socket options. Every limit has a default; encryption must be chosen explicitly.

use std::time::Duration;

use crate::auth::Authenticator;
use crate::error::LinkError;
use crate::key::{KeyPair, PublicKey};

/// The limits of a queue: it is full when either is reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// Number of messages.
    pub messages: usize,
    /// Bytes, with 64 added for each frame.
    pub bytes: usize,
}

/// What a listening socket requires of its clients.
#[derive(Debug, Clone)]
pub enum Security {
    /// Encrypted; only clients whose keys the authenticator knows can connect.
    Curve {
        /// Our key pair.
        key: KeyPair,
        /// The keys that may connect.
        allowed: Authenticator,
    },
    /// Neither encrypted nor authenticated: for loopback, and for peers without CURVE.
    PlainText,
}

/// What a connecting socket requires of the server.
#[derive(Debug, Clone)]
pub enum ServerSecurity {
    /// Encrypted; the server must have the given key.
    Curve {
        /// Our key pair.
        key: KeyPair,
        /// The server's public key.
        server: PublicKey,
    },
    /// Neither encrypted nor authenticated.
    PlainText,
}

/// Options common to ROUTER and DEALER sockets.
#[derive(Debug, Clone)]
pub struct SocketOptions {
    /// The name in logs, events and metrics.
    pub name: String,
    /// Limits of the inbound queue. When it is full, reading pauses, which slows the senders. A sender that
    /// then receives nothing for its `heartbeat_timeout` disconnects.
    pub inbound: Limits,
    /// Limits of each peer's outbound queue. When it is full, senders wait.
    pub outbound: Limits,
    /// Maximum message size, in bytes. A peer that sends a single larger frame is disconnected.
    pub max_message: usize,
    /// Maximum number of frames per message, excluding the routing ID.
    pub max_frames: usize,
    /// Messages that libzmq itself buffers per peer and direction, in addition to the queues. For a peer of a
    /// ROUTER, it also gets no more than 16 MiB of large messages.
    pub high_water_mark: i32,
    /// Heartbeat interval on an idle connection. The resolution is 0.1 s at best.
    pub heartbeat: Duration,
    /// A connection that stays silent for this long is closed.
    pub heartbeat_timeout: Duration,
    /// Handshake timeout.
    pub handshake: Duration,
}

impl SocketOptions {
    fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            inbound: Limits { messages: 10_000, bytes: 16 << 20 },
            outbound: Limits { messages: 10_000, bytes: 16 << 20 },
            max_message: 4 << 20,
            max_frames: 16,
            high_water_mark: 1000,
            heartbeat: Duration::from_millis(500),
            heartbeat_timeout: Duration::from_millis(2500),
            handshake: Duration::from_secs(5),
        }
    }

    pub(crate) fn check(&self) -> Result<(), LinkError> {
        let largest = self.max_message.saturating_add(64 * self.max_frames);
        let problem = if self.inbound.messages == 0 || self.outbound.messages == 0 || self.max_frames == 0 {
            "max_frames and each queue's message limit must be at least 1"
        } else if self.outbound.bytes < largest || self.inbound.bytes < largest {
            "the queues must hold at least one message of max_message bytes and max_frames frames"
        } else if self.high_water_mark < 1 {
            "the high-water mark must be at least 1: 0 would mean unbounded"
        } else if self.heartbeat.is_zero() || self.heartbeat_timeout <= self.heartbeat {
            "heartbeat must be above zero, and heartbeat_timeout must be longer than heartbeat"
        } else {
            return Ok(());
        };
        Err(LinkError::Options { socket: self.name.clone(), problem })
    }
}

/// Options for a ROUTER, which listens and addresses each peer by its routing ID.
///
/// Mandatory routing is on, so unroutable messages are reported. Without CURVE, a new connection takes over a
/// routing ID that is in use: the ID proves nothing, and a restarted client must not be locked out. With
/// CURVE the first connection keeps it, so that no peer receives another's messages.
#[derive(Debug, Clone)]
pub struct RouterOptions {
    /// `tcp://IP:PORT`, `tcp://[IPv6]:PORT` or `ipc://PATH`. Port `*` or 0 picks a free port.
    pub endpoint: String,
    /// Encryption and client authentication.
    pub security: Security,
    /// Limits and timeouts.
    pub socket: SocketOptions,
}

impl RouterOptions {
    /// Uses the defaults: 10,000 messages or 16 MiB per queue, 4 MiB per message, a heartbeat every 0.5 s.
    pub fn new(name: impl Into<String>, endpoint: impl Into<String>, security: Security) -> Self {
        Self { endpoint: endpoint.into(), security, socket: SocketOptions::new(name) }
    }
}

/// Options for a DEALER, which connects to one address and reconnects automatically.
///
/// Messages are handed to libzmq only while a connection is up (`IMMEDIATE`). Otherwise they wait in our
/// queue, where they are counted. Messages lost with one connection never arrive late on the next.
#[derive(Debug, Clone)]
pub struct DealerOptions {
    /// `tcp://HOST:PORT`, `tcp://[IPv6]:PORT`, `ipc://PATH`.
    pub endpoint: String,
    /// Encryption and server authentication.
    pub security: ServerSecurity,
    /// Initial reconnect delay; doubles with each attempt.
    pub reconnect: Duration,
    /// Maximum reconnect delay.
    pub reconnect_max: Duration,
    /// Whether a failed handshake is logged as a warning. Off for a caller that finds out more and reports it.
    pub warn_of_handshakes: bool,
    /// Limits and timeouts.
    pub socket: SocketOptions,
}

impl DealerOptions {
    /// Uses the defaults of [`RouterOptions::new`], and a reconnect delay from 50 ms to 2 s.
    pub fn new(name: impl Into<String>, endpoint: impl Into<String>, security: ServerSecurity) -> Self {
        Self {
            endpoint: endpoint.into(),
            security,
            reconnect: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(2),
            warn_of_handshakes: true,
            socket: SocketOptions::new(name),
        }
    }
}
