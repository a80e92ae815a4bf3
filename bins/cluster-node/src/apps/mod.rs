//! The ZeroMQ endpoint for local applications: sends them events and accepts their messages.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`frames`] | the wire format; pure |
//! | [`backlog`] | the events buffered for one application; pure |
//! | [`session`] | one application: its events, its messages and their answers; pure |
//! | [`server`] | the task that serves all of them |

pub mod backlog;
pub mod frames;
pub mod server;
pub mod session;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use daemon::log::log_listening;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use zmq_link::{Limits, Link, Router, RouterOptions, Security};

use crate::config::{AppConfig, AppEndpoint};

/// The largest message that any settings allow, plus its header frames.
pub(crate) const LARGEST: usize = (64 << 20) + 4096;
/// Maximum number of events for an application, or messages from one, handled at once.
const PORTION: usize = 512;
/// Maximum number of frames in a message, in either direction.
const FRAMES: usize = frames::MAX_COMBINED + 3;
/// Heartbeat timeout. It is long because dead processes are noticed at once, and a paused one, on either
/// side, resumes later: after a reconnect, the application would resend messages that this node already has.
const SILENCE: Duration = Duration::from_secs(86_400);

/// Metrics of the application endpoint.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Connected applications.
    pub sessions: Gauge,
    /// Events sent to them.
    pub events: Counter,
    /// Events dropped because an application was too slow.
    pub left_out: Counter,
    /// Messages that they sent.
    pub messages: Counter,
    /// Refused messages of applications: invalid, too large, or sent before a hello.
    pub refused: Counter,
}

impl Counters {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("apps", "Connected applications", self.sessions.clone());
        registry.register("app_events", "Events sent to applications", self.events.clone());
        registry.register(
            "app_events_left_out",
            "Events dropped because an application was too slow",
            self.left_out.clone(),
        );
        registry.register("app_messages", "Messages from applications", self.messages.clone());
        registry.register(
            "app_refused",
            "Application requests refused: invalid, too large, or sent before a hello",
            self.refused.clone(),
        );
    }
}

/// Listens for applications.
///
/// # Errors
/// When the address cannot be bound, or another process is listening on it.
pub async fn open(link: &Link, config: &AppConfig) -> anyhow::Result<Router> {
    let endpoint = match &config.endpoint {
        AppEndpoint::Tcp(addr) => format!("tcp://{addr}"),
        AppEndpoint::Ipc(path) => {
            refuse_taken(path)?;
            format!("ipc://{}", path.display())
        }
    };
    let mut options = RouterOptions::new("app", endpoint, Security::PlainText);
    let socket = &mut options.socket;
    socket.max_message = LARGEST;
    socket.max_frames = FRAMES;
    socket.inbound = Limits { messages: 10_000, bytes: LARGEST + 64 * FRAMES };
    socket.outbound = Limits { messages: 10_000, bytes: LARGEST + 64 * FRAMES };
    socket.heartbeat_timeout = SILENCE;
    let router = link.router(options).await.context("cannot listen for applications (--app)")?;
    match &config.endpoint {
        AppEndpoint::Ipc(path) => {
            // Any process that can open it can send in this node's name.
            std::fs::set_permissions(path, Permissions::from_mode(0o660))
                .with_context(|| format!("cannot set the permissions of {}", path.display()))?;
            tracing::info!(role = "app", addr = %router.endpoint(), "listening");
        }
        AppEndpoint::Tcp(_) => {
            let addr = router.endpoint().trim_start_matches("tcp://");
            log_listening("app", addr.parse().context("parsing the bound address of --app")?);
        }
    }
    Ok(router)
}

/// Fails if the path is in use: libzmq would take it over from the process that listens on it.
fn refuse_taken(path: &Path) -> anyhow::Result<()> {
    if UnixStream::connect(path).is_ok() {
        bail!("another process is listening on {}: stop it, or give --app another path", path.display());
    }
    if let Ok(meta) = std::fs::symlink_metadata(path) {
        use std::os::unix::fs::FileTypeExt;
        if !meta.file_type().is_socket() {
            bail!("{} exists and is not a socket: give --app another path", path.display());
        }
    }
    Ok(())
}
