//! The group's record in the store, as JSON.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use gone::lock::Register;
use serde_json::Value;
use standby::Record;

use crate::config::Config;

const FORMAT: u64 = 1;
/// How often a command tries to write between two writes of the floor.
const ATTEMPTS: usize = 3;
/// How long a command waits for the store.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Store {
    register: Box<dyn Register>,
    /// That of the last read or write.
    version: u64,
    missing: String,
}

impl Store {
    pub(crate) fn new(config: &Config, timeout: Duration) -> anyhow::Result<Self> {
        let (id, address) = (&config.id, config.lock.address());
        let register =
            config.lock.register(id, timeout).with_context(|| format!("{address} cannot keep a record"))?;
        let missing = format!(
            "{address} has no group '{id}': check --id and --lock, or create it with `standby-runner init` on the \
             machine with the data; if the store has lost it, use `standby-runner promote`"
        );
        Ok(Self { register, version: 0, missing })
    }

    pub(crate) async fn read(&mut self) -> anyhow::Result<Option<Record>> {
        let stored =
            self.register.read().await.map_err(|error| anyhow!("cannot reach the store: {error}"))?;
        self.version = stored.as_ref().map_or(0, |stored| stored.version);
        stored.map(|stored| parse(&stored.text).context("cannot read the group's record")).transpose()
    }

    pub(crate) async fn existing(&mut self) -> anyhow::Result<Record> {
        self.read().await?.ok_or_else(|| self.missing())
    }

    pub(crate) fn missing(&self) -> anyhow::Error {
        NoGroup(self.missing.clone()).into()
    }

    /// Returns false if the record has changed since it was last read or written.
    pub(crate) async fn write(&mut self, record: &Record) -> anyhow::Result<bool> {
        let mut json = serde_json::to_value(record)?;
        json["format"] = FORMAT.into();
        let written = self.register.write(self.version, &json.to_string()).await;
        let version = written.map_err(|error| anyhow!("cannot write to the store: {error}"))?;
        self.version = version.unwrap_or(self.version);
        Ok(version.is_some())
    }

    /// Changes the record for a command. Returns false if it has changed since it was read. The primary
    /// raises the floor all the time, so that does not count.
    pub(crate) async fn change(&mut self, new: &Record) -> anyhow::Result<bool> {
        let mut new = new.next();
        for _ in 0..ATTEMPTS {
            if self.write(&new).await? {
                return Ok(true);
            }

            match self.read().await? {
                Some(stored) if stored.counter + 1 == new.counter => new.floor = stored.floor,
                _ => return Ok(false),
            }
        }
        Ok(false)
    }
}

fn parse(text: &str) -> anyhow::Result<Record> {
    let format = &serde_json::from_str::<Value>(text)?["format"];
    ensure!(
        *format == FORMAT,
        "it has format {format}, and this version knows {FORMAT}: use a newer version"
    );
    Ok(serde_json::from_str(text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let sample = r#"{"group":7,"counter":3,"epoch":12,"primary":1,"min_copies":2,
            "copies":{"1":"a:7160","2":"b:7160"},"in_sync":[1,2],"successor":null,"format":1}"#;
        assert_eq!(parse(sample).unwrap().floor, None);
        assert_eq!(parse(sample).unwrap().primary_address(), Some("a:7160"));
        assert!(parse(r#"{"format":2}"#).unwrap_err().to_string().contains("use a newer version"));
    }
}

/// The store has responded, and does not have the group.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoGroup(String);
