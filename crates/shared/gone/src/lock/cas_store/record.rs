//! The lease record in stores with compare-and-set: JSON, without a TTL.
//!
//! **Each write gives the record a state that no waiting runner has seen before.** A runner that missed a renewal would
//! take the lease from a live holder.

use serde::{Deserialize, Serialize};

use crate::lease::rules::Seen;

/// The format version of the record. Other versions are rejected.
const FORMAT: u32 = 1;

/// The record of one id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRecord {
    format: u32,
    /// The token of the last lease.
    pub(crate) token: u64,
    /// The holder. It is empty in a quarantine, when there may be a lease that the store does not know of.
    pub(crate) owner: String,
    /// The owner's address for messages.
    pub(crate) address: String,
    /// The expiry that the lease was acquired with, in milliseconds.
    pub(crate) expiry_ms: u64,
    /// The owner released it.
    pub(crate) released: bool,
    /// The number of the write, which makes a renewal visible. It starts at random, so that a record which was lost and
    /// written again differs from the old one.
    pub(crate) written: u64,
    /// The server that shows this record, if another one wrote it.
    #[serde(skip)]
    pub(crate) doubted_by: Option<u64>,
}

/// Why a holder writes its record again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rewrite {
    Renewal,
    Release,
}

impl LeaseRecord {
    /// A quarantine: nobody may take the lease until the record has been unchanged for the expiry.
    pub(crate) fn unowned(token: u64, expiry_ms: u64, nonce: u32) -> Self {
        Self { format: FORMAT, token, expiry_ms, written: u64::from(nonce), ..Self::default() }
    }

    /// The record of a lease that `owner` holds.
    pub(crate) fn held(token: u64, owner: &str, address: &str, expiry_ms: u64, nonce: u32) -> Self {
        Self {
            owner: owner.to_owned(),
            address: address.to_owned(),
            ..Self::unowned(token, expiry_ms, nonce)
        }
    }

    /// The record for the holder's next write.
    pub(super) fn rewritten(self, purpose: Rewrite) -> Self {
        // A server that took over may have lost later writes. Adding one alone could repeat the number of such a
        // write, and a contender that is waiting it out would not notice this renewal.
        let written = (self.written ^ self.doubted_by.unwrap_or(0)).wrapping_add(1);

        Self { written, released: purpose == Rewrite::Release, doubted_by: None, ..self }
    }

    /// A record that another server wrote, as this server must show it. The lease may have been renewed or taken
    /// since, so it is not free, and what a waiter has seen before does not count. Its holder can still renew it.
    pub(crate) fn doubted(self, server: u64) -> Self {
        let owner = if self.released { String::new() } else { self.owner };
        Self { owner, released: false, doubted_by: Some(server), ..self }
    }

    /// Identifies this state. The store's version would not do, because it also changes when a TTL session ends.
    pub(super) fn seen(&self) -> Seen {
        let Self { doubted_by, released, token, written, .. } = self;
        Seen(format!("{doubted_by:?}/{released}/{token}/{written}"))
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers, strings and booleans always serialize")
    }

    /// Parses the value of a key. The error is a message for the user.
    pub(crate) fn from_json(key: &str, bytes: &[u8]) -> Result<Self, String> {
        let invalid = |why: String| {
            let text: String = String::from_utf8_lossy(bytes).chars().take(100).collect();
            format!("the value of {key} is not a lease record ({why}): {text:?}; move or delete that key")
        };

        let stored: Self = serde_json::from_slice(bytes).map_err(|error| invalid(error.to_string()))?;
        if stored.format != FORMAT {
            return Err(invalid(format!("unsupported format {}, expected {FORMAT}", stored.format)));
        }
        Ok(stored)
    }
}
