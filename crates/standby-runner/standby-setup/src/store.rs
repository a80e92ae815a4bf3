//! The group's own etcd: one member on each machine, from the distribution's program.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use etcd_gateway::{Etcd, EtcdUrl, Limits, Seat};
use tokio::time::{Instant, sleep};

use crate::certificates::{AUTHORITY, CERTIFICATE, KEY};
use crate::home::{Home, remove_tree};
use crate::settings::{Addresses, Settings};
use crate::units::{self, STORE_ENVIRONMENT};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LARGEST_RESPONSE: usize = 1 << 20;
/// etcd refuses a change of members for five seconds after the last one, and while a new member catches up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// etcd has room for one learner. One that is still there after this time belongs to a `join` that was given up.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(250);

/// The value of `lock`. Each runner talks to its own machine's member, so no settings change when members do.
pub(crate) fn lock_url(home: &Home, addresses: Addresses) -> String {
    url(home, &[addresses.at(Ipv4Addr::LOCALHOST.into())])
}

fn url(home: &Home, members: &[Addresses]) -> String {
    let hosts: Vec<String> = members.iter().map(|member| member.store_clients().to_string()).collect();
    let [ca, cert, key] = [AUTHORITY, CERTIFICATE, KEY].map(|name| home.file(name).display().to_string());
    format!("etcd://{}?tls=1&ca={ca}&cert={cert}&key={key}", hosts.join(","))
}

/// Whether the group has its own etcd, and not a store that `--lock` has named.
pub(crate) fn is_managed(home: &Home, settings: &Settings) -> bool {
    settings.lock() == lock_url(home, settings.addresses())
}

pub(crate) fn find_etcd() -> anyhow::Result<PathBuf> {
    let mut candidates = ["/usr/local/bin/etcd", "/usr/bin/etcd"].into_iter().map(PathBuf::from);
    candidates
        .find(|path| path.is_file())
        .context("etcd is not installed: run `apt install etcd-server`, or the like")
}

fn peer_url(addresses: Addresses) -> String {
    format!("https://{}", addresses.store_peers())
}

fn ip_of(seat: &Seat) -> Option<IpAddr> {
    Some(seat.peer_url.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip())
}

/// This machine's member.
pub(crate) struct Member<'a> {
    pub(crate) home: &'a Home,
    pub(crate) addresses: Addresses,
}

