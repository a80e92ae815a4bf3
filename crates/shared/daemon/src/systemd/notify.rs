//! The notification socket of systemd (`sd_notify`).
use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Notifies the service manager of the state of the daemon. Does nothing without a socket. Cheap to clone.
#[derive(Debug, Default, Clone)]
pub struct Notifier {
    socket: Option<Arc<UnixDatagram>>,
    watchdog: Option<Duration>,
}

impl Notifier {
    /// Configures itself from `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID`.
    pub fn from_environment() -> Self {
        let ours = std::env::var("WATCHDOG_PID").map_or(true, |pid| pid == std::process::id().to_string());
        let watchdog = std::env::var("WATCHDOG_USEC").ok().filter(|_| ours);
        match std::env::var_os("NOTIFY_SOCKET") {
            Some(name) => Self::connect(&name, watchdog.as_deref()),
            None => Self::default(),
        }
    }

    /// Uses this socket: a path, or a name in the abstract namespace that starts with `@`.
    pub fn connect(name: &OsStr, watchdog_usec: Option<&str>) -> Self {
        let socket = open(name)
            .inspect_err(|error| tracing::warn!("cannot connect to systemd's notification socket: {error}"));
        let micros = watchdog_usec.and_then(|text| text.parse().ok()).filter(|micros| *micros > 0);
        Self { socket: socket.ok().map(Arc::new), watchdog: micros.map(Duration::from_micros) }
    }

    /// Whether a service manager listens.
    pub const fn is_active(&self) -> bool {
        self.socket.is_some()
    }

    /// Reports that startup or a reload is complete.
    pub fn ready(&self) {
        self.send("READY=1");
    }

    /// Reports that a reload has begun. systemd needs the state and the timestamp in one datagram.
    pub fn reloading(&self) {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let micros = i128::from(now.tv_sec) * 1_000_000 + i128::from(now.tv_nsec) / 1_000;
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// Reports that the shutdown has begun, and may take this long, whatever the unit's `TimeoutStopSec` says.
    pub fn stopping(&self, longest: Duration) {
        self.send(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", longest.as_micros()));
    }

    /// Pings the watchdog.
    pub fn watchdog(&self) {
        self.send("WATCHDOG=1");
    }

    /// The interval for calling [`Notifier::watchdog`]: half of systemd's timeout. `None` without a watchdog.
    pub fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog.filter(|_| self.is_active()).map(|allowed| allowed / 2)
    }

    /// Runs blocking work on this thread while another thread calls [`Notifier::watchdog`]. The pings stop
    /// after `limit`, so that systemd notices work that hangs.
    pub fn alive_during<T>(&self, limit: Duration, work: impl FnOnce() -> T) -> T {
        let Some(interval) = self.watchdog_interval() else { return work() };
        // Ping even for short work, because more may follow immediately.
        self.watchdog();
        std::thread::scope(|scope| {
            let (working, ended) = mpsc::channel::<()>();
            let until = Instant::now() + limit;
            let ping = move || {
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) && Instant::now() < until
                {
                    self.watchdog();
                }
            };
            // If the thread cannot be spawned, the work must finish within the watchdog timeout.
            drop(std::thread::Builder::new().name("watchdog".into()).spawn_scoped(scope, ping));
            let done = work();
            drop(working);
            done
        })
    }

    fn send(&self, state: &str) {
        if let Some(socket) = &self.socket {
            // There is nowhere to report that the service manager is gone.
            drop(socket.send(state.as_bytes()));
        }
    }
}

fn open(name: &OsStr) -> std::io::Result<UnixDatagram> {
    let bytes = name.as_bytes();
    let address = match bytes.strip_prefix(b"@") {
        Some(abstract_name) => SocketAddr::from_abstract_name(abstract_name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    // A service manager that does not read must not block the daemon.
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 256];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    }

    #[test]
    fn notifies_a_socket_with_a_path() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let notifier = Notifier::connect(path.as_os_str(), Some("3000000"));
        notifier.ready();
        notifier.reloading();
        notifier.stopping(Duration::from_secs(2));
        notifier.watchdog();
        assert_eq!(received(&socket), "READY=1");
        let reloading = received(&socket);
        let (state, time) = reloading.split_once('\n').unwrap();
        assert_eq!(state, "RELOADING=1");
        assert!(time.strip_prefix("MONOTONIC_USEC=").unwrap().parse::<u64>().unwrap() > 0);
        assert_eq!(received(&socket), "STOPPING=1\nEXTEND_TIMEOUT_USEC=2000000");
        assert_eq!(received(&socket), "WATCHDOG=1");
        assert_eq!(notifier.watchdog_interval(), Some(Duration::from_micros(1_500_000)));
    }

    #[test]
    fn notifies_an_abstract_socket() {
        let name = format!("daemon-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let socket = UnixDatagram::bind_addr(&address).unwrap();
        Notifier::connect(OsStr::new(&format!("@{name}")), None).ready();
        assert_eq!(received(&socket), "READY=1");
    }

    #[test]
    fn work_that_blocks_is_alive_until_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let notifier = Notifier::connect(path.as_os_str(), Some("20000"));
        notifier.alive_during(Duration::from_secs(60), || {
            assert_eq!((received(&socket), received(&socket)), ("WATCHDOG=1".into(), "WATCHDOG=1".into()));
        });
        notifier.stopping(Duration::from_secs(2));
        while !received(&socket).starts_with("STOPPING=1") {}
        notifier.alive_during(Duration::ZERO, || std::thread::sleep(Duration::from_millis(50)));
        notifier.ready();
        assert_eq!((received(&socket), received(&socket)), ("WATCHDOG=1".into(), "READY=1".into()));
    }

    #[test]
    fn a_missing_socket_is_no_failure() {
        let notifier = Notifier::connect(OsStr::new("/nonexistent/notify"), Some("1000"));
        notifier.ready();
        assert!(!notifier.is_active() && notifier.watchdog_interval().is_none());
    }
}
