//! `diff --keys FILE`: lists the real keys that change owner, as they are read.

use std::io::Write;

use serde_json::json;

use super::ServiceComparison;
use crate::key_file::KeyFile;

/// Counts each key in each of `services`, and writes a line (or with `json`, a list item) for each move.
/// Returns the number of keys.
pub(super) fn list(
    keys: &mut KeyFile<'_>,
    services: &mut [ServiceComparison<'_>],
    json: bool,
    out: &mut dyn Write,
) -> anyhow::Result<u64> {
    let (mut count, mut separator) = (0, "");
    while let Some(key) = keys.next_key()? {
        count += 1;
        let text = str::from_utf8(key);
        if json && text.is_err() {
            return Err(keys.problem("JSON cannot hold a key that is not UTF-8: omit --json").into());
        }
        for service in &mut *services {
            let Some(owners) = service.add(key) else { continue };
            let [from, to] = [0, 1].map(|side| owners[side].map(|place| service.address(side, place)));
            if json {
                let item = json!({ "key": text.ok(), "from": from, "to": to, "service": service.name() });
                write!(out, "{separator}{item}")?;
                separator = ",";
            } else {
                out.write_all(key)?;
                writeln!(out, "\t{}\t{}\t{}", from.unwrap_or("-"), to.unwrap_or("-"), service.name())?;
            }
        }
    }
    Ok(count)
}
