//! The machine that has made a token, as the holder of that token talks to it.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde::de::DeserializeOwned;

use crate::group_files::{JOIN_KEY, random_secret};
use crate::host::Host;
use crate::offer::protocol::{NoResponse, OTHER_VERSION, Offer, Request, Step};
use crate::offer::token::{Proof, Token};

const LONGEST_RESTART: Duration = Duration::from_secs(10);

pub(crate) struct Inviter<'a> {
    pub(crate) host: &'a Host,
    pub(crate) token: Token,
    /// The address of the machine that asks.
    pub(crate) machine: IpAddr,
    /// From which this machine computes its [`Proof`].
    key: String,
}

impl<'a> Inviter<'a> {
    /// Changes nothing yet. A machine that has never joined gets a new key, which [`Self::use_token`] stores.
    pub(crate) fn new(host: &'a Host, token: Token, machine: IpAddr) -> anyhow::Result<Self> {
        let stored = host.disk.read(Path::new(JOIN_KEY))?.filter(|key| !key.is_empty());
        Ok(Self { host, token, machine, key: stored.unwrap_or_else(random_secret) })
    }

    /// Asks for a step that admits this machine. The key is on disk first, so that `join` can be repeated after any
    /// interruption.
    pub(crate) fn use_token<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        self.host.disk.write(Path::new(JOIN_KEY), &self.key, 0o600)?;
        self.ask_patiently(step)
    }

    pub(crate) fn offer(&self) -> anyhow::Result<Offer> {
        Offer::read(self.ask_patiently(Step::Describe)?)
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.token.address.ip()
    }

    pub(crate) fn ask<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        let proof = Proof::new(&self.key, &self.token);
        let request = Request { machine: self.machine, step, proof, release: Some(daemon::release::own()) };
        let response = self.host.network.ask(&self.token, &request)?;
        serde_json::from_value(response).context(OTHER_VERSION)
    }

    /// Also outlasts a restart of the other end. Every step can be repeated.
    pub(crate) fn ask_patiently<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        self.host.retry_for(LONGEST_RESTART, || match self.ask(step) {
            Err(error) if error.is::<NoResponse>() => Err(error),
            response_or_refusal => Ok(response_or_refusal),
        })?
    }
}
