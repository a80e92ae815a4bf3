//! `join`: adds this machine to the group that a token leads to.

use std::net::IpAddr;

use anyhow::{Context, bail, ensure};
use service_needs::Password;

use crate::commands::arrival::Arrival;
use crate::commands::earlier::Earlier;
use crate::commands::inviter::Inviter;
use crate::data::state_dir::StateDir;
use crate::fit::{access, place, reachability};
use crate::group_files::phase::{NOTES, Role};
use crate::group_files::store::Member;
use crate::group_files::{API_TOKEN, GroupFiles, SECRET};
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::offer::compatibility::{Candidate, Comparison};
use crate::offer::protocol::{Offer, Secrets, Step};
use crate::offer::token::Token;
use crate::settings::{Choices, Settings};

/// What the operator has said to `join`.
#[derive(Debug, Default)]
pub struct JoinOptions {
    /// This machine's address, if it is not the one with which it reaches the inviting machine.
    pub address: Option<IpAddr>,
    /// The machine whose place this one takes: a lost one, or this one as it was before.
    pub replaced: Option<IpAddr>,
    /// Run only a member of the store.
    pub is_witness: bool,
    /// What is to differ from the inviting machine.
    pub choices: Choices,
    /// Go on even if the firewall would let other clients reach the service.
    pub ignores_firewall: bool,
    /// Go on even on a kind of machine on which a runner is not expected to work.
    pub ignores_platform: bool,
}

/// Checks that this machine could run the service, asks, gives it what it lacks, and joins.
///
/// # Errors
/// What is missing or has failed. This can be repeated.
pub fn join(host: &Host, token: &str, options: &JoinOptions) -> anyhow::Result<()> {
    let token: Token = token.parse()?;
    let ip = options.address.map_or_else(|| host.network.address_towards(Some(token.address.ip())), Ok)?;
    ensure!(
        ip != token.address.ip(),
        "this machine has made the token: run this on another one, or add `--backup DIR`"
    );
    place::check_address(host, ip)?;

    let inviter = Inviter::new(host, token, ip)?;
    let offer = inviter.offer()?;
    let mut settings = Settings::parse(&offer.settings)?.for_machine(ip)?;
    let group_files = GroupFiles::new(host, settings.id())?;
    let _only_installer = group_files.lock()?;
    ensure!(
        !group_files.is_alone(&settings),
        "{} was set up for one machine: add `--backup DIR`; for a failover, run `standby-runner leave` there, and then \
         `setup` without --alone",
        group_files.name
    );

    ensure!(
        Settings::parse(&offer.settings)?.addresses().ip() == inviter.ip(),
        "that token has a public address, and so is only for a backup: add `--backup DIR`, or get another with \
         `standby-runner token`"
    );

    let earlier = Earlier::find(&group_files)?;
    if let Some(earlier) = &earlier {
        settings = settings.with_choices_of(&earlier.settings.for_machine(ip)?)?;
    }
    settings =
        settings.with("secret-file", group_files.file(SECRET).display())?.with_choices(&options.choices)?;
    if !options.is_witness {
        settings = access::accept_closed_ports(host, settings, inviter.ip())?;
    }

    let joining = Joining { group_files: &group_files, settings, earlier, inviter, offer, options };
    joining.check_place()?;
    let comparison = joining.check_service()?;
    joining.show_plan(&comparison);
    host.operator.confirm()?;

    joining.install()?;
    if joining.earlier.is_some() {
        joining.state_dir().name_what_is_kept()?;
    }
    joining.arrival().follow()
}

struct Joining<'a> {
    group_files: &'a GroupFiles,
    settings: Settings,
    earlier: Option<Earlier<'a>>,
    inviter: Inviter<'a>,
    offer: Offer,
    options: &'a JoinOptions,
}

