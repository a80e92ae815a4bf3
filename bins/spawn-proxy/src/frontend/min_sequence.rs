//! `Spawn-Min-Sequence`: read-your-writes consistency, by choosing a node that has applied the client's
//! write.

use common::queue::Sequence;
use http::StatusCode;
use http1::Fields;

use crate::frontend::SequencerLink;
use crate::refusal::Refusal;
use crate::upstream::headers::SPAWN_MIN_SEQUENCE;
use crate::upstream::table::NodeEntry;

/// The write that must be applied before this read.
///
/// # Errors
/// 400 if the header is not a single number.
pub(super) fn requested(fields: &Fields) -> Result<Option<Sequence>, Refusal> {
    let mut values = fields.all(SPAWN_MIN_SEQUENCE);
    let Some(value) = values.next() else { return Ok(None) };
    let digits =
        std::str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    let number = digits.and_then(|text| text.parse().ok());
    match number.filter(|_| values.next().is_none()) {
        Some(number) => Ok(Some(Sequence(number))),
        None => {
            let info = "Send it once, with the Spawn-Sequence from the response to a write";
            Err(Refusal::new(StatusCode::BAD_REQUEST, "The Spawn-Min-Sequence cannot be used", info)
                .closing())
        }
    }
}

/// Whether a node has applied a write, according to its deliverer or to the log.
pub(super) fn has_applied(sequencer: &SequencerLink, entry: &NodeEntry, min_sequence: Sequence) -> bool {
    if entry.node_state.is_missing(min_sequence.0) {
        return false;
    }
    // The deliverer's position is newer than the log's, and the log knows of writes that are finished out of order.
    entry.node_state.applied_before() > min_sequence.0 || sequencer.has_applied(&entry.node.id, min_sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_has_one_number() {
        let with = |values: &[&str]| {
            let mut fields = Fields::default();
            values.iter().for_each(|value| fields.push(SPAWN_MIN_SEQUENCE, value));
            requested(&fields).map_err(|refusal| refusal.status.as_u16())
        };
        assert_eq!(with(&[]), Ok(None));
        assert_eq!(with(&["7"]), Ok(Some(Sequence(7))));
        for bad in [&[""][..], &["-1"], &["+1"], &["x"], &["7", "7"], &["7, 8"], &["18446744073709551616"]] {
            assert_eq!(with(bad), Err(400), "{bad:?}");
        }
    }
}
