//! Recognizes times and durations, which differ between equal nodes. Pure.

use crate::names::{ends_with, is_among, is_of_the_request, words};

/// Whether the name of a field says that its value differs between equal nodes.
pub fn is_volatile(name: &str) -> bool {
    const ANYWHERE: [&str; 9] =
        ["time", "timestamp", "date", "datetime", "took", "duration", "elapsed", "latency", "uptime"];
    const LAST: [&str; 14] = [
        "at", "ts", "ms", "us", "ns", "millis", "secs", "seconds", "created", "updated", "modified",
        "expires", "expiry", "mtime",
    ];
    words(name).any(|word| is_among(word, &ANYWHERE)) || ends_with(name, &LAST) || is_of_the_request(name)
}

/// Calls `keep` with the parts of `text` that are neither times nor durations.
pub fn without_times(mut text: &[u8], mut keep: impl FnMut(&[u8])) {
    while let Some(start) = text.iter().position(u8::is_ascii_digit) {
        let (before, rest) = text.split_at(start);
        let length = rest.iter().position(|byte| !byte.is_ascii_digit() && !b":.-+TZ".contains(byte));
        let (number, after) = rest.split_at(length.unwrap_or(rest.len()));
        keep(before);
        let unit = unit_length(after);
        // Digits at the end of a word belong to it.
        if before.last().is_some_and(u8::is_ascii_alphabetic) || unit.is_none() && !is_time(number) {
            keep(number);
            text = after;
        } else {
            text = &after[unit.unwrap_or(0)..];
        }
    }
    keep(text);
}

/// The length of the unit of time that `text` begins with.
fn unit_length(text: &[u8]) -> Option<usize> {
    const UNITS: [&str; 10] =
        ["s", "ms", "us", "µs", "ns", "sec", "secs", "second", "seconds", "milliseconds"];
    let space = usize::from(text.first() == Some(&b' '));
    let word = text[space..].split(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric()).next()?;
    UNITS.iter().any(|unit| unit.as_bytes() == word).then_some(space + word.len())
}

/// `10:59`, `2026-01-31`, or the seconds, milliseconds, microseconds or nanoseconds from 1970 to our days.
fn is_time(number: &[u8]) -> bool {
    let digits = number.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let is_date = digits == 4 && matches!(number[4..], [b'-', _, _, b'-', _, _, ..]);
    let is_epoch = matches!(digits, 10 | 13 | 16 | 19) && (&b"17"[..]..&b"26"[..]).contains(&&number[..2]);
    is_date || is_epoch || digits <= 2 && matches!(number[digits..], [b':', b'0'..=b'5', b'0'..=b'9', ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_go_and_counts_stay() {
        let masked = |text: &str| {
            let mut out = Vec::new();
            without_times(text.as_bytes(), |part| out.extend_from_slice(part));
            String::from_utf8(out).unwrap()
        };
        assert_eq!(masked("at 2026-01-31T12:00:00.120Z, in 1.5 ms or 80µs"), "at , in  or ");
        assert_eq!(masked("Sun, 06 Nov 08:49:37 GMT 1798366176.25 1798366176123"), "Sun, 06 Nov  GMT  ");
        for kept in ["id 17", "/orders/1000000001", "3 seats", "v1798366176", "12.50", "7:"] {
            assert_eq!(masked(kept), kept);
        }
    }
}
