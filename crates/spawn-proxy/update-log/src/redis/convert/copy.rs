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
use crate::engine::import::{Body, Import, ImportedDelivery, ImportedFiles, ImportedLetter, ImportedWrite};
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

/// What the switch to the new log needs to know.
pub(super) struct Copied {
    /// The number of its files.
    pub(super) files: usize,
    /// The highest fencing token of any node.
    pub(super) highest_token: u64,
}

/// The fields `seq`, `digest`, `at`, `last` and `answer` of an idempotency key.
type KeyRow = (Option<u64>, Option<Vec<u8>>, Option<u64>, Option<u8>, Option<Vec<u8>>);

/// What format 1 has about the writes of one piece.
struct OldWrites<'a> {
    /// The fields of each write, by its id in the stream.
    stream: HashMap<String, HashMap<String, Vec<u8>>>,
    /// The chunk with their flags.
    entries: Vec<u8>,
    /// The last errors, by `SEQ:SLOT`.
    errors: HashMap<String, String>,
    nodes: &'a [&'a OldNode],
    /// The chunk with the progress of each of `nodes`.
    cells: Vec<Option<Vec<u8>>>,
}

/// Builds the new log in a local directory, and then stores its files in Redis.
pub(super) async fn copy(attempt: &Attempt<'_>, now_ms: u64) -> Result<Copied, StoreError> {
    let meta = Fields(attempt.query(&attempt.command("HGETALL", "meta")).await?);
    let incomplete = || attempt.damaged("its key `meta` is incomplete");
    let first = meta.get("first").ok_or_else(incomplete)?;
    let next = meta.get("next").ok_or_else(incomplete)?;
    let next_slot = meta.get("next_slot").ok_or_else(incomplete)?;

    let nodes = nodes::load(attempt, &(first..next)).await?;
    let subscriptions = nodes::subscriptions(&nodes, first);
    let is_kept = |node: &&OldNode| subscriptions.iter().any(|kept| kept.slot == node.subscription.slot);
    let kept_nodes: Vec<&OldNode> = nodes.iter().filter(is_kept).collect();

    let folder = attempt.options.dir.join("conversion");
    let dir = folder.join(format!("{:016x}", attempt.id));
    let copier = Copier { attempt, dir: Scratch(dir.clone()) };
    let begin = move || {
        let _ = std::fs::remove_dir_all(folder);
        Import::begin(&dir, first, next_slot, subscriptions, now_ms)
    };

    let mut import = copier.on_disk(begin).await?;
    import = copier.copy_keys(import).await?;
    import = copier.copy_writes(import, &kept_nodes, first..next).await?;
    warn_of_miscounts(&import, &nodes);
    import = copier.copy_dead_letters(import, &nodes).await?;
    let divergences = copier.read_divergences().await?;
    import = copier.add(import, move |import| import.add_divergences(divergences)).await?;

    let ImportedFiles { files, bodies } = copier.on_disk(move || import.finish()).await?;
    let linked = copier.link(&bodies).await?;
    let stored = copier.store(files).await?;

    let highest_token = nodes.iter().map(|node| node.token).max().unwrap_or_default();
    Ok(Copied { files: linked + stored, highest_token })
}

