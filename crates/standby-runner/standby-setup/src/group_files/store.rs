//! The group's own etcd: one member on each machine, from the distribution's program.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use etcd_gateway::Seat;

use crate::group_files::units::STORE_ENVIRONMENT;
use crate::group_files::{GroupFiles, unless_damaged};
use crate::host::Etcd;
use crate::offer::certificates::{
    AUTHORITY, AUTHORITY_KEY, Authority, CERTIFICATE, CREDENTIALS, KEY, usable_key,
};
use crate::settings::{Addresses, Settings};

/// etcd has room for one learner. One that is still there after this time belongs to a `join` that was given up.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// The value of `lock`. Each runner talks to its own machine's member, so no settings change when members do.
pub(crate) fn lock_url(group_files: &GroupFiles, addresses: Addresses) -> String {
    url(&group_files.directory(), addresses.at(Ipv4Addr::LOCALHOST.into()))
}

/// Leads to one machine's member, with the certificates in this directory.
pub(crate) fn url(directory: &Path, machine: Addresses) -> String {
    let [ca, cert, key] = CREDENTIALS.map(|name| directory.join(name).display().to_string());
    format!("etcd://{}?tls=1&ca={ca}&cert={cert}&key={key}", machine.store_clients())
}

/// The other machines that this one knows of without a store. Some may have left since. A witness has no runner, and
/// a runner of version 0.4 notes nothing, so this adds the machines that were there at `setup` or `join`.
pub(crate) fn remembered_machines(
    group_files: &GroupFiles,
    settings: &Settings,
) -> anyhow::Result<BTreeSet<IpAddr>> {
    let environment = group_files.read(STORE_ENVIRONMENT)?.unwrap_or_default();
    let first_cluster = environment.lines().filter_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER="));
    let entries = first_cluster.flat_map(|cluster| cluster.split(','));

    let mut machines: BTreeSet<IpAddr> =
        entries.filter_map(|entry| ip_in(entry.split_once('=')?.1)).collect();
    machines.extend(unless_damaged(group_files.joined())?.unwrap_or_default().into_keys());

    let record = group_files.host.runner.last_record(settings.state_dir())?;
    let addresses = record.iter().flat_map(|record| record.copies.values());
    machines.extend(addresses.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.ip())));

    machines.remove(&settings.addresses().ip());
    Ok(machines)
}

fn peer_url(addresses: Addresses) -> String {
    format!("https://{}", addresses.store_peers())
}

pub(crate) fn ip_in(peer_url: &str) -> Option<IpAddr> {
    Some(peer_url.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip())
}

fn seat_of(seats: &[Seat], ip: IpAddr) -> Option<&Seat> {
    seats.iter().find(|seat| ip_in(&seat.peer_url) == Some(ip))
}

/// This machine's member.
pub(crate) struct Member<'a> {
    pub(crate) group_files: &'a GroupFiles,
    pub(crate) addresses: Addresses,
}

impl<'a> Member<'a> {
    /// `None` if the group has a store that `--lock` has named.
    pub(crate) fn of(group_files: &'a GroupFiles, settings: &Settings) -> Option<Self> {
        let addresses = settings.addresses();
        (settings.lock() == lock_url(group_files, addresses)).then_some(Self { group_files, addresses })
    }

    fn etcd(&self) -> &dyn Etcd {
        &*self.group_files.host.etcd
    }

    fn url_of(&self, ip: IpAddr) -> String {
        url(&self.group_files.directory(), self.addresses.at(ip))
    }

    fn first_working(&self, machines: impl IntoIterator<Item = IpAddr>) -> anyhow::Result<String> {
        let urls: Vec<_> = machines.into_iter().map(|ip| self.url_of(ip)).collect();
        self.etcd().first_working(&urls).context("no member of etcd has a quorum")
    }

    pub(crate) fn works(&self) -> bool {
        self.works_at(self.addresses.ip())
    }

    pub(crate) fn works_at(&self, ip: IpAddr) -> bool {
        self.first_working([ip]).is_ok()
    }

    /// The URL of a member that works: this one, or else another.
    pub(crate) fn entrance(&self, settings: &Settings) -> anyhow::Result<String> {
        let own = self.first_working([Ipv4Addr::LOCALHOST.into()]);
        own.or_else(|_| self.first_working(remembered_machines(self.group_files, settings)?))
    }

    pub(crate) fn has_data(&self) -> anyhow::Result<bool> {
        self.group_files.disk().exists(&self.group_files.store_directories()[0].join("member/wal"))
    }

