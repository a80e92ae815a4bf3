//! Logging on stderr, as text or JSON, with a level that a reload can change.
use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use terminal_text::{printable, printable_log_line};
use tracing::field::Field;
use tracing::{Dispatch, Metadata};
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use crate::settings::{Values, key};

/// Changes the level of the running log.
#[derive(Debug, Clone)]
pub struct LogControl {
    level: Option<reload::Handle<Targets, Registry>>,
}

impl LogControl {
    /// A control without a log, for tests.
    pub const fn none() -> Self {
        Self { level: None }
    }

    /// Logs only errors and the warnings with the target `setup`, unless `log-level` is set. For one-shot
    /// subcommands. Those warnings are about a configuration that is unsafe until somebody changes it.
    pub fn quiet(&self, values: &Values) {
        if let Some(handle) = self.level.as_ref().filter(|_| !values.is_set(key!("log-level"))) {
            drop(
                handle.modify(|level| {
                    *level = all_at(LevelFilter::ERROR).with_target("setup", LevelFilter::WARN)
                }),
            );
        }
    }

    /// Applies the `log-level` of reloaded values.
    pub fn apply(&self, values: &Values) {
        if let Some(handle) = &self.level {
            // Fails only when the subscriber is gone, and then there is no log.
            drop(handle.modify(|level| *level = all_at(level_of(&values.choice(key!("log-level"))))));
        }
    }
}

fn all_at(level: LevelFilter) -> Targets {
    Targets::new().with_default(level)
}

/// Initializes the log of the process as configured. An existing global subscriber is left in place.
pub fn init(values: &Values) -> LogControl {
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
    let Ok((log, control)) = open(values, std::io::stderr(), colour) else { return LogControl::none() };
    log.try_init().map_or(LogControl::none(), |()| control)
}

/// A log that writes to `to` as configured.
pub(crate) fn open(
    values: &Values,
    to: impl Write + Send + 'static,
    colour: bool,
) -> std::io::Result<(Dispatch, LogControl)> {
    let writer = Writer::start(to)?;
    let (filter, handle) = reload::Layer::new(all_at(level_of(&values.choice(key!("log-level")))));
    let layer = lines(values.choice(key!("log-format")) == "json", colour, writer);
    // In this order the level becomes `LevelFilter::current()`, by which the second filter decides.
    let log = tracing_subscriber::registry().with(layer.and_then(filter)).with(filter_fn(is_of_interest));
    Ok((log.into(), LogControl { level: Some(handle) }))
}

/// Writes each event as one line.
fn lines<S>(json: bool, colour: bool, writer: Writer) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
{
    if json {
        fmt::layer().json().flatten_event(true).with_writer(writer).boxed()
    } else {
        let fields = fmt::format::debug_fn(field).delimited(" ");
        fmt::layer().with_ansi(colour).with_target(false).fmt_fields(fields).with_writer(writer).boxed()
    }
}

/// Writes a field like the default format, but escapes control characters, because values may be untrusted.
fn field(
    writer: &mut fmt::format::Writer<'_>,
    field: &Field,
    value: &dyn std::fmt::Debug,
) -> std::fmt::Result {
    let value = format!("{value:?}");
    let (name, value) = (field.name(), printable(&value));
    match name {
        "message" => writer.write_str(&value),
        _ if writer.has_ansi_escapes() => {
            write!(writer, "\u{1b}[3m{name}\u{1b}[0m\u{1b}[2m=\u{1b}[0m{value}")
        }
        _ => write!(writer, "{name}={value}"),
    }
}

/// Waits up to a second for all log lines to be written. Call it before the process exits.
pub fn flush() {
    if let Some(writer) = Writer::current() {
        writer.flush(Duration::from_secs(1));
    }
}

/// Writes a line to stderr, in order with the log if that has been started. A stalled reader of stderr delays
/// the exit by only a few seconds.
pub(crate) fn write_line(line: &str) {
    match Writer::current() {
        Some(mut writer) => {
            drop(writer.write_all(line.as_bytes()));
            writer.flush(Duration::from_secs(5));
        }
        // There is nowhere to report that stderr is closed.
        None => drop(std::io::stderr().write_all(line.as_bytes())),
    }
}

/// Maximum number of queued lines. A stalled reader of stderr costs this much memory, but never blocks the
/// daemon.
const WAITING: usize = 4096;

enum Message {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

/// Hands lines to a thread that writes them, and counts those that do not fit in its queue.
#[derive(Debug, Clone)]
struct Writer {
    lines: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

impl fmt::MakeWriter<'_> for Writer {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

impl Writer {
    /// The writer of this thread's log.
    fn current() -> Option<Self> {
        tracing::dispatcher::get_default(|log| log.downcast_ref().cloned())
    }

