//! Reads an election with the record of its last term, and writes that record.

use etcd_gateway::{Compare, Etcd, Put, Txn};

use super::{Store, instance};
use crate::backend::{Election, TermRecord, candidate_queue, indexed_list};
use crate::error::Error;
use crate::record;
use crate::service::Name;

impl Store {
    /// Below the queue, so that one request reads both, and too deep to be taken for a candidate.
    fn term_key(&self, name: &Name) -> Vec<u8> {
        format!("{}term/last", self.folder(&name.candidate_queue())).into_bytes()
    }

    pub(super) async fn election(&self, name: &Name) -> Result<Election, Error> {
        let queue = name.candidate_queue();
        let folder = self.folder(&queue);
        let mut entries = self.ask(async |etcd: Etcd| etcd.range(folder.as_bytes()).await).await?.entries;
        entries.sort_by_key(|entry| entry.create_revision);

        let term_key = self.term_key(name);
        let term_entry = entries.iter().find(|entry| entry.key == term_key);

        let (candidates, record_terms): (Vec<_>, Vec<bool>) = entries
            .iter()
            .filter_map(|entry| {
                Some((instance(&queue, &folder, entry.clone())?, record::records_terms(&entry.value)))
            })
            .unzip();

        Ok(Election {
            first: candidate_queue::oldest(name, indexed_list::snapshot(candidates)),
            first_records_terms: record_terms.first() == Some(&true),
            needs_store_numbers: record_terms.contains(&false),
            has_unlisted_leader: false,
            last_term: term_entry.and_then(|entry| TermRecord::decode(&entry.value)),
            version: term_entry.map_or(0, |entry| entry.mod_revision.cast_unsigned()),
        })
    }

    pub(super) async fn record_term(
        &self,
        name: &Name,
        version: u64,
        term: &TermRecord,
    ) -> Result<bool, Error> {
        let key = self.term_key(name);
        let unchanged = match version {
            0 => Compare::Missing(key.clone()),
            revision => Compare::Unchanged(key.clone(), revision.cast_signed()),
        };

        let put = Put { key, value: term.encode(), lease: None };
        let txn = Txn { when: vec![unchanged], put: vec![put], ..Txn::default() };
        Ok(self.ask(async |etcd: Etcd| etcd.commit(&txn).await).await?.succeeded)
    }
}