    /// The machines whose members have ever started, as this member knows them.
    pub(crate) fn machines(&self) -> anyhow::Result<Vec<IpAddr>> {
        self.machines_at(&lock_url(self.group_files, self.addresses))
    }

    /// The oldest version of etcd among all members.
    pub(crate) fn version(&self) -> anyhow::Result<String> {
        self.etcd().version(&lock_url(self.group_files, self.addresses))
    }

    pub(crate) fn other_seats(&self, settings: &Settings) -> anyhow::Result<Vec<IpAddr>> {
        let mut machines = self.machines_at(&self.entrance(settings)?)?;
        machines.retain(|ip| *ip != self.addresses.ip());
        Ok(machines)
    }

    fn machines_at(&self, url: &str) -> anyhow::Result<Vec<IpAddr>> {
        let seats = self.etcd().seats(url)?;
        Ok(seats
            .iter()
            .filter(|seat| !seat.name.is_empty())
            .filter_map(|seat| ip_in(&seat.peer_url))
            .collect())
    }

    /// `None` until [`Self::certify`] has finished.
    pub(crate) fn authority(&self) -> anyhow::Result<Option<Authority>> {
        let files = self.group_files.read(AUTHORITY)?.zip(self.group_files.read(AUTHORITY_KEY)?);
        Ok(files.map(|(certificate, key)| Authority { certificate, key }))
    }

    /// Stores the authority on this machine, with a certificate for the machine's address.
    pub(crate) fn certify(&self, authority: &Authority) -> anyhow::Result<()> {
        let group_files = self.group_files;
        let key = usable_key(group_files.read(KEY)?)?;

        group_files.write(KEY, &key)?;
        group_files.write(CERTIFICATE, &authority.sign(self.addresses.ip(), &key)?)?;
        group_files.write(AUTHORITY_KEY, &authority.key)?;
        group_files.write(AUTHORITY, &authority.certificate)
    }

    pub(crate) fn forget_certificates(&self) -> anyhow::Result<()> {
        self.group_files.delete(&[AUTHORITY, AUTHORITY_KEY, CERTIFICATE, KEY])
    }

    /// Starts the first member.
    pub(crate) fn found(&self) -> anyhow::Result<()> {
        self.start("new", &[self.own_entry()])?;
        self.until_working()
    }

    /// Adds this member through the one at `inviter`, in place of the one at `replaced`.
    pub(crate) fn join(&self, inviter: IpAddr, replaced: Option<IpAddr>) -> anyhow::Result<()> {
        let ip = self.addresses.ip();
        let url = self.url_of(inviter);

        // A member that works is from an earlier attempt. Any other seat at our address is lost or damaged.
        let broken = (replaced.is_some() && !self.works()).then_some(ip);
        for lost in replaced.filter(|replaced| *replaced != ip).into_iter().chain(broken) {
            self.remove_seat(lost, || Ok(url.clone()))?;
        }

        let seats = self.take_seat(&url)?;
        let entry = |seat: &Seat| match ip_in(&seat.peer_url) == Some(ip) {
            true => self.own_entry(),
            false => format!("{:x}={}", seat.id, seat.peer_url),
        };
        self.start("existing", &seats.iter().map(entry).collect::<Vec<_>>())?;

        let promote = || match seat_of(&self.etcd().seats(&url)?, ip) {
            Some(seat) if seat.is_learner => self.etcd().promote(&url, seat.id),
            seat => seat
                .map(drop)
                .context("another machine has removed this machine's member of etcd: run this again"),
        };
        let ports = self.addresses.port_range();
        let unit = self.group_files.store_unit();
        self.group_files.host.retry(promote).with_context(|| {
            format!(
                "this machine's member of etcd does not catch up: open TCP ports {ports} between the machines, or see \
                 `journalctl -u {unit}`"
            )
        })?;
        self.until_working()
            .with_context(|| format!("if its data is damaged, run this with `--replace {ip}`"))
    }

    /// Returns all seats, once ours is among them.
    fn take_seat(&self, url: &str) -> anyhow::Result<Vec<Seat>> {
        let host = &self.group_files.host;
        let patient_until = host.clock.elapsed() + ABANDONED_AFTER;
        let mut is_cleared = false;

        let attempt = || {
            let seats = host.etcd.seats(url)?;
            if seat_of(&seats, self.addresses.ip()).is_some() {
                return Ok(seats);
            }

            // Data from an earlier seat would keep the member from starting.
            if !is_cleared {
                self.remove()?;
                is_cleared = true;
            }
            if let Some(learner) =
                seats.iter().find(|seat| seat.is_learner && host.clock.elapsed() > patient_until)
            {
                host.etcd.remove_seat(url, learner.id)?;
            }
            // A learner does not count towards the quorum, so a `join` that fails cannot stop the store.
            host.etcd.add_learner(url, &peer_url(self.addresses))?;
            host.etcd.seats(url)
        };
        host.retry(attempt).context(
            "etcd takes no new member: if a machine is lost for good, name it with --replace, or with \
             `standby-runner remove` on a machine of the group",
        )
    }

