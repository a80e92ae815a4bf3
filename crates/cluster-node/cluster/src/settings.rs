//! A node's settings, their defaults and their validation.

use std::time::Duration;

/// Timeouts, windows and limits of a node. Each can be changed at run time. The docs of a field give its
/// default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Time between pings on each link. 1 s.
    pub ping_interval: Duration,
    /// How long a link has to be up before its node joins. 100 ms.
    pub join_delay: Duration,
    /// A hung peer leaves within this time. 3 s. 90% of it must be longer than `ping_interval`.
    pub read_timeout: Duration,
    /// Wait before an unreachable peer is dialed again. 1 s.
    pub connect_interval: Duration,
    /// Timeout of an attempt to connect. 5 s.
    pub connect_timeout: Duration,
    /// Cluster size, including this node. A quorum is then more than half of it, with no exception for two
    /// nodes. `None`: mercury's rule, applied to the configured nodes.
    pub expect: Option<usize>,
    /// How long messages for an unreachable peer are kept. 30 s.
    pub resend_for: Duration,
    /// Bytes kept for each peer until it acknowledges them, with 64 added for each message. 64 MiB.
    pub window_bytes: usize,
    /// Messages kept for each peer until it acknowledges them. 500,000.
    pub window_messages: usize,
    /// Maximum message size. 4 MiB.
    pub max_message: usize,
    /// Messages that wait in each of the application's streams before peers are slowed. 10,000.
    pub buffer: usize,
    /// Bytes that wait in each of the application's streams, with 64 added for each message. 16 MiB.
    pub buffer_bytes: usize,
    /// Whether each message received is logged, at level debug.
    pub log_traffic: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            ping_interval: Duration::from_secs(1),
            join_delay: Duration::from_millis(100),
            read_timeout: Duration::from_secs(3),
            connect_interval: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(5),
            expect: None,
            resend_for: Duration::from_secs(30),
            window_bytes: 64 << 20,
            window_messages: 500_000,
            max_message: 4 << 20,
            buffer: 10_000,
            buffer_bytes: 16 << 20,
            log_traffic: false,
        }
    }
}

/// Upper bound of `max_message`: the largest message that a link carries.
pub(crate) const LARGEST_MESSAGE: usize = 64 << 20;
/// Upper bound of all durations, so that adding one to the clock never overflows.
const LONGEST_TIME: Duration = Duration::from_secs(31_536_000);
/// Bytes of overhead counted for each message in a window.
pub(crate) const MESSAGE_COST: usize = 64;
/// The longest content type or action, in bytes.
pub(crate) const LONGEST_LABEL: usize = 255;

impl Settings {
    /// Silence after which a peer leaves: 90% of `read_timeout`, so that it leaves in time even if a tick is
    /// late.
    pub(crate) fn silence(&self) -> Duration {
        self.read_timeout - self.read_timeout / 10
    }

    /// Validates the settings. Returns one message per problem.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut check = |wrong: bool, sentence: &str| {
            if wrong {
                problems.push(sentence.to_owned());
            }
        };
        let short = Duration::from_millis(10);
        let times = [
            (self.ping_interval, "ping-interval is longer than a year"),
            (self.join_delay, "join-delay is longer than a year"),
            (self.read_timeout, "read-timeout is longer than a year"),
            (self.connect_interval, "connect-interval is longer than a year"),
            (self.connect_timeout, "connect-timeout is longer than a year"),
            (self.resend_for, "resend-for is longer than a year"),
        ];
        times.into_iter().for_each(|(time, sentence)| check(time > LONGEST_TIME, sentence));
        check(self.ping_interval < short, "ping-interval is below 10ms");
        check(self.silence() <= self.ping_interval, "90% of read-timeout must be longer than ping-interval");
        check(self.connect_interval < short, "connect-interval is below 10ms");
        check(self.connect_timeout < short, "connect-timeout is below 10ms");
        check(self.expect == Some(0), "expect must be at least 1: it includes this node");
        check(self.max_message == 0, "max-message must be at least 1 byte");
        check(self.max_message > LARGEST_MESSAGE, "max-message must be at most 64 MiB");
        check(
            self.window_bytes < self.max_message.saturating_add(MESSAGE_COST + LONGEST_LABEL)
                || self.window_messages == 0,
            "the window must hold at least one message of the maximum size: max-message plus 319 bytes",
        );
        check(self.buffer == 0 || self.buffer_bytes == 0, "buffer and buffer-bytes must be greater than 0");
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_each_problem_is_reported() {
        assert!(Settings::default().problems().is_empty());
        let bad = Settings {
            read_timeout: Duration::from_millis(1),
            ping_interval: Duration::ZERO,
            buffer: 0,
            window_bytes: 10,
            expect: Some(0),
            ..Settings::default()
        };
        assert_eq!(bad.problems().len(), 4, "{:?}", bad.problems());
        let endless = Settings { resend_for: Duration::MAX, ..Settings::default() };
        assert_eq!(endless.problems(), ["resend-for is longer than a year"]);
        let least = Settings { window_bytes: (4 << 20) + 64 + 255, ..Settings::default() };
        assert!(least.problems().is_empty());
        let less = Settings { window_bytes: least.window_bytes - 1, ..least };
        assert_eq!(less.problems().len(), 1, "a message with a content type would wait for ever");
    }
}
