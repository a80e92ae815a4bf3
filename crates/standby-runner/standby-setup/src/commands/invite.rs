//! Serves the machines that join with this machine's token. It runs as a unit, for as long as the token is valid.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use parking_lot::Mutex;
use serde_json::{Value, to_value};
use service_needs::Password;

use crate::commands::inviter::Inviter;
use crate::commands::switch;
use crate::data::state_dir::StateDir;
use crate::fit::place;
use crate::group_files::phase::{INVITATION, JOINED, Phase, Role, Switch, unfinished};
use crate::group_files::store::Member;
use crate::group_files::{GroupFiles, PUBLIC_ADDRESS};
use crate::host::terminal::spinner;
use crate::host::{Host, JoinServer, MOMENT};
use crate::offer::protocol::{Offer, Request, Secrets, Stage, Step};
use crate::offer::token::{Caller, Invitation, Token};
use crate::settings::{Addresses, Settings};

/// With the founder, these make the three machines that a store needs.
const MACHINES_TO_BEGIN: usize = 2;
/// Enough for the store to start, or to elect a leader.
const WAIT_FOR_STORE: Duration = Duration::from_secs(15);

/// `token`: replaces this machine's token, and prints the line to join with. With a `public_address`, that is for a
/// backup outside this machine's NAT.
///
/// # Errors
/// If this machine cannot let another in.
pub fn print_token(host: &Host, name: &str, public_address: Option<IpAddr>) -> anyhow::Result<()> {
    let (group_files, settings) = GroupFiles::existing(host, name)?;
    let role = match group_files.phase()? {
        phase if phase.role() == Role::Witness => {
            bail!("a witness does not know what the service needs: run this on another machine")
        }
        Phase::Leaving(_) => return Err(unfinished("leave")),
        Phase::Recovering => return Err(unfinished("recover")),
        phase @ (Phase::Founding
        | Phase::Switching(_)
        | Phase::PutBack
        | Phase::Restoring
        | Phase::Member
        | Phase::Witness) => phase.role(),
    };

    let exists = host.retry_for(WAIT_FOR_STORE, || {
        let status = group_files.status();
        let exists = status.exists.with_context(|| format!("no machine can join now: {}", status.advice))?;
        let is_reachable = place::has_address(host, settings.addresses().ip());
        ensure!(
            is_reachable && Member::of(&group_files, &settings).is_none_or(|member| member.works()),
            "this machine has a new address, or its member of etcd does not work: run `standby-runner token` on another machine"
        );
        Ok(exists)
    })?;
    ensure!(
        exists || role == Role::Founder,
        "the group is not complete yet: run this on the machine that ran `setup`"
    );

    let line = new_token(&group_files, &settings, public_address)?;
    let is_for_backup = group_files.is_alone(&settings) || public_address.is_some();
    let purpose = if is_for_backup { ", and add `--backup DIR` to it" } else { "" };
    host.say_lines(format!(
        "Run this on the new machine within an hour{purpose}. It replaces any earlier token of this machine.\n\n{line}"
    ));
    Ok(())
}

/// `token --revoke`: ends this machine's token. It needs neither the store nor another machine.
///
/// # Errors
/// If the token cannot be read or written.
pub fn revoke_token(host: &Host, name: &str) -> anyhow::Result<()> {
    let (group_files, _) = GroupFiles::existing(host, name)?;
    let _only_writer = group_files.lock_invitation()?;

    let Some(mut invitation) = group_files.read_json::<Invitation>(INVITATION)? else {
        host.say("This machine has no token. A token is revoked on the machine that has printed it.");
        return Ok(());
    };
    invitation.revoke();
    group_files.write_json(INVITATION, &invitation)?;

    if invitation.admitted.is_empty() {
        host.say("The token of this machine is revoked. Nobody has used it.");
    } else {
        host.say(format!(
            "The token of this machine is revoked. It was used by {}, and whoever has used it keeps the group's secret.",
            invitation.users()
        ));
    }
    Ok(())
}