    /// Gives up this machine's seat, through the members at `others`. The last member has nobody to tell.
    pub(crate) fn resign(&self, others: &[IpAddr]) -> anyhow::Result<()> {
        if others.is_empty() {
            return Ok(());
        }

        // The others may have left meanwhile.
        let ip = self.addresses.ip();
        self.remove_seat(ip, || self.first_working(others.to_vec()).or_else(|_| self.first_working([ip])))
            .map(drop)
    }

    /// Returns whether the machine had a seat. The last seat stays, and ends with its data.
    pub(crate) fn remove_seat(
        &self,
        ip: IpAddr,
        entrance: impl Fn() -> anyhow::Result<String>,
    ) -> anyhow::Result<bool> {
        let mut had_seat = false;
        let attempt = || {
            let url = entrance()?;
            let seats = self.etcd().seats(&url)?;
            let Some(seat) = seat_of(&seats, ip).filter(|_| seats.len() > 1) else { return Ok(()) };

            had_seat = true;
            self.etcd().remove_seat(&url, seat.id)
        };

        let removed = self.group_files.host.retry(attempt);
        removed.with_context(|| {
            format!("cannot take {ip} out of etcd, which needs its other members for that")
        })?;
        Ok(had_seat)
    }

    /// Stops the member, and deletes its data.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        let group_files = self.group_files;
        // A member without a seat would wait for its former leader until systemd's timeout.
        group_files.kill_unit(&group_files.store_unit());
        group_files.remove_unit(&group_files.store_unit())?;
        group_files
            .store_directories()
            .iter()
            .try_for_each(|directory| group_files.disk().remove_durably(directory))
    }

    fn own_entry(&self) -> String {
        format!("{}={}", self.addresses.ip(), peer_url(self.addresses))
    }

    fn start(&self, state: &str, cluster: &[String]) -> anyhow::Result<()> {
        self.group_files.write(STORE_ENVIRONMENT, &self.environment(state, &cluster.join(",")))?;
        self.group_files.start_store(&self.etcd().program(None)?)
    }

    fn environment(&self, state: &str, cluster: &str) -> String {
        let credentials = Path::new("/run/credentials").join(self.group_files.store_unit());
        let [ca, cert, key] = CREDENTIALS.map(|name| credentials.join(name).display().to_string());
        let peers = peer_url(self.addresses);
        let clients = self.addresses.store_clients();
        let local_clients = self.addresses.at(Ipv4Addr::LOCALHOST.into()).store_clients();

        format!(
            "ETCD_NAME={name}\n\
             ETCD_DATA_DIR={data}\n\
             ETCD_LISTEN_PEER_URLS={peers}\n\
             ETCD_INITIAL_ADVERTISE_PEER_URLS={peers}\n\
             ETCD_LISTEN_CLIENT_URLS=https://{clients},https://{local_clients}\n\
             ETCD_ADVERTISE_CLIENT_URLS=https://{clients}\n\
             # These two count only at the first start.\n\
             ETCD_INITIAL_CLUSTER={cluster}\n\
             ETCD_INITIAL_CLUSTER_STATE={state}\n\
             ETCD_TRUSTED_CA_FILE={ca}\n\
             ETCD_CERT_FILE={cert}\n\
             ETCD_KEY_FILE={key}\n\
             ETCD_CLIENT_CERT_AUTH=true\n\
             ETCD_PEER_TRUSTED_CA_FILE={ca}\n\
             ETCD_PEER_CERT_FILE={cert}\n\
             ETCD_PEER_KEY_FILE={key}\n\
             ETCD_PEER_CLIENT_CERT_AUTH=true\n\
             # The lease has to outlast an election, and a member that returns must not cause one.\n\
             ETCD_ELECTION_TIMEOUT=500\n\
             ETCD_PRE_VOTE=true\n\
             # The lease's renewals would fill it.\n\
             ETCD_AUTO_COMPACTION_RETENTION=1h\n",
            name = self.addresses.ip(),
            data = self.group_files.store_directories()[1].display(),
        )
    }

    fn until_working(&self) -> anyhow::Result<()> {
        self.group_files.host.retry(|| {
            ensure!(
                self.works(),
                "etcd does not work: see `journalctl -u {}`",
                self.group_files.store_unit()
            );
            Ok(())
        })
    }
}
