//! The machine that has made a token, as the holder of that token talks to it.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use serde::de::DeserializeOwned;

use crate::host::Host;
use crate::protocol::{NoResponse, OTHER_VERSION, Request, Step};
use crate::token::Token;

const LONGEST_RESTART: Duration = Duration::from_secs(10);

pub(crate) struct Inviter<'a> {
    pub(crate) host: &'a Host,
    pub(crate) token: Token,
    /// The address of the machine that asks.
    pub(crate) machine: IpAddr,
}

impl Inviter<'_> {
    pub(crate) fn ip(&self) -> IpAddr {
        self.token.address.ip()
    }

    pub(crate) fn ask<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<T> {
        let response = self.host.network.ask(&self.token, &Request { machine: self.machine, step })?;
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
