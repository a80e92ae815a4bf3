//! The journal: one line per write, replayed at the next start.

use std::fs::{File, OpenOptions, rename};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::store::{Store, from_shown, show};

/// The journal is compacted once it exceeds both this size and four times its size after the last compaction.
const MIN_REWRITE: u64 = 64 << 20;

/// An append-only log of writes. Entries survive a crash of the process but are not synced, so a power
/// failure may lose the newest.
#[derive(Debug)]
pub(crate) struct Journal {
    path: PathBuf,
    file: File,
    length: u64,
    /// File length that triggers compaction.
    limit: u64,
}

impl Journal {
    /// Opens or creates the journal at `path`, and replays it into a store.
    pub(crate) fn open(path: &Path) -> anyhow::Result<(Self, Store)> {
        let store = match File::open(path) {
            Ok(file) => {
                read(BufReader::new(file)).with_context(|| format!("cannot read {}", path.display()))?
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Store::default(),
            Err(error) => return Err(error).with_context(|| format!("cannot open {}", path.display())),
        };
        let journal = rewrite(path, &store).with_context(|| format!("cannot write {}", path.display()))?;
        Ok((journal, store))
    }

    /// Records a put before it is applied to `store`.
    pub(crate) fn put(&mut self, key: &str, value: &[u8], store: &Store) -> io::Result<()> {
        self.append(&json!({"put": key, "value": show(value)}), store)
    }

    /// Records a delete before it is applied to `store`.
    pub(crate) fn delete(&mut self, key: &str, store: &Store) -> io::Result<()> {
        self.append(&json!({ "delete": key }), store)
    }

    fn append(&mut self, line: &Value, store: &Store) -> io::Result<()> {
        if self.length > self.limit {
            *self = rewrite(&self.path, store)?;
        }
        let line = format!("{line}\n");
        if let Err(error) = self.file.write_all(line.as_bytes()) {
            // Remove the partial line, so that the next one starts cleanly.
            self.file.set_len(self.length)?;
            return Err(error);
        }
        self.length += line.len() as u64;
        Ok(())
    }
}

/// Compacts the journal: replaces it with one that holds only the current contents of `store`.
fn rewrite(path: &Path, store: &Store) -> io::Result<Journal> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    // Use append mode, so that writes continue at the new end after a failed write is truncated.
    if let Err(error) = std::fs::remove_file(&new)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = BufWriter::new(OpenOptions::new().append(true).create_new(true).open(&new)?);
    for (key, value) in store.iter() {
        writeln!(file, "{}", json!({"put": key, "value": show(value)}))?;
    }
    let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    rename(&new, path)?;
    let length = file.metadata()?.len();
    Ok(Journal { path: path.to_owned(), file, length, limit: MIN_REWRITE.max(length * 4) })
}

/// Replays a journal. Ignores a torn last line: that write was never acknowledged.
fn read(mut file: impl BufRead) -> anyhow::Result<Store> {
    let mut store = Store::default();
    let mut line = String::new();
    for number in 1.. {
        line.clear();
        let read = file.read_line(&mut line).with_context(|| format!("line {number}"))?;
        if read == 0 || !line.ends_with('\n') {
            break;
        }
        let Some(()) = apply(&line, &mut store) else { bail!("line {number} is not a valid journal entry") };
    }
    Ok(store)
}

fn apply(line: &str, store: &mut Store) -> Option<()> {
    let update: Value = serde_json::from_str(line).ok()?;
    if let Some(key) = update["delete"].as_str() {
        store.delete(key);
    } else {
        store.put(update["put"].as_str()?.to_owned(), from_shown(&update["value"])?);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> anyhow::Result<String> {
        Ok(read(text.as_bytes())?.dump().to_string())
    }

    #[test]
    fn writes_are_read_up_to_a_torn_line() {
        let text = "{\"put\":\"a\",\"value\":\"1\"}\n{\"put\":\"b\",\"value\":{\"hex\":\"ff\"}}\n\
                    {\"put\":\"a\",\"value\":\"2\"}\n{\"delete\":\"c\"}\n{\"put\":\"a\",\"va";
        assert_eq!(read_text(text).unwrap(), r#"{"a":"2","b":{"hex":"ff"}}"#);
        assert_eq!(read_text("").unwrap(), "{}");
        let damaged = read_text("{\"put\":\"a\",\"value\":\"1\"}\nx\n{\"delete\":\"a\"}\n").unwrap_err();
        assert_eq!(damaged.to_string(), "line 2 is not a valid journal entry");
    }

    #[test]
    fn long_journal_is_compacted() {
        let folder = testkit::TempDir::new();
        let path = folder.join("journal");
        let (mut journal, mut store) = Journal::open(&path).unwrap();
        journal.limit = 1000;
        for number in 0..100 {
            let value = format!("{number}");
            journal.put("a", value.as_bytes(), &store).unwrap();
            store.put("a".to_owned(), value.into());
        }
        let length = path.metadata().unwrap().len();
        assert_eq!(journal.length, length);
        journal.limit = 1;
        journal.delete("a", &store).unwrap();
        store.delete("a");
        assert!(path.metadata().unwrap().len() < 100, "{length} bytes before");
        assert_eq!(Journal::open(&path).unwrap().1.dump(), store.dump());
    }
}
