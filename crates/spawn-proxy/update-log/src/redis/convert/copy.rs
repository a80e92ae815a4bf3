//! Reads the keys of format 1 piece by piece, writes the files of a log from them, and stores those in Redis.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;

use common::queue::Sequence;

use super::decode::{self, CHUNK, Packed};
use super::nodes::{self, Fields, OldNode};
use super::{Attempt, PIECE};
use crate::codec::Input;
use crate::file::import::{Body, Import, ImportedDelivery, ImportedFiles, ImportedLetter, ImportedWrite};
use crate::format::responses::{self, Rank, SavedResponse};
use crate::redis::options::StoreError;
use crate::{DeliveryState, Divergence};

/// What a term opens the log with while Redis has lost nothing.
const BOOT: &str = "redis 0";

/// The local directory of a copy. Dropping it removes it.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next attempt or term removes what is left.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

struct Copier<'a> {
    attempt: &'a Attempt<'a>,
    dir: Scratch,
}

/// Copies the log. Returns the number of its files, and its highest fencing token.
pub(super) async fn copy(attempt: &Attempt<'_>, now_ms: u64) -> Result<(usize, u64), StoreError> {
    let meta = Fields(attempt.query(&attempt.command("HGETALL", "meta")).await?);
    let (Some(first), Some(next), Some(next_slot)) =
        (meta.get("first"), meta.get("next"), meta.get("next_slot"))
    else {
        return Err(attempt.damaged("its key `meta` is incomplete"));
    };
    let nodes = nodes::load(attempt, &(first..next)).await?;
    let token = nodes.iter().map(|node| node.token).max().unwrap_or_default();
    let subscriptions = nodes::subscriptions(&nodes, first);

    let folder = attempt.options.dir.join("conversion");
    let dir = folder.join(format!("{:016x}", attempt.id));
    let (copy, kept) = (Copier { attempt, dir: Scratch(dir.clone()) }, subscriptions.clone());
    let import = copy.on_disk(move || {
        let _ = std::fs::remove_dir_all(folder);
        Import::begin(&dir, first, next_slot, kept, now_ms)
    });
    let mut import = copy.keys(import.await?).await?;
    let is_kept = |node: &&OldNode| subscriptions.iter().any(|kept| kept.slot == node.subscription.slot);
    let kept: Vec<&OldNode> = nodes.iter().filter(is_kept).collect();
    let mut from = first;
    while from < next {
        // A piece lies within one chunk.
        let end = next.min((from / PIECE as u64 + 1) * PIECE as u64);
        let writes = copy.writes(&kept, from..end).await?;
        import = copy.add(import, move |import| import.add_writes(writes)).await?;
        from = end;
    }
    import = copy.add(import, |import| import.end_writes(BOOT)).await?;
    for node in nodes.iter().filter(|node| node.subscription.until.is_none() && node.resyncing.is_empty()) {
        // Deliveries never depended on the counter, so one that has drifted must not block the conversion.
        let (counted, found) = (node.pending, import.pending(node.subscription.slot));
        if counted != found {
            tracing::warn!(node = %node.subscription.name, counted, found, "format 1 miscounted the pending writes");
        }
    }
    import = copy.dead_letters(import, &nodes).await?;
    let divergences = copy.divergences().await?;
    import = copy.add(import, move |import| import.add_divergences(divergences)).await?;
    let ImportedFiles { files, bodies } = copy.on_disk(move || import.finish()).await?;
    Ok((copy.link(&bodies).await? + copy.store(files).await?, token))
}

