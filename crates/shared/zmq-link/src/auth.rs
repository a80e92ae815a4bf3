//! The allowlist of public keys, and their names.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, PoisonError, RwLock};

use crate::error::KeyError;
use crate::key::PublicKey;

/// The keys that may connect to a socket, each with a name; all others are rejected. Clones share the list.
#[derive(Debug, Clone)]
pub struct Authenticator(Arc<Allowed>);

#[derive(Debug)]
struct Allowed {
    names: RwLock<HashMap<PublicKey, Arc<str>>>,
    generation: AtomicU64,
}

impl Authenticator {
    /// Creates an allowlist of these keys.
    ///
    /// # Errors
    ///
    /// [`KeyError::Name`] if a name is empty, exceeds 200 characters or contains a control character.
    pub fn new<N: Into<String>>(keys: impl IntoIterator<Item = (PublicKey, N)>) -> Result<Self, KeyError> {
        let names = RwLock::new(checked(keys)?);
        Ok(Self(Arc::new(Allowed { names, generation: AtomicU64::new(0) })))
    }

    /// Replaces the allowlist. Connections with a removed key stay open, but their messages are discarded.
    ///
    /// # Errors
    ///
    /// Same as [`Authenticator::new`]; the list is then unchanged.
    pub fn replace<N: Into<String>>(
        &self,
        keys: impl IntoIterator<Item = (PublicKey, N)>,
    ) -> Result<(), KeyError> {
        let names = checked(keys)?;
        *self.0.names.write().unwrap_or_else(PoisonError::into_inner) = names;
        self.0.generation.fetch_add(1, SeqCst);
        Ok(())
    }

    /// The name of `key`; `None` if it is not allowed.
    pub fn name_of(&self, key: &PublicKey) -> Option<Arc<str>> {
        self.0.names.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
    }

    /// Incremented by each replacement.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(SeqCst)
    }
}

fn checked<N: Into<String>>(
    keys: impl IntoIterator<Item = (PublicKey, N)>,
) -> Result<HashMap<PublicKey, Arc<str>>, KeyError> {
    let mut names = HashMap::new();
    for (key, name) in keys {
        let name: String = name.into();
        if name.is_empty() || name.chars().count() > 200 || name.chars().any(char::is_control) {
            return Err(KeyError::Name(name));
        }
        names.insert(key, name.into());
    }
    Ok(names)
}
