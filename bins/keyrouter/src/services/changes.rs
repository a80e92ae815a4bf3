//! The differences between two catalogs.

use std::fmt;
use std::sync::Arc;

use super::catalog::{Catalog, Service};
use super::quote::quoted;

/// Maximum number of names listed in a message.
const MAX_LISTED: usize = 20;

/// The names of services that changed, by kind of change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Services that are only in the new catalog.
    pub added: Vec<Box<str>>,
    /// Services that are only in the old catalog.
    pub removed: Vec<Box<str>>,
    /// Services with a new generation: their nodes, weights or algorithm changed.
    pub changed: Vec<Box<str>>,
    /// Only the order of services, or of the nodes within one, changed.
    pub reordered: bool,
}

impl Changes {
    /// Compares `old` with `new`.
    #[must_use]
    pub fn between(old: Option<&Catalog>, new: &Catalog) -> Self {
        let mut changes = Self::default();
        for service in new.services() {
            match old.and_then(|old| old.service(&service.name)) {
                None => changes.added.push(service.name.clone()),
                Some(before) if before.generation != service.generation => {
                    changes.changed.push(service.name.clone());
                }
                Some(_) => {}
            }
        }
        let before = old.map_or(&[][..], Catalog::services);
        let gone = |service: &&Arc<Service>| new.service(&service.name).is_none();
        changes.removed = before.iter().filter(gone).map(|service| service.name.clone()).collect();
        // Both catalogs share an unchanged service, unless its nodes were reordered.
        let differs = before.len() != new.services().len()
            || !before.iter().zip(new.services()).all(|(before, now)| Arc::ptr_eq(before, now));
        let explained =
            !(changes.added.is_empty() && changes.removed.is_empty() && changes.changed.is_empty());
        changes.reordered = differs && !explained;
        changes
    }

    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// `added "a", "b"; removed "c"; changed "d"`, with at most twenty names each.
impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        let kinds = [("added", &self.added), ("removed", &self.removed), ("changed", &self.changed)];
        for (verb, names) in kinds.into_iter().filter(|(_, names)| !names.is_empty()) {
            write!(f, "{separator}{verb} {}", Names(names))?;
            separator = "; ";
        }
        match separator {
            "" if self.reordered => f.write_str("only their order changed"),
            "" => f.write_str("nothing changed"),
            _ => Ok(()),
        }
    }
}

/// `"a", "b" and 3 more`.
pub(super) struct Names<'a>(pub(super) &'a [Box<str>]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, name) in self.0.iter().take(MAX_LISTED).enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { ", " }, quoted(name))?;
        }
        match self.0.len().saturating_sub(MAX_LISTED) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}