impl Copier<'_> {
    /// Runs work on the local files, on another thread so that the lock is renewed meanwhile.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        threads::blocking(work).await.map_err(|source| match source.kind() {
            io::ErrorKind::InvalidData => self.attempt.damaged(source),
            _ => StoreError::Directory { path: self.dir.0.clone(), source },
        })
    }

    async fn add(
        &self,
        mut import: Import,
        add: impl FnOnce(&mut Import) -> io::Result<()> + Send + 'static,
    ) -> Result<Import, StoreError> {
        self.on_disk(move || add(&mut import).map(|()| import)).await
    }

    async fn keys(&self, mut import: Import) -> Result<Import, StoreError> {
        type Row = (Option<u64>, Option<Vec<u8>>, Option<u64>, Option<u8>, Option<Vec<u8>>);
        let (attempt, prefix) = (self.attempt, self.attempt.options.key("k:"));
        for from in (0..).step_by(PIECE) {
            let scopes: Vec<Vec<u8>> =
                attempt.query(attempt.command("ZRANGE", "keys").arg(from).arg(from + PIECE - 1)).await?;
            if scopes.is_empty() {
                break;
            }
            let reads = scopes.iter().map(|scope| {
                let mut read = redis::cmd("HMGET");
                read.arg([prefix.as_bytes(), scope].concat()).arg(&["seq", "digest", "at", "last", "answer"]);
                read
            });
            let rows: Vec<Row> = attempt.query_all(reads.collect::<Vec<_>>()).await?;
            let key = |(scope, (sequence, body, at_ms, last, answer)): (Vec<u8>, Row)| {
                let saved = answer.map(|bytes| responses::decode(&mut Input(&bytes))).transpose().ok()?;
                Some(SavedResponse {
                    scope: scope.try_into().ok()?,
                    body: body?.try_into().ok()?,
                    sequence: sequence?,
                    at_ms: at_ms?,
                    rank: if last == Some(1) { Rank::Final } else { Rank::Interim },
                    response: saved.and_then(|saved| saved.response),
                })
            };
            let count = scopes.len();
            let keys: Vec<_> = scopes.into_iter().zip(rows).filter_map(key).collect();
            if keys.len() < count {
                // Keys expire anyway, so they must not keep the writes from being converted.
                tracing::warn!(count = count - keys.len(), "forgetting idempotency keys that are damaged");
            }
            import = self.add(import, move |import| import.add_keys(&keys)).await?;
        }
        Ok(import)
    }

    async fn writes(&self, nodes: &[&OldNode], range: Range<u64>) -> Result<Vec<ImportedWrite>, StoreError> {
        let (attempt, chunk) = (self.attempt, range.start / CHUNK);
        let mut read = attempt.command("XRANGE", "updates");
        read.arg(format!("{}-0", range.start)).arg(format!("{}-0", range.end - 1));
        let stream: Vec<(String, HashMap<String, Vec<u8>>)> = attempt.query(&read).await?;
        let mut stream: HashMap<_, _> = stream.into_iter().collect();
        let entries: Vec<u8> = attempt.query(&attempt.command("GET", &format!("e:{chunk}"))).await?;
        let mut errors: HashMap<String, String> =
            attempt.query(&attempt.command("HGETALL", &format!("x:{chunk}"))).await?;
        let reads =
            nodes.iter().map(|node| attempt.command("GET", &format!("c:{}:{chunk}", node.subscription.slot)));
        let cells: Vec<Option<Vec<u8>>> = attempt.query_all(reads.collect::<Vec<_>>()).await?;
        let write = |sequence| {
            let mut fields = stream.remove(&format!("{sequence}-0")).unwrap_or_default();
            let (record, is_refused) = (fields.remove("r"), decode::is_refused(&entries, sequence));
            let of_node = |(node, cells): (&&OldNode, &Option<Vec<u8>>)| {
                let (slot, cell) =
                    (node.subscription.slot, decode::cell(cells.as_deref().unwrap_or_default(), sequence));
                let progress = node.progress(sequence, cell, record.is_some() && !is_refused)?;
                Some(ImportedDelivery {
                    slot,
                    progress,
                    error: errors.remove(&format!("{sequence}:{slot}")).unwrap_or_default(),
                })
            };
            let nodes: Vec<ImportedDelivery> = nodes.iter().zip(&cells).filter_map(of_node).collect();
            let any = |state| nodes.iter().any(|delivery| delivery.progress.state == state);
            // The first release had no flag for it.
            let is_rejected = is_refused || any(DeliveryState::Rejected) && !any(DeliveryState::Delivered);
            let unanswered = fields.get("u").and_then(|count| str::from_utf8(count).ok()?.parse().ok());
            ImportedWrite {
                record,
                unanswered: unanswered.unwrap_or_default(),
                is_rejected,
                deliveries: nodes,
            }
        };
        Ok(range.map(write).collect())
    }

    async fn dead_letters(&self, mut import: Import, nodes: &[OldNode]) -> Result<Import, StoreError> {
        let attempt = self.attempt;
        let all: Vec<(String, Vec<u8>)> = attempt.query(&attempt.command("HGETALL", "dead")).await?;
        for piece in all.chunks(PIECE) {
            let reads = piece.iter().map(|(field, _)| attempt.command("GET", &format!("d:{field}")));
            let records: Vec<Option<Vec<u8>>> = attempt.query_all(reads.collect::<Vec<_>>()).await?;
            let letters = piece.iter().zip(records).map(|((field, packed), record)| {
                let letter = record.and_then(|record| dead_letter(field, packed, record, nodes));
                letter.ok_or_else(|| attempt.damaged(format!("the dead letter {field} is invalid")))
            });
            let letters: Vec<_> = letters.collect::<Result<_, _>>()?;
            let add =
                |import: &mut Import| letters.into_iter().try_for_each(|one| import.add_dead_letter(one));
            import = self.add(import, add).await?;
        }
        Ok(import)
    }

    /// Invalid ones are left out, since nothing depends on them.
    async fn divergences(&self) -> Result<Vec<Divergence>, StoreError> {
        let all: Vec<(u64, Vec<u8>)> =
            self.attempt.query(&self.attempt.command("HGETALL", "diverged")).await?;
        let divergence = |(sequence, packed): (u64, Vec<u8>)| {
            let packed = Packed::new(&packed).ok()?;
            let answers =
                (2..packed.0.len()).step_by(2).filter_map(|at| packed.get(at).zip(packed.get(at + 1)));
            let (method, target) = (packed.get(0)?, packed.get(1)?);
            Some(Divergence { sequence: Sequence(sequence), method, target, answers: answers.collect() })
        };
        Ok(all.into_iter().filter_map(divergence).collect())
    }

    /// Gives the large bodies their names in the new log; returns the number of names.
    async fn link(&self, bodies: &[Body]) -> Result<usize, StoreError> {
        let (attempt, mut count) = (self.attempt, 0);
        for piece in bodies.chunks(PIECE) {
            let reads = piece.iter().map(|body| attempt.command("STRLEN", &format!("b:{}", body.name)));
            let lengths: Vec<u64> = attempt.query_all(reads.collect::<Vec<_>>()).await?;
            let mut links = Vec::new();
            for (body, len) in piece.iter().zip(lengths) {
                if len == body.len {
                    links.push((&body.file, format!("b:{}", body.name)));
                } else if body.is_needed {
                    return Err(
                        attempt.damaged(format!("the body {} has {len} of {} bytes", body.name, body.len))
                    );
                }
            }
            count += links.len();
            attempt.step("link", links).await?;
        }
        Ok(count)
    }

    /// Stores these local files and the list of nodes; returns their number.
    async fn store(&self, files: Vec<String>) -> Result<usize, StoreError> {
        let (attempt, mut count) = (self.attempt, 0);
        for file in files {
            let path = self.dir.0.join(&file);
            let bytes = self.on_disk(move || std::fs::read(path)).await?;
            attempt.step("store", (file, format!("file:0-{count}"), bytes)).await?;
            count += 1;
        }
        if let Some(list) = attempt.query::<Option<Vec<u8>>>(&attempt.command("GET", "shared")).await? {
            attempt.step("store", ("shared", format!("file:0-{count}"), list)).await?;
            count += 1;
        }
        Ok(count)
    }
}

/// A dead letter from its field `SLOT:SEQ` in `dead`, and the value there.
fn dead_letter(field: &str, packed: &[u8], record: Vec<u8>, nodes: &[OldNode]) -> Option<ImportedLetter> {
    let ((slot, sequence), packed) = (field.split_once(':')?, Packed::new(packed).ok()?);
    let slot = slot.parse().ok()?;
    // The node may have been renamed since.
    let own = nodes.iter().map(|node| &node.subscription).find(|own| own.slot == slot);
    let node = own.map(|own| own.name.clone()).or_else(|| packed.get(0))?;
    let now = nodes.iter().find(|now| now.subscription.name == node && !now.subscription.is_removed);
    Some(ImportedLetter {
        slot,
        node,
        sequence: sequence.parse().ok()?,
        record,
        attempts: packed.get(1)?,
        status: packed.get(2)?,
        error: packed.get(3)?,
        since_ms: packed.get(4)?,
        overtaken: packed.get(6).map(Sequence),
        retrying: now.and_then(|now| now.retried.get(field).copied()),
    })
}