/// Returns the line to join with, once it works.
pub(crate) fn new_token(
    group_files: &GroupFiles,
    settings: &Settings,
    public_address: Option<IpAddr>,
) -> anyhow::Result<String> {
    let host = &group_files.host;
    let public_address = remembered(group_files, settings, public_address)?;
    let addresses = settings.addresses();
    let token = Token::new(addresses.invitations(), host.clock.date());
    let seats = if group_files.phase()?.role() == Role::Founder && !group_files.is_alone(settings) {
        MACHINES_TO_BEGIN
    } else {
        1
    };

    let only_writer = group_files.lock_invitation()?;
    group_files.write_json(INVITATION, &Invitation::new(token.clone(), seats))?;
    drop(only_writer);

    // It may just be ending, because its last token has expired.
    let inviter = Inviter::new(host, token.clone(), addresses.ip())?;
    let responds = || {
        group_files.start_invitations()?;
        inviter.ask::<Stage>(Step::Progress)
    };
    host.retry(responds).with_context(|| {
        format!("no machine could join: see `journalctl -u {}`", group_files.invite_unit())
    })?;

    // This machine goes on using its own address, since many a NAT does not lead back in.
    Ok(format!("standby-runner join {}", token.reached_at(public_address.unwrap_or(addresses.ip()))))
}

/// Each token of a single server is for a backup, so the address that was given last holds for later ones.
fn remembered(
    group_files: &GroupFiles,
    settings: &Settings,
    given: Option<IpAddr>,
) -> anyhow::Result<Option<IpAddr>> {
    match given {
        _ if !group_files.is_alone(settings) => Ok(given),
        Some(address) => group_files.write_json(PUBLIC_ADDRESS, &address).map(|()| given),
        None => group_files.read_json(PUBLIC_ADDRESS),
    }
}

/// Waits for the switch of a group that has only this machine.
pub(crate) fn until_switched(group_files: &GroupFiles) -> anyhow::Result<()> {
    let host = &group_files.host;
    let _progress = spinner("copying the service's data, and restarting it under the runner");
    let Invitation { token, .. } = group_files.read_json(INVITATION)?.context("this machine has no token")?;
    let own_ip = token.address.ip();
    let inviter = Inviter::new(host, token, own_ip)?;

    loop {
        match host.retry(|| inviter.ask(Step::Progress))? {
            Stage::Switched => return Ok(()),
            Stage::Failed(explanation) => bail!(explanation),
            Stage::Waiting | Stage::Switching => host.clock.sleep(MOMENT),
        }
    }
}

/// `invite`: returns when the token has expired, and no switch is under way.
///
/// # Errors
/// If it cannot listen, or the switch cannot be completed. Its unit then starts it again.
pub fn invite(host: &Host, name: &str) -> anyhow::Result<()> {
    let invitations = Invitations::open(host, name)?;
    while invitations.is_needed()? {
        invitations.advance()?;
        host.clock.sleep(MOMENT);
    }
    Ok(())
}

pub(crate) struct Invitations {
    group_files: GroupFiles,
    stage: Mutex<Stage>,
    /// Held while a file is read, changed and written.
    changing: Mutex<()>,
    /// A machine has joined since the last look at whether there are enough.
    has_news: AtomicBool,
}

impl Invitations {
    /// Begins to respond in the background.
    pub(crate) fn open(host: &Host, name: &str) -> anyhow::Result<Arc<Self>> {
        let (group_files, settings) = GroupFiles::existing(host, name)?;
        let is_alone = group_files.is_alone(&settings);
        let stage = match group_files.phase()?.before_leaving() {
            Phase::Founding
            | Phase::Switching(Switch::CreateGroup | Switch::ReleaseService)
            | Phase::PutBack => {
                if is_alone || are_enough(&group_files.joined()?) {
                    Stage::Switching
                } else {
                    Stage::Waiting
                }
            }
            Phase::Switching(Switch::FirstStart | Switch::PutDataBack) if is_alone => Stage::Switching,
            Phase::Switching(_)
            | Phase::Restoring
            | Phase::Member
            | Phase::Witness
            | Phase::Recovering
            | Phase::Leaving(_) => Stage::Switched,
        };
        let invitations = Arc::new(Self {
            group_files,
            stage: Mutex::new(stage),
            changing: Mutex::default(),
            has_news: AtomicBool::new(true),
        });

        if invitations.is_needed()? {
            host.network.serve(settings.addresses().invitations(), invitations.clone())?;
        }
        Ok(invitations)
    }