impl Joining<'_> {
    fn ip(&self) -> IpAddr {
        self.settings.addresses().ip()
    }

    /// An operator who names this machine's old address means this machine, whichever has that address now.
    fn replaced(&self) -> Option<IpAddr> {
        let named = self.options.replaced?;
        let means_this =
            self.earlier.as_ref().is_some_and(|earlier| earlier.has_lost_address(named, &self.offer));
        Some(if means_this { self.ip() } else { named })
    }

    fn role(&self) -> Role {
        if self.options.is_witness { Role::Witness } else { Role::Member }
    }

    fn state_dir(&self) -> StateDir<'_> {
        StateDir::of(&self.group_files.host, &self.settings)
    }

    fn data_bytes(&self) -> u64 {
        if self.options.is_witness { 0 } else { self.offer.requirements.data_bytes }
    }

    fn arrival(&self) -> Arrival<'_> {
        Arrival {
            group_files: self.group_files,
            inviter: &self.inviter,
            is_witness: self.options.is_witness,
            lost: self.replaced().filter(|replaced| *replaced != self.ip()),
            data_bytes: self.data_bytes(),
        }
    }

    /// Checks that this machine has room in the group, and the group on this machine.
    fn check_place(&self) -> anyhow::Result<()> {
        let Self { group_files, settings, offer, options, .. } = self;
        let ip = self.ip();

        if let Some(earlier) = &self.earlier {
            earlier.check(settings, self.role(), self.replaced(), offer)?;
        } else {
            place::check_unused(&group_files.host, settings)?;
            self.state_dir().check_room(self.data_bytes())?;
        }

        match Member::of(group_files, settings) {
            Some(member) => {
                group_files.host.etcd.program(offer.store_version.as_deref())?;
                let is_stale = offer.seated.contains(&ip) && !member.has_data()?;
                ensure!(
                    !is_stale || self.replaced().is_some(),
                    "the group had another machine at {ip}: add `--replace {ip}` if that is lost for good"
                );
            }
            None => ensure!(!options.is_witness, "this group uses an external store, so it needs no witness"),
        }
        if let Some(replaced) = self.replaced().filter(|replaced| *replaced != ip) {
            ensure!(
                !offer.alive.contains(&replaced),
                "{replaced} still responds: run `standby-runner leave` there instead"
            );
        }
        Ok(())
    }

    fn candidate(&self) -> anyhow::Result<Candidate<'_>> {
        Ok(Candidate {
            settings: &self.settings,
            other_groups: self.group_files.other_groups()?,
            wanted: &self.offer.requirements,
            inviter: self.inviter.ip(),
        })
    }

    fn check_service(&self) -> anyhow::Result<Comparison> {
        let Self { group_files, settings, .. } = self;
        let Host { service, compatibility, .. } = &group_files.host;
        if self.options.is_witness {
            return Ok(Comparison::default());
        }

        if !self.options.ignores_platform {
            service.check_platform(&settings.service())?;
        }
        place::check_directories(group_files, settings)?;
        place::check_tls_files(&group_files.host, settings)?;
        service.check_kernel(settings)?;
        reachability::check_could_take(group_files, settings)?;
        let comparison = compatibility.compare(&self.candidate()?)?;

        // The runner of an earlier membership may have the ports.
        if self.earlier.is_none()
            && let Some(port) = compatibility.taken_port(settings)?
        {
            bail!("another program listens on port {port}, which is the service's: stop it");
        }
        if !self.options.ignores_firewall {
            access::check_is_like(&group_files.host, settings, self.offer.requirements.admission.as_ref())?;
        }
        Ok(comparison)
    }

    fn show_plan(&self, comparison: &Comparison) {
        let host = &self.group_files.host;
        let place = self.options.replaced.map(|replaced| format!(", in place of the earlier {replaced}"));
        host.say(format!(
            "This machine, {}, joins the group {}{}.",
            self.ip(),
            self.group_files.name,
            place.as_deref().unwrap_or_default()
        ));

        if self.options.is_witness {
            return host.say("As a witness, it runs only a member of etcd.\n");
        }
        host.say(format!("It keeps its copy in {}.", self.settings.state_dir().display()));
        if self.earlier.is_some() && place.is_some() {
            host.say("Its earlier membership ends. A copy of this same group catches up, and any other is kept aside.");
        }
        host.say(
            "The service is stopped on this machine, and from then on runs only on the group's data. This \
             machine's own data is kept.\n",
        );
        comparison.show(host, &self.inviter.ip().to_string());
        host.say_list(
            &format!("The service checks passwords, so these users get those of {}:", self.inviter.ip()),
            &self.offer.requirements.logins,
        );
    }

    fn install(&self) -> anyhow::Result<()> {
        let Self { group_files, inviter, options, .. } = self;
        let progress = spinner("joining");
        let secrets: Secrets = inviter.use_token(Step::Admit)?;

        match (&self.earlier, self.replaced()) {
            (None, _) => group_files.delete(&NOTES)?,
            (Some(earlier), None) => earlier.check_is_same_group(&secrets)?,
            (Some(earlier), Some(_)) => earlier.end(&self.settings, &secrets, &self.offer)?,
        }

        if !options.is_witness {
            progress.set_message("preparing the service");
            let fetch = |index| inviter.ask_patiently(Step::File { index });
            let remarks = group_files.host.compatibility.adapt(&self.candidate()?, &fetch)?;
            progress.suspend(|| remarks.iter().for_each(|remark| group_files.host.say(remark)));
            self.take_passwords()?;
        }

        group_files.set_role(self.role())?;
        group_files.write(SECRET, &secrets.secret)?;
        let settings = self.with_api_token(&secrets)?;
        group_files.write_settings(&settings)?;

        if let Some((member, authority)) = Member::of(group_files, &settings).zip(secrets.authority) {
            progress.set_message("joining the store");
            member.certify(&authority)?;
            member.join(inviter.ip(), self.replaced())?;
        }

        if !options.is_witness {
            progress.set_message("starting the runner");
            group_files.start_runner()?;
        }
        inviter.ask_patiently(Step::Joined { is_witness: options.is_witness })
    }

    fn take_passwords(&self) -> anyhow::Result<()> {
        let logins = &self.offer.requirements.logins;
        if logins.is_empty() {
            return Ok(());
        }

        // The operator has agreed only to those of the plan.
        let passwords: Vec<Password> = self.inviter.ask_patiently(Step::Passwords)?;
        let mut agreed =
            passwords.iter().filter(|password| logins.iter().any(|user| user == password.user()));
        agreed.try_for_each(Password::install)
    }

    /// A machine that lacks the file of the API's token gets the inviting machine's.
    fn with_api_token(&self, secrets: &Secrets) -> anyhow::Result<Settings> {
        let Self { group_files, settings, .. } = self;
        match settings.api_token_file() {
            Some(file) if !self.options.is_witness && !group_files.disk().exists(file)? => {
                let missing =
                    || format!("the group's API needs {}: put it there, and run this again", file.display());
                group_files.write(API_TOKEN, secrets.api_token.as_ref().with_context(missing)?)?;
                settings.with("api.token-file", group_files.file(API_TOKEN).display())
            }
            _ => Ok(settings.clone()),
        }
    }
}
