//! The KV store: keys, locks and transactions.
//!
//! Some versions, including 1.21.5, reject keys on `/v1/kv` that contain a percent sign, a space or non-ASCII
//! characters, even keys that already exist. `/v1/txn` accepts every key, so rejected requests fall back to
//! it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_fetch::Response;
use serde::{Deserialize, Serialize};

use crate::catalog::or_default;
use crate::client::{Consul, parts};
use crate::error::ConsulError;
use crate::query::{Consistency, Query, Reply};

const READING: &str = "reading a key";
const LISTING: &str = "listing keys";
const WRITING: &str = "writing a key";
const CHANGING: &str = "running a KV transaction";

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
    /// The Raft index of the last change, including locking and unlocking. It only grows, unless the server
    /// loses its data.
    pub modify_index: u64,
    /// The Raft index at which the key was created.
    pub create_index: u64,
    /// How many times the key has been locked since it was created.
    pub lock_index: u64,
    /// The session that holds its lock.
    pub session: Option<String>,
}

/// One operation of an atomic transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Only a check: fails unless the key was last changed at this index.
    CheckIndex {
        /// The key.
        key: String,
        /// The expected modify index.
        index: u64,
    },
    /// Writes the value; fails unless the key was last changed at this index.
    Cas {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
        /// The expected modify index; zero means that the key must not exist.
        index: u64,
    },
    /// Writes the value under the session's lock; fails while another session holds it, and during a lock
    /// delay.
    Lock {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
        /// The id of the session that acquires the lock.
        session: String,
    },
    /// Writes the value and releases the lock; fails unless the session holds it.
    Unlock {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
        /// The id of the session that holds the lock.
        session: String,
    },
}

/// The condition for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put<'a> {
    /// Write unconditionally.
    Always,
    /// Write if the key was last changed at this index; zero means that it must not exist.
    Cas(u64),
    /// Write and lock, if this session holds the lock or can acquire it.
    Acquire(&'a str),
    /// Write and unlock, if this session holds the lock.
    Release(&'a str),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Read {
    key: String,
    value: Option<String>,
    #[serde(default)]
    session: Option<String>,
    modify_index: u64,
    create_index: u64,
    lock_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Operation<'a, 'b> {
    #[serde(rename = "KV")]
    kv: &'b Verb<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Verb<'a> {
    verb: &'a str,
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Done {
    results: Option<Vec<Outcome>>,
}

/// Why a transaction failed.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Undone {
    #[serde(default, deserialize_with = "or_default")]
    errors: Vec<Fault>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Fault {
    what: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Outcome {
    #[serde(rename = "KV")]
    kv: Read,
}

impl Consul {
    /// Reads a key. A missing key gives `None`, still with an index for blocking queries.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn kv_get(&self, key: &str, query: Query) -> Result<Reply<Option<Entry>>, ConsulError> {
        let call = self.call(Method::GET, READING, format!("/v1/kv/{}", parts(key)?)).query(query);
        let response = match self.send(call).await {
            Err(error) if refuses_key(&error) => return self.get_refused(key, query).await,
            response => response?,
        };
        self.check_index(READING, &response)?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Reply::of(&response, None));
        }
        let read = self.json::<Vec<Read>>(READING, &response)?.into_iter().next();
        let entry = read.map(|read| self.entry(read)).transpose()?;
        Ok(Reply::of(&response, entry))
    }

    /// The names of the keys and folders directly in `folder`. A folder's name ends with a slash.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn kv_names(&self, folder: &str) -> Result<Vec<String>, ConsulError> {
        let call = self.call(Method::GET, LISTING, format!("/v1/kv/{}/", parts(folder)?));
        let call = call.parameter("keys", "").parameter("separator", "/").query(Query::consistent());
        let response = self.send(call).await?;
        self.check_index(LISTING, &response)?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Vec::new());
        }

        let keys: Vec<String> = self.json(LISTING, &response)?;
        let name = |key: &String| Some(key.strip_prefix(folder)?.strip_prefix('/')?.to_owned());
        Ok(keys.iter().filter_map(name).collect())
    }

    /// Consul sends an index with every read. A 404 from some other server does not mean that a key is missing.
    fn check_index(&self, doing: &'static str, response: &Response) -> Result<(), ConsulError> {
        if response.header("x-consul-index").is_some() {
            return Ok(());
        }
        let what = format!("{} without X-Consul-Index; check the address", response.status);
        Err(self.not_understood(doing, what))
    }

    /// Fallback for [`Consul::kv_get`]. A transaction cannot block and returns no index, so both come from
    /// listing the folder, whose index changes with every key in it.
    async fn get_refused(&self, key: &str, query: Query) -> Result<Reply<Option<Entry>>, ConsulError> {
        let folder = plain_folder(key);
        let call = self.call(Method::GET, READING, format!("/v1/kv/{folder}"));
        let listed = self.send(call.parameter("keys", "").parameter("separator", "/").query(query)).await?;
        let at_once = Query { consistency: Consistency::Consistent, wait: None };
        let found = self.transact(READING, &[Verb::new("get", key)], at_once).await?;
        Ok(Reply::of(&listed, found.and_then(|entries| entries.into_iter().next())))
    }

    /// Writes a value of up to 512 KiB. Returns false if the condition did not hold.
    ///
    /// # Errors
    /// [`ConsulError`], also if the session has ended.
    pub async fn kv_put(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        put: Put<'_>,
    ) -> Result<bool, ConsulError> {
        let value = value.into();
        let call = self.call(Method::PUT, WRITING, format!("/v1/kv/{}", parts(key)?)).body(value.clone());
        let call = match put {
            Put::Always => call,
            Put::Cas(index) => call.parameter("cas", index.to_string()),
            Put::Acquire(session) => call.parameter("acquire", session),
            Put::Release(session) => call.parameter("release", session),
        };
        let verb = match put {
            Put::Always => Verb::new("set", key),
            Put::Cas(index) => Verb { index: Some(index), ..Verb::new("cas", key) },
            Put::Acquire(session) => Verb { session: Some(session), ..Verb::new("lock", key) },
            Put::Release(session) => Verb { session: Some(session), ..Verb::new("unlock", key) },
        };
        match self.read(call).await {
            Err(error) if refuses_key(&error) => {
                let verb = Verb { value: Some(STANDARD.encode(value)), ..verb };
                Ok(self.transact(WRITING, &[verb], Query::default()).await?.is_some())
            }
            done => done,
        }
    }

    /// Applies up to 64 changes atomically. Returns the resulting entries without their values, or `None` if
    /// a condition did not hold.
    ///
    /// # Errors
    /// [`ConsulError`], also if the token lacks permission for one of the changes.
    pub async fn change(&self, changes: &[Change]) -> Result<Option<Vec<Entry>>, ConsulError> {
        let verbs: Vec<Verb<'_>> = changes.iter().map(Verb::of).collect();
        self.transact(CHANGING, &verbs, Query::default()).await
    }

    async fn transact(
        &self,
        doing: &'static str,
        verbs: &[Verb<'_>],
        query: Query,
    ) -> Result<Option<Vec<Entry>>, ConsulError> {
        let operations: Vec<Operation<'_, '_>> = verbs.iter().map(|kv| Operation { kv }).collect();
        let body = serde_json::to_vec(&operations).map_err(|error| ConsulError::Config(error.to_string()))?;
        let response = self.send(self.call(Method::PUT, doing, "/v1/txn").query(query).body(body)).await?;
        if response.status == StatusCode::CONFLICT {
            let undone: Undone = self.json(doing, &response)?;
            // Consul reports permission errors as failed conditions.
            let denied = undone.errors.into_iter().find(|fault| fault.what.contains("ermission denied"));
            return denied.map_or(Ok(None), |fault| Err(self.denied(doing, fault.what)));
        }
        let done: Done = self.json(doing, &response)?;
        let entries = done.results.unwrap_or_default().into_iter().map(|outcome| self.entry(outcome.kv));
        entries.collect::<Result<_, _>>().map(Some)
    }

    fn entry(&self, read: Read) -> Result<Entry, ConsulError> {
        let value = STANDARD
            .decode(read.value.unwrap_or_default())
            .map_err(|error| self.not_understood(READING, format!("the value of {}: {error}", read.key)))?;
        Ok(Entry {
            key: read.key,
            value,
            modify_index: read.modify_index,
            create_index: read.create_index,
            lock_index: read.lock_index,
            session: read.session.filter(|session| !session.is_empty()),
        })
    }
}

