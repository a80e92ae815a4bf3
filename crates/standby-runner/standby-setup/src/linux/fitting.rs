//! Compares this machine with the one that invites it.

use std::net::IpAddr;
use std::path::Path;

use managed_service::sockets;

use crate::fitting::Fitting;
use crate::requirements::Requirements;
use crate::settings::Settings;

pub(super) struct ThisMachine;

impl Fitting for ThisMachine {
    fn requirements(&self, settings: &Settings, top: &Path) -> anyhow::Result<Requirements> {
        Requirements::of_this_machine(settings, top)
    }

    fn compare(
        &self,
        settings: &Settings,
        wanted: &Requirements,
        inviter: IpAddr,
    ) -> anyhow::Result<Vec<String>> {
        wanted.check(settings, &inviter.to_string())
    }

    fn taken_port(&self, settings: &Settings) -> anyhow::Result<Option<u16>> {
        if !settings.plan()?.running_parts()?.is_empty() {
            return Ok(None);
        }
        let listeners = sockets::listeners();
        Ok(settings.port_numbers().find(|port| listeners.iter().any(|socket| socket.port == *port)))
    }
}
