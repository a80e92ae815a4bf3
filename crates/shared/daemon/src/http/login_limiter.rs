//! Rate limiter for login attempts, against password guessing. Pure: the time is an argument.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The sliding window that the limits apply to.
const MINUTE: Duration = Duration::from_secs(60);

/// Maximum number of failed logins a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoginLimits {
    /// From one address, or from one /64 of IPv6.
    pub each: usize,
    /// From all addresses together.
    pub total: usize,
}

/// The attempts of the last minute that have not succeeded. There are never more than [`LoginLimits::total`].
#[derive(Debug, Default)]
pub struct LoginLimiter {
    counted: VecDeque<Attempt>,
    next: u64,
}

#[derive(Debug)]
struct Attempt {
    number: u64,
    from: IpAddr,
    at: Instant,
}

/// An attempt that was allowed.
#[derive(Debug, PartialEq, Eq)]
pub struct LoginTicket(u64);

impl LoginLimiter {
    /// Counts an attempt before the password is checked, so that parallel attempts count, too.
    ///
    /// # Errors
    /// If there were too many: how long to wait before the next attempt.
    pub fn begin(&mut self, from: IpAddr, now: Instant, most: LoginLimits) -> Result<LoginTicket, Duration> {
        while self.counted.front().is_some_and(|oldest| now.duration_since(oldest.at) >= MINUTE) {
            self.counted.pop_front();
        }
        let from = group(from);
        let own = self.counted.iter().filter(|attempt| attempt.from == from).count();
        // The number of attempts that have to expire before one more is allowed.
        let (own_over, over) = (own.checked_sub(most.each), self.counted.len().checked_sub(most.total));
        let mut own_times = self.counted.iter().filter(|attempt| attempt.from == from);
        let blocking =
            [own_over.and_then(|over| own_times.nth(over)), over.and_then(|over| self.counted.get(over))];
        if let Some(last) = blocking.into_iter().flatten().map(|attempt| attempt.at).max() {
            return Err(MINUTE.saturating_sub(now.duration_since(last)));
        }
        self.next += 1;
        self.counted.push_back(Attempt { number: self.next, from, at: now });
        Ok(LoginTicket(self.next))
    }

    /// Stops counting this attempt: it succeeded, or the password could not be checked.
    pub fn forgive(&mut self, ticket: LoginTicket) {
        self.counted.retain(|attempt| attempt.number != ticket.0);
    }
}

/// Maps an address to its rate limit key. A client usually controls a whole IPv6 /64, and a local one all of
/// 127.0.0.0/8.
fn group(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        ip if ip.is_loopback() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) => {
            let [a, b, c, d, ..] = ip.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: LoginLimits = LoginLimits { each: 3, total: 5 };

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn logins_are_limited_per_address_and_minute() {
        let (mut limiter, start) = (LoginLimiter::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in 0..3 {
            assert!(limiter.begin(ip("10.0.0.1"), at(second), MOST).is_ok());
        }
        for same in ["10.0.0.1", "::ffff:10.0.0.1"] {
            assert_eq!(limiter.begin(ip(same), at(20), MOST), Err(Duration::from_secs(40)));
        }
        assert!(limiter.begin(ip("10.0.0.2"), at(20), MOST).is_ok());
        assert!(limiter.begin(ip("10.0.0.1"), at(60), MOST).is_ok());
        assert_eq!(limiter.begin(ip("10.0.0.1"), at(60), MOST), Err(Duration::from_secs(1)));
    }

    #[test]
    fn logins_are_limited_in_total_and_the_table_is_bounded() {
        let (mut limiter, start) = (LoginLimiter::default(), Instant::now());
        for host in 0..5 {
            assert!(limiter.begin(ip(&format!("10.0.0.{host}")), start, MOST).is_ok());
        }
        for host in 0..200 {
            let refused = limiter.begin(ip(&format!("10.0.1.{host}")), start, MOST);
            assert_eq!(refused, Err(Duration::from_secs(60)));
        }
        assert_eq!(limiter.counted.len(), MOST.total);
    }

    #[test]
    fn network_counts_as_one_address_and_successes_do_not_count() {
        let (mut limiter, now) = (LoginLimiter::default(), Instant::now());
        for host in 0..3 {
            assert!(limiter.begin(ip(&format!("2001:db8::{host}")), now, MOST).is_ok());
        }
        assert!(limiter.begin(ip("2001:db8::99"), now, MOST).is_err());
        for _ in 0..100 {
            let ticket = limiter.begin(ip("2001:db8:0:1::1"), now, MOST).unwrap();
            limiter.forgive(ticket);
        }
        for local in ["127.0.0.1", "127.9.9.9", "::1"] {
            assert!(limiter.begin(ip(local), now, LoginLimits { each: 3, total: 9 }).is_ok());
        }
        assert!(limiter.begin(ip("127.0.0.77"), now, LoginLimits { each: 3, total: 9 }).is_err());
    }

    #[test]
    fn a_lower_limit_after_a_reload_holds_at_once() {
        let (mut limiter, start) = (LoginLimiter::default(), Instant::now());
        for second in 0..3 {
            limiter.begin(ip("10.0.0.1"), start + Duration::from_secs(second), MOST).unwrap();
        }
        let less = LoginLimits { each: 1, total: 5 };
        let refused = limiter.begin(ip("10.0.0.1"), start + Duration::from_secs(10), less);
        assert_eq!(refused, Err(Duration::from_secs(52)));
    }
}