    fn start(mut to: impl Write + Send + 'static) -> std::io::Result<Self> {
        let (lines, waiting) = sync_channel(WAITING);
        let dropped = Arc::new(AtomicU64::new(0));
        let counted = dropped.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || {
            for message in waiting {
                match message {
                    // There is nowhere to report that stderr is closed.
                    Message::Line(line) => drop(to.write_all(&line)),
                    Message::Flush(done) => {
                        drop(to.flush());
                        let _ = done.send(());
                    }
                }
                let lost = counted.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    drop(writeln!(to, "{lost} log lines were dropped: the reader of stderr is too slow"));
                }
            }
        })?;
        Ok(Self { lines, dropped })
    }

    fn flush(&self, timeout: Duration) {
        let (done, wait) = sync_channel(1);
        if self.lines.try_send(Message::Flush(done)).is_ok() {
            let _ = wait.recv_timeout(timeout);
        }
    }
}

/// The subscriber writes each event in a single call.
impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        if self.lines.try_send(Message::Line(printable_log_line(line).into_owned())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The level for a name. The legacy names `NOTICE` and `CRITICAL` map to the nearest level.
fn level_of(name: &str) -> LevelFilter {
    match name {
        "trace" => LevelFilter::TRACE,
        "debug" => LevelFilter::DEBUG,
        "warning" | "warn" | "notice" => match name {
            "notice" => LevelFilter::INFO,
            _ => LevelFilter::WARN,
        },
        "error" | "critical" => LevelFilter::ERROR,
        _ => LevelFilter::INFO,
    }
}

/// Noisy libraries, logged only at debug and trace level. Their lines help only their authors, and we log
/// their errors ourselves.
const CHATTY: [&str; 2] = ["fuser", "zookeeper_client"];

fn is_of_interest(event: &Metadata<'_>) -> bool {
    is_shown(event.target(), LevelFilter::current())
}

/// Whether events of this target are logged when the log level is `level`.
fn is_shown(target: &str, level: LevelFilter) -> bool {
    level >= LevelFilter::DEBUG || !CHATTY.iter().any(|chatty| target.starts_with(chatty))
}

/// Logs that a listener is open. Scripts wait for exactly this line.
pub fn log_listening(role: &str, addr: std::net::SocketAddr) {
    tracing::info!(role, %addr, "listening");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chatty_libraries_are_shown_to_those_who_debug() {
        assert!(is_shown("reception::watcher", LevelFilter::INFO));
        assert!(!is_shown("zookeeper_client::session", LevelFilter::INFO));
        assert!(is_shown("zookeeper_client::session", LevelFilter::DEBUG));
    }

    #[test]
    fn every_accepted_name_has_a_level() {
        assert_eq!(level_of("notice"), LevelFilter::INFO);
        assert_eq!(level_of("critical"), LevelFilter::ERROR);
        assert_eq!(level_of("warn"), level_of("warning"));
        for name in crate::settings::LEVELS {
            assert_ne!(level_of(name), LevelFilter::OFF, "{name}");
        }
    }

    /// What is written when `text` is logged, as the message and in fields.
    fn logged(json: bool, text: &str) -> String {
        #[derive(Clone, Default)]
        struct Captured(Arc<std::sync::Mutex<Vec<u8>>>);
        impl Write for Captured {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0.lock().unwrap().extend_from_slice(bytes);
                Ok(bytes.len())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let captured = Captured::default();
        let writer = Writer::start(captured.clone()).unwrap();
        let subscriber = tracing_subscriber::registry().with(lines(json, false, writer));
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(shown = %text, text, "{text}");
            Writer::current().unwrap().flush(Duration::from_secs(30));
        });
        let bytes = captured.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn any_text_stays_within_its_line() {
        let mut rng = testkit::Rng::from_env();
        for _ in 0..300 {
            let text = rng.text();
            for json in [false, true] {
                let written = logged(json, &text);
                let line = written.strip_suffix('\n').unwrap();
                assert_eq!(printable(line), line, "{text:?}");
                if json {
                    let event: serde_json::Value = serde_json::from_str(line).unwrap();
                    for field in ["message", "shown", "text"] {
                        assert_eq!(event[field].as_str(), Some(&*text), "{field} in {line}");
                    }
                }
            }
        }
    }

    /// An output that blocks until it is released.
    struct Stuck(std::sync::mpsc::Receiver<()>, Arc<std::sync::Mutex<Vec<u8>>>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let _ = self.0.recv();
            self.1.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_hangs_costs_lines_and_not_time() {
        let (go_on, stuck) = std::sync::mpsc::channel();
        let written = Arc::new(std::sync::Mutex::new(Vec::new()));
        let mut writer = Writer::start(Stuck(stuck, written.clone())).unwrap();
        for _ in 0..WAITING * 2 {
            writer.write_all(b"line\n").unwrap();
        }
        drop(go_on);
        // The queue takes the request to flush once the first lines are written.
        while !String::from_utf8_lossy(&written.lock().unwrap()).contains("were dropped") {
            std::thread::yield_now();
        }
        Writer::flush(&writer, Duration::from_secs(30));
        let text = String::from_utf8_lossy(&written.lock().unwrap()).into_owned();
        let lines = text.lines().filter(|line| *line == "line").count();
        assert!((WAITING..WAITING * 2).contains(&lines), "{lines}");
    }
}