    pub(crate) fn is_needed(&self) -> anyhow::Result<bool> {
        if self.is_switching()? {
            return Ok(true);
        }
        let invitation: Option<Invitation> = self.group_files.read_json(INVITATION)?;
        Ok(invitation
            .is_some_and(|invitation| !invitation.token.has_expired(self.group_files.host.clock.date())))
    }

    /// Takes the founder's switch as far as it can go now.
    pub(crate) fn advance(&self) -> anyhow::Result<()> {
        if self.has_news.swap(false, Ordering::SeqCst) {
            self.switch_if_complete()?;
        }
        if self.is_switching()? {
            switch::try_to_finish(&self.group_files)?;
        }
        Ok(())
    }

    fn switch_if_complete(&self) -> anyhow::Result<()> {
        let has_begun = match self.group_files.phase()? {
            Phase::Switching(_) => true,
            Phase::Founding | Phase::PutBack => false,
            Phase::Restoring | Phase::Member | Phase::Witness | Phase::Recovering | Phase::Leaving(_) => {
                return Ok(());
            }
        };

        let settings = self.settings()?;
        let mut present = self.group_files.joined()?;
        present.retain(|ip, _| self.responds(settings.addresses().at(*ip)));
        if !are_enough(&present) && !has_begun && !self.group_files.is_alone(&settings) {
            *self.stage.lock() = Stage::Waiting;
            return Ok(());
        }

        *self.stage.lock() = Stage::Switching;
        let reached = switch::run(&self.group_files, &settings)?;
        *self.stage.lock() = reached;
        Ok(())
    }

    fn is_switching(&self) -> anyhow::Result<bool> {
        Ok(matches!(self.group_files.phase()?, Phase::Switching(_)))
    }

    fn invitation(&self) -> anyhow::Result<Invitation> {
        self.group_files.read_json(INVITATION)?.context("this machine has no token")
    }

    fn settings(&self) -> anyhow::Result<Settings> {
        self.group_files.settings()?.context("this machine has left the group")
    }

    fn admit(&self, invitation: &mut Invitation, caller: &Caller) -> anyhow::Result<()> {
        invitation.admit(caller);
        self.group_files.write_json(INVITATION, invitation)?;

        tracing::info!(machine = %caller.machine, source = %caller.source, "a machine has used the token, and gets the group's secrets");
        Ok(())
    }

    fn secrets(&self) -> anyhow::Result<Secrets> {
        let settings = self.settings()?;
        let missing = |what: &str| {
            format!("the inviting machine has lost {what}: run `standby-runner token` on another")
        };
        let read = |file: &PathBuf| {
            self.group_files.disk().read(file)?.with_context(|| missing(&file.display().to_string()))
        };
        let authority = |member: Member<'_>| member.authority()?.with_context(|| missing("its certificates"));

        Ok(Secrets {
            secret: read(settings.secret_file())?,
            authority: Member::of(&self.group_files, &settings).map(authority).transpose()?,
            api_token: settings.api_token_file().map(read).transpose()?,
        })
    }

