//! Serves the machines that join with this machine's token. It runs as a unit, for as long as the token is valid.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use serde_json::{Value, to_value};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::certificates::Authority;
use crate::home::{Home, Role};
use crate::protocol::{
    self, HANDSHAKE_TIMEOUT, Inviter, Offer, RESPONSE_TIMEOUT, Request, Secrets, Stage, Step,
};
use crate::requirements::Requirements;
use crate::settings::{Addresses, Settings};
use crate::store::{self, Member, retry};
use crate::switch;
use crate::terminal::say;
use crate::token::{Invitation, Token};

const INVITATION: &str = "invitation.json";
/// On the founder: each machine that has joined so far, and whether it is a witness.
const JOINED: &str = "joined.json";
/// With the founder, these make the three machines that a store needs.
const MACHINES_TO_BEGIN: usize = 2;
const MOST_CONNECTIONS: usize = 64;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// `token`: replaces this machine's token, and prints the line to join with.
///
/// # Errors
/// If this machine cannot let another in.
pub async fn print_token(name: &str) -> anyhow::Result<()> {
    let (home, settings) = Home::existing(name)?;
    let role = home.role();
    ensure!(
        role != Some(Role::Witness),
        "a witness does not know what the service needs: run this on another machine"
    );
    if role == Some(Role::Member) {
        let status = home.status().await?;
        ensure!(
            status.exists != Some(false),
            "the group is not complete yet: run this on the machine that ran `setup`"
        );
    }

    let line = new_token(&home, &settings).await?;
    say(format!(
        "Run this on the new machine within an hour. It replaces any earlier token of this machine.\n\n{line}"
    ));
    Ok(())
}

/// Returns the line to join with, once it works.
pub(crate) async fn new_token(home: &Home, settings: &Settings) -> anyhow::Result<String> {
    let addresses = settings.addresses();
    let token = Token::new(addresses.invitations(), SystemTime::now());
    let seats = if home.role() == Some(Role::Founder) { MACHINES_TO_BEGIN } else { 1 };
    home.write_json(INVITATION, &Invitation { token: token.clone(), seats, admitted: Vec::new() })?;

    // It may just be ending, because its last token has expired.
    let inviter = Inviter::new(token.clone(), addresses.ip())?;
    home.start_invitations()?;
    let responds = async || match inviter.ask::<Stage>(Step::Progress).await {
        Err(error) => home.start_invitations().and(Err(error)),
        stage => stage,
    };
    retry(responds)
        .await
        .with_context(|| format!("no machine could join: see `journalctl -u {}`", home.invite_unit()))?;
    Ok(format!("standby-runner join {token}"))
}

/// `invite`: returns when the token has expired, and no switch is under way.
///
/// # Errors
/// If it cannot listen, or the switch cannot be completed. Its unit then starts it again.
pub async fn invite(name: &str) -> anyhow::Result<()> {
    let (home, settings) = Home::existing(name)?;
    let stage = match home.role() {
        Some(Role::Founder) if are_enough(&joined(&home)) => Stage::Switching,
        Some(Role::Founder) => Stage::Waiting,
        _ => Stage::Switched,
    };
    let host = Arc::new(Host {
        home,
        stage: watch::Sender::new(stage),
        changing: Mutex::default(),
        joined: Notify::new(),
    });

    let address = settings.addresses().invitations();
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    tokio::spawn(accept_all(host.clone(), listener));

    host.joined.notify_one();
    while host.invitation().is_ok_and(|invitation| !invitation.token.has_expired(SystemTime::now()))
        || switch::has_begun(&host.home)
    {
        if timeout(LOOK_EVERY, host.joined.notified()).await.is_ok() {
            host.switch_if_complete().await?;
        }
    }
    Ok(())
}

async fn accept_all(host: Arc<Host>, listener: TcpListener) {
    let connections = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    let mut known_keys = None;
    while let Ok(permit) = connections.clone().acquire_owned().await {
        let accepted = listener.accept().await;
        let (Ok((socket, from)), Ok(Invitation { token, .. })) = (accepted, host.invitation()) else {
            sleep(LOOK_EVERY).await;
            continue;
        };

        // `token` may have replaced it. Deriving keys is slow on purpose, so a stranger must not cause that.
        if known_keys.as_ref().is_none_or(|(known, _)| *known != token) {
            known_keys = token.keys().ok().map(|keys| (token, keys));
        }
        let Some((token, keys)) = known_keys.clone() else { continue };

        let host = host.clone();
        tokio::spawn(async move {
            let served = async {
                let mut stream = timeout(HANDSHAKE_TIMEOUT, keys.accept(socket)).await??;
                let request = timeout(HANDSHAKE_TIMEOUT, protocol::receive(&mut stream)).await??;
                let response = host.respond(&token, request).await.map_err(|error| format!("{error:#}"));
                timeout(RESPONSE_TIMEOUT, protocol::send(&mut stream, &response)).await?
            };
            if let Err(error) = served.await {
                tracing::debug!(%from, %error, "a connection has failed");
            }
            drop(permit);
        });
    }
}

