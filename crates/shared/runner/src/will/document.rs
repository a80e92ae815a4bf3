//! The text of a will: one line with the lease, which each renewal overwrites, and then its terms as JSON.
//!
//! After an upgrade, a newer program may read it. One that cannot lets the lease run out.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use gone::Handle;
use gone::lease::HeldLease;
use gone::lease::rules::Contender;
use managed_service::Proof;
use serde::{Deserialize, Serialize};

use super::LockUrl;

const LONGEST: u64 = 1 << 20;

/// What stays the same for one contender.
#[derive(Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) lock: String,
    pub(super) id: String,
    pub(super) owner: String,
    address: String,
    expiry_ms: u64,
    compat: bool,
    pub(super) proof: Proof,
}

impl Terms {
    pub(super) fn new(lock: &LockUrl, keeper: &Handle, proof: Proof) -> Self {
        let Contender { owner, address, expiry_ms, compat } = keeper.contender().clone();
        Self { lock: lock.0.clone(), id: keeper.id().to_string(), owner, address, expiry_ms, compat, proof }
    }

    pub(super) fn contender(&self) -> Contender {
        Contender {
            owner: self.owner.clone(),
            address: self.address.clone(),
            expiry_ms: self.expiry_ms,
            compat: self.compat,
        }
    }
}

/// Writes a will without a lease.
pub(super) fn write(file: &File, terms: &Terms) -> io::Result<()> {
    let text = line_of(HeldLease::default()) + &serde_json::to_string(terms)?;
    file.write_all_at(text.as_bytes(), 0)
}

/// A kill cannot tear this write, because it lies within one page.
pub(super) fn write_lease(file: &File, lease: HeldLease) -> io::Result<()> {
    file.write_all_at(line_of(lease).as_bytes(), 0)
}

/// Always of the same length.
fn line_of(HeldLease { token, deadline }: HeldLease) -> String {
    format!("{token:020} {:020}\n", deadline.as_millis())
}

pub(super) fn read(file: &File) -> Option<(HeldLease, Terms)> {
    let mut text = String::new();
    file.take(LONGEST).read_to_string(&mut text).ok()?;

    let (line, terms) = text.split_once('\n')?;
    let (token, deadline_ms) = line.split_once(' ')?;
    let lease =
        HeldLease { token: token.parse().ok()?, deadline: Duration::from_millis(deadline_ms.parse().ok()?) };
    Some((lease, serde_json::from_str(terms).ok()?))
}