impl Member<'_> {
    fn client(&self, members: &[IpAddr]) -> anyhow::Result<Etcd> {
        let members: Vec<Addresses> = members.iter().map(|ip| self.addresses.at(*ip)).collect();
        let limits = Limits { connect: REQUEST_TIMEOUT, body: LARGEST_RESPONSE };
        Ok(Etcd::new(EtcdUrl::parse(&url(self.home, &members), "")?.config(REQUEST_TIMEOUT, limits))?)
    }

    pub(crate) fn has_data(&self) -> bool {
        self.home.store_directories()[0].join("member/wal").exists()
    }

    /// The addresses of the machines whose members have ever started.
    pub(crate) async fn machines(&self) -> anyhow::Result<Vec<IpAddr>> {
        let seats = self.client(&[self.addresses.ip()])?.seats().await?;
        Ok(seats.iter().filter(|seat| !seat.name.is_empty()).filter_map(ip_of).collect())
    }

    /// Starts the first member.
    pub(crate) async fn found(&self) -> anyhow::Result<()> {
        self.start("new", &[self.own_entry()])?;
        self.until_working().await
    }

    /// Adds this member through the one at `inviter`, in place of the one at `replaced`.
    pub(crate) async fn join(&self, inviter: IpAddr, replaced: Option<IpAddr>) -> anyhow::Result<()> {
        let etcd = self.client(&[inviter])?;
        // With data, a seat at our own address is ours from an earlier attempt.
        if let Some(replaced) = replaced.filter(|ip| *ip != self.addresses.ip() || !self.has_data()) {
            remove_seat(&etcd, replaced).await?;
        }

        let seats = self.take_seat(&etcd).await?;
        let entry = |seat: &Seat| match ip_of(seat) == Some(self.addresses.ip()) {
            true => self.own_entry(),
            false => format!("{:x}={}", seat.id, seat.peer_url),
        };
        self.start("existing", &seats.iter().map(entry).collect::<Vec<_>>())?;

        let promote = async || match self.own_seat(&etcd.seats().await?) {
            Some(seat) if seat.is_learner => Ok(etcd.promote(seat.id).await?),
            seat => seat.map(drop).context("another machine has removed its seat: run this again"),
        };
        let ports = self.addresses.port_range();
        let advice = format!(
            "open TCP ports {ports} between the machines, or see `journalctl -u {}`",
            self.home.store_unit()
        );
        retry(promote)
            .await
            .with_context(|| format!("this machine's member of etcd does not catch up: {advice}"))?;
        self.until_working().await
    }

    /// Returns all seats, once ours is among them.
    async fn take_seat(&self, etcd: &Etcd) -> anyhow::Result<Vec<Seat>> {
        let began = Instant::now();
        let attempt = async || {
            let seats = etcd.seats().await?;
            if self.own_seat(&seats).is_some() {
                return Ok(seats);
            }
            if let Some(learner) =
                seats.iter().find(|seat| seat.is_learner && began.elapsed() > ABANDONED_AFTER)
            {
                etcd.remove_member(learner.id).await?;
            }

            // Data from an earlier seat would keep the member from starting.
            if self.has_data() {
                self.remove()?;
            }
            etcd.add_learner(&peer_url(self.addresses)).await?;
            Ok(etcd.seats().await?)
        };
        retry(attempt)
            .await
            .context("etcd takes no new member: if a machine is lost for good, name it with --replace")
    }

    fn own_seat<'a>(&self, seats: &'a [Seat]) -> Option<&'a Seat> {
        seats.iter().find(|seat| ip_of(seat) == Some(self.addresses.ip()))
    }

    /// Gives up this machine's seat, through the members at `others`. The last member has nobody to tell.
    pub(crate) async fn resign(&self, others: &[IpAddr]) -> anyhow::Result<()> {
        if others.is_empty() {
            return Ok(());
        }
        remove_seat(&self.client(others)?, self.addresses.ip()).await
    }

    /// Stops the member, and deletes its data.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        // A member without a seat would wait for its former leader until systemd's timeout.
        units::kill(&self.home.store_unit());
        units::remove(&self.home.store_unit())?;
        self.home.store_directories().iter().try_for_each(|directory| remove_tree(directory))
    }

    fn own_entry(&self) -> String {
        format!("{}={}", self.addresses.ip(), peer_url(self.addresses))
    }

    fn start(&self, state: &str, cluster: &[String]) -> anyhow::Result<()> {
        self.home.write(STORE_ENVIRONMENT, &self.environment(state, &cluster.join(",")))?;
        self.home.start_store(&find_etcd()?)
    }

    fn environment(&self, state: &str, cluster: &str) -> String {
        let credentials = Path::new("/run/credentials").join(self.home.store_unit());
        let [ca, cert, key] =
            [AUTHORITY, CERTIFICATE, KEY].map(|name| credentials.join(name).display().to_string());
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
            data = self.home.store_directories()[1].display(),
        )
    }

    async fn until_working(&self) -> anyhow::Result<()> {
        let etcd = self.client(&[self.addresses.ip()])?;
        let read = retry(async || Ok(etcd.get(b"health").await?)).await;
        read.map(drop)
            .with_context(|| format!("etcd does not work: see `journalctl -u {}`", self.home.store_unit()))
    }
}

async fn remove_seat(etcd: &Etcd, ip: IpAddr) -> anyhow::Result<()> {
    let attempt = async || {
        let seats = etcd.seats().await?;
        let Some(seat) = seats.iter().find(|seat| ip_of(seat) == Some(ip)) else { return Ok(()) };
        ensure!(seats.len() > 1, "it is the last member");
        Ok(etcd.remove_member(seat.id).await?)
    };
    retry(attempt)
        .await
        .with_context(|| format!("cannot take {ip} out of etcd, which needs its other members for that"))
}

/// Repeats an attempt until it succeeds, or returns its last error.
pub(crate) async fn retry<T>(attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < CHANGE_TIMEOUT => sleep(RETRY).await,
            result => return result,
        }
    }
}
