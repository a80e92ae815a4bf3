//! Storage format of the first response to a write, which is replayed to repeated requests. Pure.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;

use super::decode::headers;
use super::encode::put_headers;
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};
use crate::{Digest, ResponseBody, WriteResponse};

/// Responses with longer bodies are not stored.
pub(crate) const MAX_RESPONSE_BODY: usize = 64 * 1024;
/// Responses with larger headers are not stored.
const MAX_RESPONSE_HEADERS: usize = 64 * 1024;

/// The length and the checksum of an entry, four bytes each.
const ENTRY_HEADER: usize = 8;

/// An idempotency key and its response, stored separately so that they outlive the write.
#[derive(Debug, Clone)]
pub(crate) struct SavedResponse {
    /// Digest of method, target and key.
    pub(crate) scope: Digest,
    /// Digest of the request body.
    pub(crate) body: Digest,
    /// The write's sequence.
    pub(crate) sequence: u64,
    /// When the write was appended, in log time.
    pub(crate) at_ms: u64,
    /// Whether a repeated request gets this response.
    pub(crate) rank: Rank,
    /// The response, if it is stored.
    pub(crate) response: Option<Arc<WriteResponse>>,
}

/// What a repeated request gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// This response, unless a better one arrives.
    Interim = 0,
    /// This response.
    Final = 1,
    /// No response: no node applied the write, so the request creates a new one.
    Void = 2,
}

/// Whether a response is complete and small enough to store.
pub(crate) fn is_storable(response: &WriteResponse) -> bool {
    let headers: usize = response.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    let ResponseBody::Whole(body) = &response.body else { return false };
    body.len() <= MAX_RESPONSE_BODY && headers <= MAX_RESPONSE_HEADERS
}

/// Appends an entry: length, checksum, data.
pub(crate) fn encode(out: &mut Vec<u8>, entry: &SavedResponse) {
    let start = out.len();
    out.extend_from_slice(&[0; ENTRY_HEADER]);

    out.extend_from_slice(&entry.scope);
    out.extend_from_slice(&entry.body);
    put_number(out, entry.sequence);
    put_number(out, entry.at_ms);
    out.push(entry.rank as u8);

    // Status 0 stands for no response.
    match entry.response.as_deref().map(|response| (response, &response.body)) {
        Some((response, ResponseBody::Whole(body))) => {
            put_number(out, response.status.as_u16().into());
            put_headers(out, &response.headers);
            put_bytes(out, body);
        }
        _ => put_number(out, 0),
    }

    let data = start + ENTRY_HEADER;
    let len = (out.len() - data) as u32;
    let crc = crc32c::crc32c(&out[data..]);
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
    out[start + 4..data].copy_from_slice(&crc.to_le_bytes());
}

/// Reads the next entry.
pub(crate) fn decode(input: &mut Input<'_>) -> Decoded<SavedResponse> {
    let len = u32::from_le_bytes(input.array()?);
    let crc = u32::from_le_bytes(input.array()?);
    let data = input.take(len as usize)?;
    if crc != crc32c::crc32c(data) {
        return Err(Corrupt("checksum mismatch in a stored response"));
    }

    let mut data = Input(data);
    let scope = data.array()?;
    let body = data.array()?;
    let sequence = data.number()?;
    let at_ms = data.number()?;
    let rank = match data.byte()? {
        0 => Rank::Interim,
        1 => Rank::Final,
        2 => Rank::Void,
        _ => return Err(Corrupt("a stored response has an unknown rank")),
    };

    let response = match data.small::<u16>()? {
        0 => None,
        status => {
            let status = StatusCode::from_u16(status).map_err(|_| Corrupt("invalid status code"))?;
            let headers = headers(&mut data)?;
            let body = ResponseBody::Whole(Bytes::copy_from_slice(data.bytes()?));
            Some(Arc::new(WriteResponse { status, headers, body }))
        }
    };
    Ok(SavedResponse { scope, body, sequence, at_ms, rank, response })
}