/// Deliveries never depended on a node's counter, so one that has drifted must not block the conversion.
fn warn_of_miscounts(import: &Import, nodes: &[OldNode]) {
    for node in nodes.iter().filter(|node| node.subscription.until.is_none() && node.resyncing.is_empty()) {
        let counted = node.pending;
        let found = import.pending(node.subscription.slot);
        if counted != found {
            tracing::warn!(node = %node.subscription.name, counted, found, "format 1 miscounted the pending writes");
        }
    }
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

    /// Runs a step of the import on that thread, and gives the import back.
    async fn add(
        &self,
        mut import: Import,
        add: impl FnOnce(&mut Import) -> io::Result<()> + Send + 'static,
    ) -> Result<Import, StoreError> {
        self.on_disk(move || add(&mut import).map(|()| import)).await
    }

    async fn copy_keys(&self, mut import: Import) -> Result<Import, StoreError> {
        let attempt = self.attempt;
        let prefix = attempt.options.key("k:");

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
            let rows: Vec<KeyRow> = attempt.query_all(reads.collect::<Vec<_>>()).await?;

            let listed = scopes.len();
            let keys: Vec<_> =
                scopes.into_iter().zip(rows).filter_map(|(scope, row)| saved_key(scope, row)).collect();
            if keys.len() < listed {
                // Keys expire anyway, so they must not keep the writes from being converted.
                tracing::warn!(count = listed - keys.len(), "forgetting idempotency keys that are damaged");
            }
            import = self.add(import, move |import| import.add_keys(&keys)).await?;
        }
        Ok(import)
    }

    async fn copy_writes(
        &self,
        mut import: Import,
        nodes: &[&OldNode],
        sequences: Range<u64>,
    ) -> Result<Import, StoreError> {
        let mut from = sequences.start;
        while from < sequences.end {
            // Pieces end at multiples of their size, so each lies within one chunk.
            let end = sequences.end.min((from / PIECE as u64 + 1) * PIECE as u64);
            let writes = self.read_writes(nodes, from..end).await?;
            import = self.add(import, move |import| import.add_writes(writes)).await?;
            from = end;
        }

        self.add(import, |import| import.end_writes(BOOT)).await
    }

    async fn read_writes(
        &self,
        nodes: &[&OldNode],
        range: Range<u64>,
    ) -> Result<Vec<ImportedWrite>, StoreError> {
        let attempt = self.attempt;
        let chunk = range.start / CHUNK;

        let mut read = attempt.command("XRANGE", "updates");
        read.arg(format!("{}-0", range.start)).arg(format!("{}-0", range.end - 1));
        let stream: Vec<(String, HashMap<String, Vec<u8>>)> = attempt.query(&read).await?;
        let entries = attempt.query(&attempt.command("GET", &format!("e:{chunk}"))).await?;
        let errors = attempt.query(&attempt.command("HGETALL", &format!("x:{chunk}"))).await?;
        let reads =
            nodes.iter().map(|node| attempt.command("GET", &format!("c:{}:{chunk}", node.subscription.slot)));
        let cells = attempt.query_all(reads.collect::<Vec<_>>()).await?;

        let mut old = OldWrites { stream: stream.into_iter().collect(), entries, errors, nodes, cells };
        Ok(range.map(|sequence| old.take(sequence)).collect())
    }

    async fn copy_dead_letters(&self, mut import: Import, nodes: &[OldNode]) -> Result<Import, StoreError> {
        let attempt = self.attempt;
        let all: Vec<(String, Vec<u8>)> = attempt.query(&attempt.command("HGETALL", "dead")).await?;

        for piece in all.chunks(PIECE) {
            let reads = piece.iter().map(|(field, _)| attempt.command("GET", &format!("d:{field}")));
            let records: Vec<Option<Vec<u8>>> = attempt.query_all(reads.collect::<Vec<_>>()).await?;

            let decoded = piece.iter().zip(records).map(|((field, packed), record)| {
                let letter = record.and_then(|record| dead_letter(field, packed, record, nodes));
                letter.ok_or_else(|| attempt.damaged(format!("the dead letter {field} is invalid")))
            });
            let letters: Vec<_> = decoded.collect::<Result<_, _>>()?;

            let add = |import: &mut Import| {
                letters.into_iter().try_for_each(|letter| import.add_dead_letter(letter))
            };
            import = self.add(import, add).await?;
        }
        Ok(import)
    }

    /// Invalid ones are left out, since nothing depends on them.
    async fn read_divergences(&self) -> Result<Vec<Divergence>, StoreError> {
        let all: Vec<(u64, Vec<u8>)> =
            self.attempt.query(&self.attempt.command("HGETALL", "diverged")).await?;
        Ok(all.into_iter().filter_map(|(sequence, value)| divergence(sequence, &value)).collect())
    }

    /// Gives the large bodies their names in the new log; returns the number of names.
    async fn link(&self, bodies: &[Body]) -> Result<usize, StoreError> {
        let attempt = self.attempt;
        let mut count = 0;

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
        let attempt = self.attempt;
        let mut count = 0;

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

impl OldWrites<'_> {
    fn take(&mut self, sequence: u64) -> ImportedWrite {
        let mut fields = self.stream.remove(&format!("{sequence}-0")).unwrap_or_default();
        let record = fields.remove("r");
        let unanswered = fields.get("u").and_then(|count| str::from_utf8(count).ok()?.parse().ok());
        let is_refused = decode::is_refused(&self.entries, sequence);
        let is_sendable = record.is_some() && !is_refused;

        let mut deliveries = Vec::new();
        for (node, cells) in self.nodes.iter().zip(&self.cells) {
            let cell = decode::cell(cells.as_deref().unwrap_or_default(), sequence);
            let Some(progress) = node.progress(sequence, cell, is_sendable) else { continue };

            let slot = node.subscription.slot;
            let error = self.errors.remove(&format!("{sequence}:{slot}")).unwrap_or_default();
            deliveries.push(ImportedDelivery { slot, progress, error });
        }

        // The first release had no flag for a rejection.
        let any = |state| deliveries.iter().any(|delivery| delivery.progress.state == state);
        let is_rejected = is_refused || (any(DeliveryState::Rejected) && !any(DeliveryState::Delivered));
        ImportedWrite { record, unanswered: unanswered.unwrap_or_default(), is_rejected, deliveries }
    }
}