struct Host {
    home: Home,
    stage: watch::Sender<Stage>,
    /// Held while a file is read, changed and written.
    changing: Mutex<()>,
    joined: Notify,
}

impl Host {
    fn invitation(&self) -> anyhow::Result<Invitation> {
        self.home.read_json(INVITATION).context("this machine has no token")
    }

    fn settings(&self) -> anyhow::Result<Settings> {
        Home::existing(&self.home.name).map(|(_, settings)| settings)
    }

    /// `proved` is the token that the other end has shown.
    async fn respond(&self, proved: &Token, Request { machine, step }: Request) -> anyhow::Result<Value> {
        let changing = self.changing.lock().await;
        let mut invitation = self.invitation()?;
        ensure!(invitation.token == *proved, "the token was replaced just now: use the new one");
        invitation.check(machine, SystemTime::now()).map_err(anyhow::Error::msg)?;

        match step {
            Step::Describe => {
                drop(changing);
                Ok(to_value(self.offer().await?)?)
            }
            Step::Admit => {
                if !invitation.admitted.contains(&machine) {
                    invitation.admitted.push(machine);
                    self.home.write_json(INVITATION, &invitation)?;
                }
                tracing::info!(%machine, "a machine has used the token, and gets the group's secrets");
                Ok(to_value(self.secrets()?)?)
            }
            Step::Joined { is_witness } => {
                ensure!(invitation.admitted.contains(&machine), "{machine} has not been admitted");
                self.note_joined(machine, is_witness)?;
                Ok(Value::Null)
            }
            Step::Progress => Ok(to_value(self.stage.borrow().clone())?),
        }
    }

    fn secrets(&self) -> anyhow::Result<Secrets> {
        let settings = self.settings()?;
        let authority =
            store::is_managed(&self.home, &settings).then(|| Authority::read(&self.home)).transpose()?;
        Ok(Secrets { secret: std::fs::read_to_string(settings.secret_file())?, authority })
    }

    async fn offer(&self) -> anyhow::Result<Offer> {
        let settings = self.settings()?;
        let addresses = settings.addresses();
        let seated = match store::is_managed(&self.home, &settings) {
            true => Member { home: &self.home, addresses }.machines().await?,
            false => Vec::new(),
        };

        let copies = self.home.status().await?.machines;
        let mut alive = Vec::new();
        for ip in seated.iter().copied().chain(copies.iter().filter_map(|machine| machine.ip())) {
            if !alive.contains(&ip) && responds(addresses.at(ip)).await {
                alive.push(ip);
            }
        }

        let is_founder = self.home.role() == Some(Role::Founder);
        let described = settings.clone();
        let requirements =
            threads::blocking(move || Requirements::of_this_machine(&described, is_founder)).await?;
        Ok(Offer { settings: settings.text().to_owned(), requirements, seated, alive })
    }

    fn note_joined(&self, machine: IpAddr, is_witness: bool) -> anyhow::Result<()> {
        if self.home.role() != Some(Role::Founder) {
            return Ok(());
        }

        let mut joined = joined(&self.home);
        joined.insert(machine, is_witness);
        self.home.write_json(JOINED, &joined)?;

        // Before the response, so that the last machine does not take the group for incomplete.
        if are_enough(&joined) {
            self.stage.send_replace(Stage::Switching);
        }
        self.joined.notify_one();
        Ok(())
    }

    async fn switch_if_complete(&self) -> anyhow::Result<()> {
        if self.home.role() != Some(Role::Founder) && !switch::has_begun(&self.home) {
            return Ok(());
        }

        let settings = self.settings()?;
        let mut present = BTreeMap::new();
        for (ip, is_witness) in joined(&self.home) {
            if responds(settings.addresses().at(ip)).await {
                present.insert(ip, is_witness);
            }
        }
        if !are_enough(&present) && !switch::has_begun(&self.home) {
            self.stage.send_replace(Stage::Waiting);
            return Ok(());
        }

        self.stage.send_replace(Stage::Switching);
        let copies = 1 + joined(&self.home).values().filter(|is_witness| !**is_witness).count();
        switch::run(&self.home, &settings, copies, &self.stage).await
    }
}

fn joined(home: &Home) -> BTreeMap<IpAddr, bool> {
    home.read_json(JOINED).unwrap_or_default()
}

fn are_enough(joined: &BTreeMap<IpAddr, bool>) -> bool {
    joined.len() >= MACHINES_TO_BEGIN && joined.values().any(|is_witness| !is_witness)
}

/// Whether the runner or the store's member of a machine takes connections.
async fn responds(machine: Addresses) -> bool {
    let connects =
        async |address| matches!(timeout(LOOK_EVERY, TcpStream::connect(address)).await, Ok(Ok(_)));
    connects(machine.runner).await || connects(machine.store_peers()).await
}
