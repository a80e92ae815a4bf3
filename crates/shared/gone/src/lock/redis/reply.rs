//! Parses what the scripts return: a status, and all that is stored. The view is then built by the same code as for
//! the rules in Rust.

use crate::lease::rules::{Kept, LegacyKey, Record, Reply, Scene, ViewOf};

/// A legacy key without a TTL is treated as expiring after this time, so that it is read again then.
const ASSUMED_LEGACY_TTL_MS: u64 = 1000;

/// Parses the list that `reply` in `prelude.lua` builds. `None` if it is malformed.
pub(super) fn parse(fields: &[String]) -> Option<Reply> {
    let [status, now_us, run, legacy_value, legacy_ttl_ms, record_fields @ ..] = fields else { return None };

    let scene = Scene { now_us: now_us.parse().ok()?, run };
    let record = if record_fields.is_empty() { None } else { Some(parse_record(record_fields)?) };

    let legacy_end_us = scene.now_us + parse_legacy_ttl_ms(legacy_ttl_ms)? * 1000;
    let legacy =
        (!legacy_value.is_empty()).then(|| LegacyKey { value: legacy_value.clone(), end_us: legacy_end_us });

    reply_for(status, &Kept { record, legacy }, &scene)
}

fn parse_record(fields: &[String]) -> Option<Record> {
    let [token, owner, address, expiry_ms, end_us, written_us, released, run] = fields else { return None };

    Some(Record {
        token: token.parse().ok()?,
        owner: owner.clone(),
        address: address.clone(),
        expiry_ms: expiry_ms.parse().ok()?,
        end_us: end_us.parse().ok()?,
        written_us: written_us.parse().ok()?,
        released: released == "1",
        run: run.clone(),
    })
}

/// Parses the result of `PTTL`, which is negative for a key that is missing or has no TTL.
fn parse_legacy_ttl_ms(field: &str) -> Option<u64> {
    let ttl_ms: i64 = field.parse().ok()?;
    Some(u64::try_from(ttl_ms).unwrap_or(ASSUMED_LEGACY_TTL_MS))
}

fn reply_for(status: &str, kept: &Kept, scene: &Scene<'_>) -> Option<Reply> {
    let record = kept.record.as_ref();

    Some(match status {
        "acquired" => Reply::Acquired { token: record?.token, end_us: record?.end_us },
        "renewed" => Reply::Renewed { end_us: record?.end_us },
        "released" => Reply::Released,
        "other-expiry" => Reply::OtherExpiry { recorded_ms: record?.expiry_ms },
        "busy" => Reply::Busy(kept.view(scene, ViewOf::Record)),
        "busy-foreign" => Reply::Busy(kept.view(scene, ViewOf::LegacyKey)),
        "lost" => Reply::Lost(kept.view(scene, ViewOf::Record)),
        "lost-foreign" => Reply::Lost(kept.view(scene, ViewOf::LegacyKey)),
        "shown" => Reply::Shown(kept.view(scene, ViewOf::Record)),
        "shown-foreign" => Reply::Shown(kept.view(scene, ViewOf::LegacyKey)),
        _ => return None,
    })
}
