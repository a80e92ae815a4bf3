//! Tracing of requests: the header `traceparent` (W3C Trace Context), and spans in the log.

use http1::Fields;
use http1::head::RequestHead;
use tracing::Span;
use tracing::field::Empty;

/// The header with a request's trace id and parent span id.
pub const TRACEPARENT: &str = "traceparent";
/// The header with vendor-specific trace data. It has no meaning without a `traceparent`.
const TRACESTATE: &str = "tracestate";

/// The trace for a request that has none, or an invalid one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewTrace {
    /// A new trace with the sampled flag set.
    Sampled,
    /// A new trace without that flag.
    Unsampled,
    /// No header: the nodes start their own traces.
    None,
}

/// Ensures that a request has one valid `traceparent`, or none. `random` gives the bits for a new one.
pub fn normalize(fields: &mut Fields, new: NewTrace, random: impl FnOnce() -> (u128, u64)) {
    let mut given = fields.all(TRACEPARENT);
    if let (Some(one), None) = (given.next(), given.next())
        && is_valid(one)
    {
        return;
    }
    drop(given);
    fields.remove(TRACEPARENT);
    fields.remove(TRACESTATE);
    let sampled = match new {
        NewTrace::Sampled => true,
        NewTrace::Unsampled => false,
        NewTrace::None => return,
    };
    let (trace, parent) = random();
    // Zero would be invalid.
    fields.push(TRACEPARENT, written(trace.max(1), parent.max(1), sampled));
}

/// The text of a `traceparent`. Many reads need a new one, so this neither formats nor allocates.
fn written(trace: u128, parent: u64, sampled: bool) -> [u8; 55] {
    let mut text = *b"00-00000000000000000000000000000000-0000000000000000-00";
    text[3..19].copy_from_slice(&hex((trace >> 64) as u64));
    text[19..35].copy_from_slice(&hex(trace as u64));
    text[36..52].copy_from_slice(&hex(parent));
    text[54] += u8::from(sampled);
    text
}

/// A number in lower-case hex.
#[inline]
fn hex(number: u64) -> [u8; 16] {
    const PAIRS: [[u8; 2]; 256] = {
        let (digits, mut pairs, mut byte) = (b"0123456789abcdef", [[0; 2]; 256], 0);
        while byte < 256 {
            pairs[byte] = [digits[byte >> 4], digits[byte & 15]];
            byte += 1;
        }
        pairs
    };
    let mut text = [0; 16];
    for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(number.to_be_bytes()) {
        *pair = PAIRS[usize::from(byte)];
    }
    text
}

/// `VERSION-TRACE-PARENT-FLAGS`, in lower-case hex. Anything that a later version appends is ignored.
fn is_valid(text: &[u8]) -> bool {
    let hex = |bytes: &[u8]| bytes.iter().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(byte));
    let zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == b'0');
    let Some((known, rest)) = text.split_at_checked(55) else { return false };
    let (version, trace, parent, flags) = (&known[..2], &known[3..35], &known[36..52], &known[53..]);
    let dashes = [2, 35, 52].iter().all(|at| known[*at] == b'-');
    dashes
        && [version, trace, parent, flags].iter().all(|part| hex(part))
        && !zero(trace)
        && !zero(parent)
        && version != b"ff"
        && (rest.is_empty() || (version != b"00" && rest[0] == b'-'))
}

/// The trace id in a `traceparent`, for the log; empty if there is none.
pub fn trace_of(value: Option<&str>) -> &str {
    value.and_then(|value| value.get(3..35)).unwrap_or_default()
}

/// The span of a client's request. It costs nothing unless level DEBUG is logged.
pub fn request_span(head: &RequestHead) -> Span {
    tracing::debug_span!(
        "request",
        method = %head.method,
        target = common::mask_target(&head.target),
        trace = trace_of(head.fields.text(TRACEPARENT)),
        node = Empty,
        attempt = Empty,
        sequence = Empty,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn carried(values: &[&str], new: NewTrace) -> (Vec<String>, bool) {
        let mut fields = Fields::default();
        values.iter().for_each(|value| fields.push(TRACEPARENT, value));
        fields.push(TRACESTATE, "v=1");
        normalize(&mut fields, new, || (0xabc, 0));
        let left = fields.all(TRACEPARENT).map(|value| String::from_utf8(value.to_vec()).unwrap()).collect();
        (left, fields.has(TRACESTATE))
    }

    #[test]
    fn a_trace_that_can_be_read_is_left_as_it_is() {
        let later = "cc-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-what-comes";
        for good in [GOOD, &GOOD.replace("-01", "-00"), later] {
            for new in [NewTrace::Sampled, NewTrace::None] {
                assert_eq!(carried(&[good], new), (vec![good.to_owned()], true), "{good}");
            }
        }
    }

    #[test]
    fn invalid_traceparent_is_replaced() {
        let fresh = |flags: &str| format!("00-{:032x}-{:016x}-{flags}", 0xabc, 1);
        let bad = [
            "",
            "x",
            &GOOD[..54],
            &format!("{GOOD}-x"),
            &format!("cc{}x", &GOOD[2..]),
            &GOOD.replace("00-4", "ff-4"),
            &GOOD.to_uppercase(),
            &GOOD.replace("00f067aa0ba902b7", "0000000000000000"),
            &GOOD.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            &GOOD.replace("-01", "_01"),
            &GOOD.replace("-01", "-0g"),
        ];
        for bad in bad {
            assert_eq!(carried(&[bad], NewTrace::Sampled), (vec![fresh("01")], false), "{bad}");
            assert_eq!(carried(&[bad], NewTrace::None), (vec![], false), "{bad}");
        }
        assert_eq!(carried(&[GOOD, GOOD], NewTrace::Unsampled), (vec![fresh("00")], false));
        assert_eq!(carried(&[], NewTrace::Unsampled), (vec![fresh("00")], false));
        assert_eq!(carried(&[], NewTrace::None), (vec![], false));
    }

    #[test]
    fn the_log_names_the_trace_alone() {
        assert_eq!(trace_of(Some(GOOD)), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(trace_of(None), "");
    }

    proptest! {
        /// For any input and any random bits, the forwarded header is valid.
        #[test]
        fn forwarded_traceparent_is_always_valid(value in "[0-9a-f-]{50,60}|[ -~]{0,80}", trace: u128, parent: u64) {
            let mut fields = Fields::default();
            fields.push(TRACEPARENT, value);
            normalize(&mut fields, NewTrace::Sampled, || (trace, parent));
            prop_assert!(is_valid(fields.get(TRACEPARENT).unwrap()));
        }
    }
}
