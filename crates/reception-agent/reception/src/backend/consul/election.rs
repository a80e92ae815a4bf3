//! The value of the leader key: the candidate that locked it last, and the record of the last term. One key has
//! both, because an ACL token may be limited to that key.

use consul_client::Consul;
use consul_client::kv::{Change, Entry};
use serde::{Deserialize, Serialize};

use super::Store;
use crate::backend::{Election, Leader, TermRecord};
use crate::error::Error;
use crate::record;
use crate::service::{Name, Service};

#[derive(Serialize)]
struct LockValue<'a> {
    #[serde(flatten)]
    candidate: &'a Service,
    terms: Terms,
}

#[derive(Deserialize)]
struct StoredValue {
    id: String,
    /// Missing if 0.6 wrote the value.
    terms: Option<Terms>,
}

#[derive(Default, Serialize, Deserialize)]
struct Terms {
    last: Option<TermRecord>,
    /// The last term is that of the candidate in this value.
    has_begun: bool,
    /// A candidate of 0.6 has held the lock since that term.
    needs_store_numbers: bool,
}

fn stored_terms(entry: &Entry) -> Option<Terms> {
    serde_json::from_slice::<StoredValue>(&entry.value).ok()?.terms
}

fn terms_in(entry: Option<&Entry>) -> Terms {
    let of_older_version = || Terms { needs_store_numbers: true, ..Terms::default() };
    entry.map_or_else(Terms::default, |entry| stored_terms(entry).unwrap_or_else(of_older_version))
}

fn encode(candidate: &Service, terms: Terms) -> Vec<u8> {
    serde_json::to_vec(&LockValue { candidate, terms }).expect("strings and numbers are always JSON")
}

/// The value with which a candidate locks the key. It passes on what the key says about earlier terms.
pub(super) fn value_for(candidate: &Service, previous: Option<&Entry>) -> Vec<u8> {
    encode(candidate, Terms { has_begun: false, ..terms_in(previous) })
}

/// The index at which the holder locked the key. Recording its term has changed the key since.
fn lock_number(entry: &Entry) -> u64 {
    let own_term = stored_terms(entry).filter(|terms| terms.has_begun).and_then(|terms| terms.last);
    own_term.map_or(entry.modify_index, |term| term.number)
}

impl Store {
    pub(super) fn leader_key(&self, name: &Name) -> String {
        let slash = if self.url.prefix.is_empty() { "" } else { "/" };
        format!("{}{slash}service/{name}/leader", self.url.prefix)
    }

    /// The candidate that holds the lock.
    pub(super) fn leader_in(&self, name: &Name, entry: Option<&Entry>) -> Result<Option<Leader>, Error> {
        let Some(entry) = entry.filter(|entry| entry.session.is_some()) else { return Ok(None) };

        let id = serde_json::from_slice::<StoredValue>(&entry.value).map(|read| read.id).unwrap_or_default();
        match record::decode(name, &id, &entry.value) {
            Some(service) if !id.is_empty() => Ok(Some(Leader { service, token: lock_number(entry) })),
            _ => Err(Error::BadResponse {
                backend: self.address(),
                what: format!("{} is locked, but its value is not a valid candidate record", entry.key),
            }),
        }
    }

    pub(super) async fn election(&self, name: &Name) -> Result<Election, Error> {
        let (_, entry) = self.read_key(&self.leader_key(name)).await?;
        let entry = entry.as_ref();
        let terms = terms_in(entry);

        Ok(Election {
            first: self.leader_in(name, entry)?,
            first_records_terms: entry.and_then(stored_terms).is_some(),
            needs_store_numbers: terms.needs_store_numbers,
            has_unlisted_leader: false,
            last_term: terms.last,
            version: entry.map_or(0, |entry| entry.modify_index),
        })
    }

    pub(super) async fn record_term(
        &self,
        name: &Name,
        version: u64,
        term: &TermRecord,
    ) -> Result<bool, Error> {
        let Some(holder) = self.election(name).await?.first else { return Ok(false) };
        let terms = Terms { last: Some(term.clone()), has_begun: true, needs_store_numbers: false };

        // This write leaves the lock as it is.
        let value = encode(&holder.service, terms);
        let write = [Change::Cas { key: self.leader_key(name), value, index: version }];
        Ok(self.ask(async |consul: Consul| consul.change(&write).await).await?.is_some())
    }
}