    fn offer(&self) -> anyhow::Result<Offer> {
        let group_files = &self.group_files;
        let settings = self.settings()?;
        let seated = match Member::of(group_files, &settings) {
            Some(member) => member.machines()?,
            None => Vec::new(),
        };

        let copies = group_files.status().machines;
        let known: BTreeSet<IpAddr> =
            copies.iter().filter_map(|machine| machine.ip()).chain(seated.clone()).collect();
        let alive = known.into_iter().filter(|ip| self.responds(settings.addresses().at(*ip))).collect();

        let top = match group_files.phase()?.role() {
            Role::Founder => PathBuf::from("/"),
            Role::Member | Role::Witness => StateDir::of(&group_files.host, &settings).data(),
        };
        let requirements = group_files.host.compatibility.requirements(&settings, &top)?;
        Ok(Offer {
            settings: settings.text().to_owned(),
            requirements,
            seated,
            store_version: Member::of(group_files, &settings).and_then(|member| member.version().ok()),
            alive,
            release: Some(daemon::release::own()),
        })
    }

    fn note_joined(&self, machine: IpAddr, is_witness: bool) -> anyhow::Result<()> {
        if self.group_files.phase()?.role() != Role::Founder {
            return Ok(());
        }

        let mut joined = self.group_files.joined()?;
        joined.insert(machine, is_witness);
        self.group_files.write_json(JOINED, &joined)?;

        // Before the response, so that the last machine does not take the group for incomplete.
        let mut stage = self.stage.lock();
        if are_enough(&joined) && *stage != Stage::Switched {
            *stage = Stage::Switching;
        }
        self.has_news.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Whether the runner or the store's member of a machine takes connections.
    fn responds(&self, machine: Addresses) -> bool {
        let network = &self.group_files.host.network;
        network.connects(machine.runner) || network.connects(machine.store_peers())
    }
}

impl JoinServer for Invitations {
    fn token(&self) -> anyhow::Result<Token> {
        Ok(self.invitation()?.token)
    }

    fn respond(&self, proved: &Token, source: IpAddr, request: &Request) -> anyhow::Result<Value> {
        let &Request { machine, step, proof, .. } = request;
        let caller = Caller { machine, source, proof };

        let changing = self.changing.lock();
        let admits = matches!(step, Step::Admit | Step::AdmitBackup);
        let _only_writer = admits.then(|| self.group_files.lock_invitation()).transpose()?;
        let mut invitation = self.invitation()?;
        ensure!(invitation.token.has_same_secret(proved), "the token was replaced just now: use the new one");

        // The copy of much data can outlast the token, and the command that waits for it here needs no seat.
        if !matches!(step, Step::Progress) || machine != proved.address.ip() {
            invitation.check(&caller, self.group_files.host.clock.date()).map_err(anyhow::Error::msg)?;
        }

        match step {
            Step::Describe => {
                drop(changing);
                Ok(to_value(self.offer()?)?)
            }
            Step::Admit => {
                self.admit(&mut invitation, &caller)?;
                Ok(to_value(self.secrets()?)?)
            }
            Step::AdmitBackup => {
                ensure!(
                    self.group_files.phase()?.role() != Role::Founder,
                    "the group has not taken the service over yet: let its machines join first, or set it up with --alone"
                );
                self.admit(&mut invitation, &caller)?;
                Ok(to_value(self.secrets()?.secret)?)
            }
            Step::File { index } => {
                ensure!(invitation.has_admitted(&caller), "{machine} has not been admitted");
                drop(changing);
                Ok(to_value(self.group_files.host.compatibility.file(&self.settings()?, index)?)?)
            }
            Step::Passwords => {
                ensure!(invitation.has_admitted(&caller), "{machine} has not been admitted");
                drop(changing);
                Ok(to_value(Password::of_users(&self.offer()?.requirements.logins)?)?)
            }
            Step::Joined { is_witness } => {
                ensure!(invitation.has_admitted(&caller), "{machine} has not been admitted");
                self.note_joined(machine, is_witness)?;
                Ok(Value::Null)
            }
            Step::Progress => Ok(to_value(&*self.stage.lock())?),
        }
    }
}

fn are_enough(joined: &BTreeMap<IpAddr, bool>) -> bool {
    joined.len() >= MACHINES_TO_BEGIN && joined.values().any(|is_witness| !is_witness)
}
