//! The `Date` header of responses, formatted once a second.

use std::cell::RefCell;
use std::time::{Duration, Instant, SystemTime};

thread_local! {
    static LINE: RefCell<Option<(Instant, String)>> = const { RefCell::new(None) };
}

/// Appends the field.
pub(crate) fn encode(out: &mut Vec<u8>) {
    LINE.with_borrow_mut(|line| {
        let now = Instant::now();
        let fresh = line.as_ref().filter(|(until, _)| now < *until);
        if fresh.is_none() {
            let wall = SystemTime::now();
            let within = wall.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.subsec_nanos());
            let until = now + Duration::from_nanos(1_000_000_000 - u64::from(within));
            *line = Some((until, format!("date: {}\r\n", httpdate::fmt_http_date(wall))));
        }
        if let Some((_, line)) = line {
            out.extend_from_slice(line.as_bytes());
        }
    });
}