/// Whether `/v1/kv` rejected the key itself. Consul 1.21 says "invalid key name"; later versions say "key
/// contains ..." about a character, a path or a file extension. Transactions accept every key.
fn refuses_key(error: &ConsulError) -> bool {
    let says_so = |what: &str| what.contains("invalid key name") || what.contains("key contains");
    matches!(error, ConsulError::Refused { what, .. } if says_so(what))
}

/// The key's nearest parent folder that every version accepts, with its trailing slash; empty for the root.
fn plain_folder(key: &str) -> &str {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, ',' | '_' | '.' | '/' | '-');
    let end = key.find(|c| !plain(c)).unwrap_or(key.len());
    key[..end].rfind('/').map_or("", |slash| &key[..=slash])
}

impl<'a> Verb<'a> {
    fn new(verb: &'a str, key: &'a str) -> Self {
        Self { verb, key, value: None, index: None, session: None }
    }

    fn of(change: &'a Change) -> Self {
        match change {
            Change::CheckIndex { key, index } => {
                Self { index: Some(*index), ..Self::new("check-index", key) }
            }
            Change::Cas { key, value, index } => {
                Self { index: Some(*index), value: Some(STANDARD.encode(value)), ..Self::new("cas", key) }
            }
            Change::Lock { key, value, session } => Self::new("lock", key).by(session, value),
            Change::Unlock { key, value, session } => Self::new("unlock", key).by(session, value),
        }
    }

    fn by(self, session: &'a str, value: &[u8]) -> Self {
        Self { session: Some(session), value: Some(STANDARD.encode(value)), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_that_is_listed_has_no_character_that_a_server_refuses() {
        for (key, folder) in [
            ("gone/nightly%2Dreport", "gone/"),
            ("a b/service/x/leader", ""),
            ("p/service/ü/leader", "p/service/"),
            ("%41", ""),
        ] {
            assert_eq!(plain_folder(key), folder);
        }
    }

    #[test]
    fn versions_refuse_keys_in_different_words() {
        let refused = |what: &str| {
            let (server, what) = ("127.0.0.1:8500".to_owned(), what.to_owned());
            refuses_key(&ConsulError::Refused { server, doing: READING, status: 400, what })
        };
        assert!(refused(r#"invalid key name, keys should respect the "^[a-zA-Z0-9,_./\-?&=]+$" format"#));
        assert!(refused(
            "key contains invalid character ':' at position 4. Only alphanumeric ones are allowed"
        ));
        assert!(refused("key contains suspicious file extension '.sh' that may be cached by proxies"));
        assert!(!refused("No cluster leader"));
    }
}
