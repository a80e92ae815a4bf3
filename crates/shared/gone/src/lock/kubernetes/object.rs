//! The Lease object of one id. No I/O.
//!
//! The record is an annotation, because `spec` has no room for a token of 64 bits. `spec` repeats the holder and
//! the times for `kubectl get lease`.

use std::hash::{DefaultHasher, Hash, Hasher};

use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::lock::Id;
use crate::lock::cas_store::{LeaseRecord, StoredState};

pub(super) const ID: &str = "gone-runner/id";
const RECORD: &str = "gone-runner/record";
/// The server tells its time in whole seconds.
const CLOCK_STEP_MS: u64 = 1000;

/// The object's name: what a name may hold of the id, and a hash that keeps ids apart.
pub(super) fn name(id: &Id) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let readable: String = id.as_str().chars().take(40).map(plain).collect();
    let hash: String = Sha256::digest(id.as_str())[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("gone-{readable}-{hash}")
}

/// The id whose lease this object is; `None` for a register, and for the Leases of other programs.
pub(super) fn id(object: &Value) -> Option<Id> {
    let id = Id::new(object["metadata"]["annotations"][ID].as_str()?).ok()?;
    (object["metadata"]["name"] == name(&id)).then_some(id)
}

pub(super) fn empty(name: &str) -> Value {
    json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": name } })
}

/// A number for this state of the object, never zero. A `resourceVersion` need not be a number.
pub(super) fn version(object: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    ["uid", "resourceVersion"].map(|field| object["metadata"][field].as_str()).hash(&mut hasher);
    hasher.finish() | 1
}

/// What the object says at this time of the server. The error is a message for the user.
pub(super) fn state(object: &Value, name: &str, clock_ms: u64) -> Result<StoredState, String> {
    let Some(text) = object["metadata"]["annotations"][RECORD].as_str() else {
        return Err(format!("the Lease {name} lacks the annotation {RECORD}; delete it, or use another id"));
    };
    let record = LeaseRecord::from_json(name, text.as_bytes())?;
    let renewed = object["spec"]["renewTime"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    let renewed_ms = renewed.map_or(0, |time| time.as_millisecond().unsigned_abs());
    let is_alive = clock_ms.saturating_sub(renewed_ms + CLOCK_STEP_MS) < record.expiry_ms;
    let (version, ttl_session) = (version(object), is_alive.then(String::new));
    Ok(StoredState { record: Some(record), version, ttl_session, index: 0, clock_ms })
}

/// The object with this record. It keeps the rest of `old`, above all its `uid`: without that, a late write
/// would create a deleted Lease again.
pub(super) fn with_record(old: Option<Value>, id: &Id, record: &LeaseRecord, clock_ms: u64) -> Value {
    let mut object = old.unwrap_or_else(|| empty(&name(id)));
    let annotations = &mut object["metadata"]["annotations"];
    annotations[ID] = id.as_str().into();
    annotations[RECORD] = String::from_utf8_lossy(&record.to_json()).into();
    let now = Timestamp::from_millisecond(clock_ms.cast_signed()).unwrap_or_default();
    let holder = if record.address.is_empty() { &record.owner } else { &record.address };
    object["spec"] = json!({
        "holderIdentity": if record.released { "" } else { holder },
        "leaseDurationSeconds": record.expiry_ms.div_ceil(1000).max(1),
        "renewTime": format!("{now:.6}"),
    });
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_role_names_the_lease_of_its_job() {
        let manifest = include_str!("../../../../../../deploy/kubernetes/gone-runner.yaml");
        assert!(manifest.contains(&format!("resourceNames: [{}]", name(&Id::new("nightly").unwrap()))));
    }

    #[test]
    fn names_stay_the_same_and_the_holder_shows_for_an_expiry() {
        let id = Id::new("abc").unwrap();
        assert_eq!(name(&id), "gone-abc-ba7816bf8f01cfea");
        let record = LeaseRecord::held(5, "a", "tcp://a:1", 10_000, 1);
        let object = with_record(None, &id, &record, 1_000_000);
        assert_eq!(object["spec"]["renewTime"], "1970-01-01T00:16:40.000000Z");
        for (now, is_alive) in [(0, true), (1_010_999, true), (1_011_000, false)] {
            let state = state(&object, "n", now).unwrap();
            assert_eq!((state.record.as_ref(), state.ttl_session.is_some()), (Some(&record), is_alive));
        }
    }
}
