//! The payloads of the two frames in a dead letter's file. Pure.
//!
//! The first has the failure and a copy of the write's record. The second has the [`DeadLetterState`], and is left
//! out while that is the default.

use bytes::Bytes;
use common::queue::Sequence;

use super::decode::decode_write;
use super::record::DecodedWrite;
use crate::DeadLetter;
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};

/// What happens to a dead letter after it was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DeadLetterState {
    /// The first later, conflicting write that the node accepted.
    pub(crate) overtaken: Option<u64>,
    /// Set while it is being retried.
    pub(crate) retrying: Option<RetryCounts>,
}

/// How far the retry of a dead letter has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RetryCounts {
    /// All attempts, including those before it became a dead letter.
    pub(crate) attempts: u32,
    /// The failures since the retry began that count towards the limit.
    pub(crate) failures: u32,
}

/// Appends a dead letter. `record` is the encoded write.
pub(crate) fn encode(out: &mut Vec<u8>, letter: &DeadLetter, record: &[u8]) {
    put_bytes(out, letter.node.as_str().as_bytes());
    put_number(out, letter.attempts.into());
    put_number(out, letter.status.into());
    put_bytes(out, letter.error.as_bytes());
    put_number(out, letter.since_ms);
    out.extend_from_slice(record);
}

pub(crate) fn decode(payload: &[u8], sequence: Sequence) -> Decoded<(DeadLetter, DecodedWrite)> {
    let mut input = Input(payload);
    let node = input.text()?.parse().map_err(|_| Corrupt("invalid node name"))?;
    let attempts = input.small()?;
    let status = input.small()?;
    let error = input.text()?.to_owned();
    let since_ms = input.number()?;
    let write = decode_write(&Bytes::copy_from_slice(input.0), sequence)?;

    let letter = DeadLetter {
        node,
        sequence,
        id: write.id.to_string(),
        method: write.method.clone(),
        target: write.target.to_string(),
        attempts,
        status,
        error,
        since_ms,
        overtaken: None,
    };
    Ok((letter, write))
}

/// Appends three numbers. The attempts are stored plus one, so that 0 stands for none in both of the first two.
pub(crate) fn encode_state(out: &mut Vec<u8>, state: DeadLetterState) {
    put_number(out, state.overtaken.unwrap_or_default());
    put_number(out, state.retrying.map_or(0, |counts| u64::from(counts.attempts) + 1));
    put_number(out, state.retrying.map_or(0, |counts| counts.failures.into()));
}

pub(crate) fn decode_state(payload: &[u8]) -> Decoded<DeadLetterState> {
    let mut input = Input(payload);
    let overtaken = input.number()?;
    let attempts_plus_one = input.small::<u32>()?;
    let failures = input.small()?;

    Ok(DeadLetterState {
        overtaken: (overtaken != 0).then_some(overtaken),
        retrying: attempts_plus_one.checked_sub(1).map(|attempts| RetryCounts { attempts, failures }),
    })
}