/// An idempotency key with its response; `None` if either is damaged.
fn saved_key(scope: Vec<u8>, (sequence, body, at_ms, is_final, entry): KeyRow) -> Option<SavedResponse> {
    let saved = entry.map(|bytes| responses::decode(&mut Input(&bytes))).transpose().ok()?;

    Some(SavedResponse {
        scope: scope.try_into().ok()?,
        body: body?.try_into().ok()?,
        sequence: sequence?,
        at_ms: at_ms?,
        rank: if is_final == Some(1) { Rank::Final } else { Rank::Interim },
        response: saved.and_then(|saved| saved.response),
    })
}

/// A divergence from its value in `diverged`: the method, the target, and then each node's name and status.
fn divergence(sequence: u64, value: &[u8]) -> Option<Divergence> {
    let packed = Packed::new(value).ok()?;
    let statuses =
        (2..packed.0.len()).step_by(2).filter_map(|index| packed.get(index).zip(packed.get(index + 1)));

    Some(Divergence {
        sequence: Sequence(sequence),
        method: packed.get(0)?,
        target: packed.get(1)?,
        answers: statuses.collect(),
    })
}

/// A dead letter from its field `SLOT:SEQ` in `dead`, and the value there.
fn dead_letter(field: &str, value: &[u8], record: Vec<u8>, nodes: &[OldNode]) -> Option<ImportedLetter> {
    let (slot_text, sequence_text) = field.split_once(':')?;
    let slot = slot_text.parse().ok()?;
    let packed = Packed::new(value).ok()?;

    // The node may have been renamed since, or have left and returned under another slot.
    let owner = nodes.iter().map(|node| &node.subscription).find(|subscription| subscription.slot == slot);
    let name = owner.map(|owner| owner.name.clone()).or_else(|| packed.get(0))?;
    let subscribed =
        nodes.iter().find(|node| node.subscription.name == name && !node.subscription.is_removed);

    Some(ImportedLetter {
        slot,
        node: name,
        sequence: sequence_text.parse().ok()?,
        record,
        attempts: packed.get(1)?,
        status: packed.get(2)?,
        error: packed.get(3)?,
        since_ms: packed.get(4)?,
        overtaken: packed.get(6).map(Sequence),
        retrying: subscribed.and_then(|node| node.retried.get(field).copied()),
    })
}
