//! The group's record in the store, as JSON.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use gone::clock;
use gone::lease::RequestTimeout;
use gone::lock::{Id, Lock, Register};
use serde_json::Value;
use standby::Record;

use crate::config::Config;
use crate::dismissed::Dismissed;

const FORMAT: u64 = 1;
/// How often a command tries to write between two writes of the floor.
const ATTEMPTS: usize = 3;
/// How long a command waits for the store.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// How long etcd takes at most to replace its leader, with its default settings.
const ELECTION: Duration = Duration::from_secs(2);

pub(crate) struct Store {
    register: Box<dyn Register>,
    /// The timeout that `register` has.
    register_timeout: Duration,
    /// Only for the daemon. A command rather fails than waits.
    adapting: Option<Adapting>,
    /// The record's version at the last read or write.
    version: u64,
    missing: String,
}

/// What it takes to give a slow store more time.
struct Adapting {
    lock: Arc<dyn Lock>,
    id: Id,
    timeout: RequestTimeout,
}

impl Store {
    /// For the daemon. A call gets a fifth of the expiry, and up to all of it while the store is slow.
    pub(crate) fn patient(config: &Config, expiry: Duration) -> anyhow::Result<Self> {
        let timeout = RequestTimeout::new(expiry / 5, expiry);
        let store = Self::new(config, timeout.current())?;

        let adapting = Adapting { lock: config.lock.clone(), id: config.id.clone(), timeout };
        Ok(Self { adapting: Some(adapting), ..store })
    }

    pub(crate) fn new(config: &Config, timeout: Duration) -> anyhow::Result<Self> {
        Self::at(config.lock.as_ref(), &config.id, timeout)
    }

    pub(crate) fn at(lock: &dyn Lock, id: &Id, timeout: Duration) -> anyhow::Result<Self> {
        let address = lock.address();
        let register =
            lock.register(id, timeout).with_context(|| format!("{address} cannot keep a record"))?;
        let missing = format!(
            "{address} has no group '{id}': check --id and --lock, or create it with `standby-runner init` on the \
             machine with the data; if the store has lost it, use `standby-runner promote`"
        );
        Ok(Self { register, register_timeout: timeout, adapting: None, version: 0, missing })
    }

    pub(crate) async fn read(&mut self) -> anyhow::Result<Option<Record>> {
        let sent = clock::now();
        let stored = self.register.read().await;
        self.adapt_timeout(sent, stored.is_ok());

        let stored = stored.map_err(|error| Unreachable(error.to_string()))?;
        self.version = stored.as_ref().map_or(0, |stored| stored.version);
        stored.map(|stored| parse(&stored.text)).transpose()
    }

    /// A store fails reads while it elects a leader, which is often just when an operator looks. So it is asked twice.
    pub(crate) async fn existing(&mut self) -> anyhow::Result<Record> {
        let record = match self.read().await {
            Err(error) if error.is::<Unreachable>() => {
                tokio::time::sleep(ELECTION).await;
                self.read().await?
            }
            read => read?,
        };
        record.ok_or_else(|| self.missing())
    }

    pub(crate) fn missing(&self) -> anyhow::Error {
        NoGroup(self.missing.clone()).into()
    }

    /// Returns false if the record has changed since it was last read or written.
    pub(crate) async fn write(&mut self, record: &Record) -> anyhow::Result<bool> {
        self.write_json(serde_json::to_value(record)?).await
    }

    /// Ends the group for good.
    pub(crate) async fn dismiss(&mut self, old_address: &str, new_ip: IpAddr) -> anyhow::Result<()> {
        let record = match self.read().await {
            Err(error) if error.is::<Dismissed>() => None,
            read => read?,
        };
        let Some(record) = record else { return Ok(()) };

        let Some(notice) = Dismissed::of(&record, old_address, new_ip) else {
            tracing::error!(
                "the group from before `recover` had removed this machine, and goes on without it: run \
                 `standby-runner leave --force` here, unless you want two services"
            );
            return Ok(());
        };
        ensure!(self.write_json(notice.as_record()?).await?, "the group has changed just now");
        tracing::info!("the group from before `recover` has ended, so its machines will not run the service");
        Ok(())
    }

    /// Ends a group whose service is put back on its first machine.
    pub(crate) async fn end(&mut self, founder: IpAddr) -> anyhow::Result<()> {
        match self.read().await {
            Err(error) if error.is::<Dismissed>() => return Ok(()),
            read => read?,
        };
        let notice = Dismissed::put_back_on(founder).as_record()?;
        ensure!(self.write_json(notice).await?, "the group has changed just now");
        Ok(())
    }

    async fn write_json(&mut self, mut json: Value) -> anyhow::Result<bool> {
        json["format"] = FORMAT.into();
        let sent = clock::now();
        let written = self.register.write(self.version, &json.to_string()).await;
        self.adapt_timeout(sent, written.is_ok());

        let version = written.map_err(|error| anyhow!("cannot write to the store: {error}"))?;
        self.version = version.unwrap_or(self.version);
        Ok(version.is_some())
    }

    fn adapt_timeout(&mut self, sent: Duration, has_succeeded: bool) {
        let Some(Adapting { lock, id, timeout }) = &mut self.adapting else { return };
        match has_succeeded {
            true => timeout.succeeded(sent, clock::now()),
            false => timeout.failed(sent, clock::now()),
        }

        if timeout.current() != self.register_timeout
            && let Some(register) = lock.register(id, timeout.current())
        {
            self.register = register;
            self.register_timeout = timeout.current();
        }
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
    const FAILED: &str = "cannot read the group's record";
    let json: Value = serde_json::from_str(text).context(FAILED)?;
    let format = &json["format"];
    ensure!(
        *format == FORMAT,
        "{FAILED}: it has format {format}, and this version knows {FORMAT}: use a newer version"
    );

    match Dismissed::find_in(&json) {
        Some(notice) => Err(notice.into()),
        None => serde_json::from_str(text).context(FAILED),
    }
}

/// The store has responded, and does not have the group.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoGroup(String);

#[derive(Debug, thiserror::Error)]
#[error("cannot reach the store: {0}")]
pub(crate) struct Unreachable(String);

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
