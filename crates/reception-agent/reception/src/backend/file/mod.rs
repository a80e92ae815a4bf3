//! File backend, for a single host: file locks show which processes are alive, and inotify reports changes.
//!
//! `DIR/PREFIX/NAME/SEQUENCE-ID.json` is the record, locked (`flock`) while any copy of its owner's
//! descriptor is open. After an update, `.SEQUENCE-ID.json` beside it holds the new values. See
//! `docs/reference/reception-agent-stores.md` for the limits.

mod election;
mod locked_record;
mod presence;
mod tree;
mod watch;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::{
    Backend, BackendFuture, Bounds, Candidacy, Election, Leader, Listed, Names, Source, TermRecord, Waits,
    candidate_queue,
};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::options::Options;
use crate::service::{Name, Scope, Service};

use presence::FilePresence;
use tree::Tree;
use watch::Watch;

/// Interval between full rescans. A guard that releases a lock causes no inotify event, and events can be
/// lost.
const RESCAN_INTERVAL: Duration = Duration::from_millis(500);

/// How long a leader may go on after its record is gone. One in this process notices at its next renewal, and one in
/// another process is promised no more than this.
const UNKNOWN_TERM: Duration = Duration::from_secs(4);

/// Creates a backend for the directory in `file:DIR` or `file:///DIR`. Touches nothing yet; the first
/// registration creates the directory.
///
/// # Errors
/// [`Error::Url`] if the URL names no directory, [`Error::Illegal`] for an invalid prefix.
pub fn dial(url: &str, options: &Options) -> Result<Arc<dyn Backend>, Error> {
    let wrong = |what: &str| Error::Url { url: url.to_owned(), what: what.to_owned() };
    let rest = url.strip_prefix("file:").ok_or_else(|| wrong("not a directory URL; write file:DIR"))?;
    let folder = match rest.strip_prefix("//") {
        Some(absolute) if absolute.starts_with('/') => absolute,
        Some(_) => return Err(wrong("a file URL cannot have a host; write file:DIR or file:///DIR")),
        None => rest,
    };
    if folder.is_empty() {
        return Err(wrong("the directory is missing; write file:DIR"));
    }
    // Records must stay in place if the process changes its working directory.
    let root = std::path::absolute(Path::new(folder))
        .map_err(|error| wrong(&format!("cannot resolve the directory: {error}")))?;
    let base = below(&root, options.prefix.as_deref().unwrap_or_default())?;
    Ok(Arc::new(FileStore { tree: Arc::new(Tree::new(root, base, options.timeout)) }))
}

/// The directory for a prefix: one level per path segment.
fn below(root: &Path, prefix: &str) -> Result<PathBuf, Error> {
    let parts = prefix.split('/').filter(|part| !part.is_empty());
    parts.map(Name::new).try_fold(root.to_owned(), |at, part| Ok(at.join(tree::folder_name(&part?))))
}

#[derive(Clone, Debug)]
struct FileStore {
    tree: Arc<Tree>,
}

impl Backend for FileStore {
    fn address(&self) -> String {
        self.tree.address()
    }

    fn problems(&self) -> Vec<String> {
        self.tree.problems()
    }

    fn bounds(&self) -> Bounds {
        Bounds {
            instance: RESCAN_INTERVAL,
            leader: RESCAN_INTERVAL,
            term: None,
            because: format!(
                "the kernel reports a process exit immediately; a scan every {RESCAN_INTERVAL:?} catches \
                 missed events"
            ),
        }
    }

    fn list<'a>(&'a self, name: &'a Name, _: Scope) -> BackendFuture<'a, Result<Snapshot, Error>> {
        let name = name.clone();
        Box::pin(self.tree.run(move |tree| tree.snapshot(&name)))
    }

    fn names(&self) -> BackendFuture<'_, Result<Names, Error>> {
        Box::pin(self.tree.run(Tree::names))
    }

    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>> {
        Box::pin(candidate_queue::leader(self, name))
    }

    fn election<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Election, Error>> {
        let name = name.clone();
        Box::pin(self.tree.run(move |tree| tree.election(&name)))
    }

    fn record_term<'a>(
        &'a self,
        name: &'a Name,
        _: u64,
        term: &'a TermRecord,
    ) -> BackendFuture<'a, Result<bool, Error>> {
        let name = name.clone();
        let term = term.clone();
        Box::pin(self.tree.run(move |tree| tree.record_term(&name, &term).map(|()| true)))
    }

    fn waits(&self) -> Waits {
        Waits { with_record: Duration::ZERO, without_record: UNKNOWN_TERM }
    }

    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>> {
        let (name, folder) = (name.clone(), self.tree.folder(name));
        let folders = move |_: &Tree| vec![folder.clone()];
        Box::new(Watch::new(self.tree.clone(), folders, move |tree| tree.snapshot(&name)))
    }

    fn watch_names(&self) -> Box<dyn Source<Names>> {
        Box::new(Watch::new(self.tree.clone(), Tree::folders, Tree::names))
    }

    fn register(&self, service: &Service) -> Box<dyn Listed> {
        Box::new(FilePresence::new(self.tree.clone(), service))
    }

    fn candidate(&self, service: &Service) -> Box<dyn Candidacy> {
        Box::new(candidate_queue::QueuedCandidate::in_own_queue(Arc::new(self.clone()), service))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_a_directory() {
        let address = |url: &str| dial(url, &Options::default()).map(|backend| backend.address());
        assert_eq!(address("file:/run/a b"), Ok("file:/run/a b".to_owned()));
        assert_eq!(address("file:///run/x"), Ok("file:/run/x".to_owned()));
        let here = std::env::current_dir().unwrap().join("x");
        assert_eq!(address("file:x"), Ok(format!("file:{}", here.display())));
        for bad in ["file:", "file://host/x", "file://", "/run/x"] {
            assert!(matches!(address(bad), Err(Error::Url { .. })), "{bad}");
        }
        let options = Options { prefix: Some("a/../../etc".to_owned()), ..Options::default() };
        assert!(matches!(dial("file:/run/x", &options), Err(Error::Illegal(_))));
    }
}
