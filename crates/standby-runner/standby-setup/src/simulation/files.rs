//! The file systems of a simulated machine. Each keeps through a power cut only what was synced on it.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The settings, the copy and one of the service's directories are each on another.
pub(super) const MOUNTS: [&str; 3] = ["", "/var", "/srv/wiki"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Directory,
    File(Arc<str>),
}

type Tree = BTreeMap<Arc<str>, Node>;

#[derive(Clone, Default)]
pub(super) struct Files {
    cached: [Tree; 3],
    synced: [Tree; 3],
}

pub(super) fn mount_of(path: &str) -> usize {
    MOUNTS.iter().rposition(|mount| rest_below(mount, path).is_some()).unwrap()
}

/// Empty for `top` itself, and otherwise with a slash in front.
fn rest_below<'a>(top: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(top).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn insert_with_parents(trees: &mut [Tree; 3], path: &str, node: Node) {
    let is_new = trees[mount_of(path)].insert(path.into(), node).is_none();
    if let Some((parent, _)) = path.rsplit_once('/').filter(|_| is_new) {
        insert_with_parents(trees, parent, Node::Directory);
    }
}

impl Files {
    pub(super) fn get(&self, path: &str) -> Option<&Node> {
        self.cached[mount_of(path)].get(path)
    }

    pub(super) fn text(&self, path: &str) -> Option<&str> {
        match self.get(path)? {
            Node::File(text) => Some(text),
            Node::Directory => None,
        }
    }

    /// A path and all below it on its file system, parents first, without `top` in their names.
    pub(super) fn tree(&self, top: &str) -> Vec<(String, Node)> {
        let from_top =
            self.cached[mount_of(top)].range(Arc::from(top)..).take_while(|(path, _)| path.starts_with(top));
        from_top.filter_map(|(path, node)| Some((rest_below(top, path)?.to_owned(), node.clone()))).collect()
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.cached.iter().flat_map(|tree| tree.keys().map(|path| &**path))
    }

    /// Some file with this content.
    pub(super) fn find(&self, text: &str) -> Option<&str> {
        let wanted = Node::File(text.into());
        self.cached.iter().flatten().find(|(_, node)| **node == wanted).map(|(path, _)| &**path)
    }

    pub(super) fn put(&mut self, path: &str, node: Node) {
        insert_with_parents(&mut self.cached, path, node);
    }

    pub(super) fn write_durably(&mut self, path: &str, text: &str) {
        insert_with_parents(&mut self.cached, path, Node::File(text.into()));
        insert_with_parents(&mut self.synced, path, Node::File(text.into()));
    }

    pub(super) fn remove(&mut self, top: &str) {
        for (rest, _) in self.tree(top) {
            self.cached[mount_of(top)].remove(&*format!("{top}{rest}"));
        }
    }

    pub(super) fn is_synced(&self, path: &str) -> bool {
        self.synced[mount_of(path)] == self.cached[mount_of(path)]
    }

    pub(super) fn sync(&mut self, path: &str) {
        self.synced[mount_of(path)] = self.cached[mount_of(path)].clone();
    }

    /// The file systems at other mount points happen to have written everything.
    pub(super) fn lose_unsynced(&mut self, mounts: &[&str]) {
        MOUNTS.iter().filter(|mount| !mounts.contains(mount)).for_each(|mount| self.sync(mount));
        self.cached = self.synced.clone();
    }
}
