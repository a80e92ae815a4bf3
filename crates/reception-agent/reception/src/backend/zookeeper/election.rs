//! Reads an election with the record of its last term, and writes that record. It is the value of the node
//! whose children are the candidates.

use super::ZooKeeper;
use super::read::{DuplicateIds, Records};
use crate::backend::{Election, Leader, TermRecord};
use crate::error::Error;
use crate::service::Name;

impl ZooKeeper {
    pub(super) async fn read_election(&self, name: &Name) -> Result<Election, Error> {
        let path = self.path(name);
        let attached = self.sessions.attached().await?;

        // This read makes the server catch up, so it comes first.
        let mut records = Records::new(name, &path, DuplicateIds::All);
        records.read(&self.sessions, &attached.client, &[]).await?;
        let parent = self.sessions.ask(attached.client.get_data(&path)).await?;

        let first = records.snapshot(DuplicateIds::All).instances.first().cloned();
        let leading_at_once = records.leading_at_once();
        Ok(Election {
            first_records_terms: first
                .as_ref()
                .is_some_and(|first| !leading_at_once.contains(&first.created)),
            first: first.map(|first| Leader { service: first.service, token: first.created }),
            needs_store_numbers: !leading_at_once.is_empty(),
            has_unlisted_leader: false,
            last_term: parent.as_ref().and_then(|(value, _)| TermRecord::decode(value)),
            version: parent.map_or(0, |(_, stat)| stat.version.cast_unsigned().into()),
        })
    }

    pub(super) async fn write_term(
        &self,
        name: &Name,
        version: u64,
        term: &TermRecord,
    ) -> Result<bool, Error> {
        let Ok(version) = u32::try_from(version) else { return Ok(false) };
        let attached = self.sessions.attached().await?;

        let write = async {
            match attached
                .client
                .set_data(&self.path(name), &term.encode(), Some(version.cast_signed()))
                .await
            {
                Err(zookeeper_client::Error::BadVersion) => Ok(false),
                written => written.map(|_| true),
            }
        };
        Ok(self.sessions.ask(write).await? == Some(true))
    }
}
