//! A command's view of the group: its record, and what each machine says.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use daemon::release::TooOld;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use standby::Record;
use terminal_text::printable;

use crate::config::Config;
use crate::peer::{Keys, Peer, Purpose, Stream, is_due_to, within};
use crate::protocol::{Answer, Call, Details, StandbyDetails};
use crate::store::{COMMAND_TIMEOUT, Store};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A Docker or a disk that hangs must not hold up the commands that are needed most at that time.
pub(super) const SHORT_INSPECTION: Duration = Duration::from_secs(3);
/// A later one makes `status` fail, which a machine that is merely busy must not do.
pub(super) const USUAL_INSPECTION: Duration = Duration::from_secs(8);
/// With an earlier inspection, `protect` could send an edited compose file without the image that it names.
pub(super) const LONG_INSPECTION: Duration = Duration::from_secs(20);

/// Prints one line, with its control characters escaped.
pub(super) fn say(line: impl Display) -> anyhow::Result<()> {
    Ok(writeln!(io::stdout(), "{}", printable(&line.to_string()))?)
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether two runners, by their addresses, run on the same host.
pub(super) fn share_host(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|address| address.rsplit_once(':').map_or(address, |(host, _)| host));
    one == other || is_loopback(one) && is_loopback(other)
}

/// The IP address of a machine, which an operator may name with its port or without.
pub(crate) fn ip_of(address: &str) -> Option<IpAddr> {
    let with_port = address.parse().map(|address: SocketAddr| address.ip());
    with_port.or(address.trim_matches(['[', ']']).parse()).ok()
}

pub(crate) async fn call_machine<T: DeserializeOwned>(
    keys: &Keys,
    address: &str,
    call: &Call,
) -> io::Result<T> {
    let peer = Peer::connect(keys, address, Purpose::Calls).await?;
    Ok(peer.call(call).await?.0)
}

pub(crate) async fn details_of(keys: &Keys, address: &str) -> io::Result<Details> {
    within(ANSWER_TIMEOUT, call_machine(keys, address, &Call::Status)).await
}

pub(super) async fn ask_machine(keys: &Keys, address: &str) -> Answer<Details> {
    details_of(keys, address).await.map_err(|error| error.to_string())
}

pub(super) struct Group {
    pub(super) store: Store,
    pub(super) record: Record,
    pub(super) keys: Keys,
}

impl Group {
    pub(super) async fn find(config: &Config) -> anyhow::Result<Self> {
        let group = Self::find_unchecked(config).await?;
        group.check_releases().await?;
        Ok(group)
    }

    /// Without [`Self::check_releases`].
    pub(super) async fn find_unchecked(config: &Config) -> anyhow::Result<Self> {
        let (keys, mut store) = (config.keys()?, Store::new(config, COMMAND_TIMEOUT)?);
        Ok(Self { record: store.existing().await?, store, keys })
    }

    /// A runner that is too old would act on a command, which could not follow it. In a survey it would look lost.
    pub(super) async fn check_releases(&self) -> anyhow::Result<()> {
        let addresses: BTreeSet<&String> = self.record.copies.values().collect();
        let answers = join_all(addresses.iter().map(|address| details_of(&self.keys, address))).await;

        for (address, answer) in addresses.iter().zip(answers) {
            if answer.is_err_and(|error| is_due_to::<TooOld>(&error)) {
                return Err(TooOld).with_context(|| format!("the runner on {address} is too old"));
            }
        }
        Ok(())
    }

    pub(super) fn primary(&self) -> anyhow::Result<&str> {
        self.record.primary_address().context("the group has no primary yet: start `standby-runner run`")
    }

    pub(super) async fn call_primary<T: DeserializeOwned>(&self, call: &Call) -> anyhow::Result<(T, Stream)> {
        let primary = self.primary()?;
        let peer = Peer::connect(&self.keys, primary, Purpose::Calls).await;
        let peer = peer.with_context(|| format!("cannot reach the primary {primary}"))?;
        peer.call(call).await.with_context(|| format!("the primary {primary} cannot do that"))
    }

    pub(super) async fn survey(&self) -> Survey {
        Survey::take(&self.keys, self.record.clone()).await
    }

    /// A survey for judging whether the service could move, which has to know of an image that was pulled just now.
    /// By itself, a runner looks at its units or its project only every few seconds.
    pub(super) async fn survey_after_inspection(&self, patience: Duration) -> Survey {
        let late = &Mutex::new(BTreeSet::new());
        let ask = |address: String| async move {
            ask_machine(&self.keys, &address).await?;

            let inspected = within(patience, call_machine::<()>(&self.keys, &address, &Call::Inspect)).await;
            if inspected.is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
                late.lock().insert(address.clone());
            }
            ask_machine(&self.keys, &address).await
        };

        let survey = Survey::by_asking(self.record.clone(), ask).await;
        Survey { late_inspections: late.lock().clone(), ..survey }
    }
}

pub(crate) struct Survey {
    pub(crate) record: Record,
    /// By address.
    pub(crate) machines: Vec<(String, Answer<Details>)>,
    /// The machines whose answers go by an earlier inspection than the one that was asked for.
    pub(crate) late_inspections: BTreeSet<String>,
}

impl Survey {
    pub(crate) async fn take(keys: &Keys, record: Record) -> Self {
        Self::by_asking(record, |address| async move { ask_machine(keys, &address).await }).await
    }

    async fn by_asking<F: Future<Output = Answer<Details>>>(
        record: Record,
        ask: impl Fn(String) -> F,
    ) -> Self {
        let addresses: BTreeSet<String> = record.copies.values().cloned().collect();
        let answers = join_all(addresses.iter().cloned().map(ask)).await;
        let machines = addresses.into_iter().zip(answers).collect();
        Self { record, machines, late_inspections: BTreeSet::new() }
    }

    pub(crate) fn answering(&self) -> impl Iterator<Item = &Details> + Clone {
        self.machines.iter().filter_map(|(_, answer)| answer.as_ref().ok())
    }

    /// The machines that have answered, beginning with the one that has the last word.
    pub(super) fn primary_first(&self) -> impl Iterator<Item = &Details> + Clone {
        self.primary().into_iter().chain(self.answering().filter(|machine| !self.is_primary(machine)))
    }

    pub(crate) fn primary(&self) -> Option<&Details> {
        self.answering().find(|machine| machine.report.leads && machine.report.epoch >= self.record.epoch)
    }

    /// Whether this is a trial, in which a "machine" is only a runner.
    pub(crate) fn is_on_one_host(&self) -> bool {
        self.machines.windows(2).all(|pair| share_host(&pair[0].0, &pair[1].0))
    }

    /// Whether the group is meant to have one machine: no other could reach its store, and responses wait for none.
    pub(crate) fn is_alone(&self) -> bool {
        let has_local_store = |primary: &Details| primary.store.starts_with("file:");
        self.machines.len() == 1 && self.record.min_copies == 1 && self.primary().is_some_and(has_local_store)
    }

    /// A machine as the primary sees it.
    pub(crate) fn standby(&self, machine: &Details) -> Option<&StandbyDetails> {
        self.primary()?.standbys.iter().find(|standby| standby.copy == machine.report.copy)
    }

    pub(crate) fn is_primary(&self, machine: &Details) -> bool {
        self.primary().is_some_and(|primary| primary.report.copy == machine.report.copy)
    }

    pub(crate) fn is_in_sync(&self, machine: &Details) -> bool {
        self.is_primary(machine) || self.standby(machine).is_some_and(|standby| standby.in_sync)
    }
}
