//! `join`: adds this machine to the group that a token leads to.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use managed_service::sockets;
use tokio::time::{Instant, sleep};

use crate::home::{Home, Role, write_durably};
use crate::protocol::{Inviter, Offer, Secrets, Stage, Step};
use crate::requirements::check_room;
use crate::runner::Status;
use crate::settings::Settings;
use crate::setup::address_towards;
use crate::store::{self, Member, retry};
use crate::terminal::{byte_bar, confirm, say, say_list, spinner};
use crate::token::Token;
use crate::units;

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// The group goes on without this command, so it only waits while something happens.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(90);

/// What the operator has said to `join`.
#[derive(Debug)]
pub struct JoinOptions {
    /// This machine's address, if it is not the one with which it reaches the inviting machine.
    pub address: Option<IpAddr>,
    /// A lost machine, whose place this one takes.
    pub replaced: Option<IpAddr>,
    /// Run only a member of the store.
    pub is_witness: bool,
    /// Do not ask.
    pub is_confirmed: bool,
}

/// Checks that this machine could run the service, asks, and joins.
///
/// # Errors
/// What is missing or has failed. This can be repeated.
pub async fn join(token: &str, options: JoinOptions) -> anyhow::Result<()> {
    let token: Token = token.parse()?;
    let ip = options.address.map_or_else(|| address_towards(token.address.ip()), Ok)?;
    ensure!(ip != token.address.ip(), "this machine has made the token: run this on another one");

    let inviter = Inviter::new(token, ip)?;
    let offer: Offer = inviter.ask_patiently(Step::Describe).await?;
    let settings = Settings::parse(&offer.settings)?.for_machine(ip)?;
    let home = Home::new(settings.id())?;
    let _only_installer = home.lock()?;

    let joining = Joining { home, settings, inviter, offer, options };
    joining.check_place()?;
    let differences = joining.check_service()?;
    joining.show_plan(&differences);
    confirm(joining.options.is_confirmed)?;

    joining.install().await?;
    joining.follow().await
}

struct Joining {
    home: Home,
    settings: Settings,
    inviter: Inviter,
    offer: Offer,
    options: JoinOptions,
}

impl Joining {
    fn role(&self) -> Role {
        if self.options.is_witness { Role::Witness } else { Role::Member }
    }

    fn member(&self) -> Option<Member<'_>> {
        store::is_managed(&self.home, &self.settings)
            .then(|| Member { home: &self.home, addresses: self.settings.addresses() })
    }

    /// Checks that this machine has room in the group, and the group on this machine.
    fn check_place(&self) -> anyhow::Result<()> {
        let Self { home, settings, offer, options, .. } = self;
        let ip = settings.addresses().ip();
        let is_repeated = home.settings_file().exists();

        if is_repeated {
            let is_same = home.role() == Some(self.role())
                && home.settings()?.is_some_and(|own| own.addresses() == settings.addresses());
            ensure!(
                is_same,
                "this machine is in a group {} already: run `standby-runner leave` first",
                home.name
            );
        } else {
            if let Some(busy) = settings.addresses().first_busy() {
                bail!(
                    "cannot listen on {busy}, which the group needs: stop the program that has it, or correct --address"
                );
            }
            let is_unused =
                settings.state_dir().read_dir().map_or(true, |mut entries| entries.next().is_none());
            ensure!(
                is_unused,
                "{} has files of an earlier group: move them away",
                settings.state_dir().display()
            );
            check_room(
                settings.state_dir(),
                if options.is_witness { 0 } else { offer.requirements.data_bytes },
            )?;
        }

        match self.member() {
            Some(member) => {
                store::find_etcd()?;
                let is_stale =
                    offer.seated.contains(&ip) && !member.has_data() && options.replaced != Some(ip);
                ensure!(
                    !is_stale,
                    "the group had another machine at {ip}: add `--replace {ip}` if that is lost for good"
                );
            }
            None => ensure!(
                !options.is_witness,
                "this group has a store of its own choice, so it needs no witness"
            ),
        }
        if let Some(replaced) = options.replaced.filter(|replaced| *replaced != ip) {
            ensure!(
                !offer.alive.contains(&replaced),
                "{replaced} still responds: run `standby-runner leave` there instead"
            );
        }
        Ok(())
    }

    fn check_service(&self) -> anyhow::Result<Vec<String>> {
        if self.options.is_witness {
            return Ok(Vec::new());
        }
        let differences = self.offer.requirements.check(&self.settings, &self.inviter.ip().to_string())?;

        // While the service or its runner is up, the ports are theirs.
        if self.settings.plan()?.running_parts()?.is_empty() && !units::is_active(&self.home.runner_unit()) {
            let is_public = |number| self.settings.port_numbers().any(|public| public == number);
            if let Some(socket) = sockets::listeners().iter().find(|socket| is_public(socket.port)) {
                bail!("another program listens on port {}, which is the service's: stop it", socket.port);
            }
        }
        Ok(differences)
    }

    fn show_plan(&self, differences: &[String]) {
        let ip = self.settings.addresses().ip();
        let place = self
            .options
            .replaced
            .map(|replaced| format!(", in place of the lost {replaced}"))
            .unwrap_or_default();
        say(format!("This machine, {ip}, joins the group {}{place}.", self.home.name));

        if self.options.is_witness {
            return say("As a witness, it runs only a member of etcd.\n");
        }
        say(
            "The service is stopped here, and from then on runs only on the group's data. This machine's own files stay where they are.\n",
        );
        say_list("These are not mirrored, so the service would change with them in a failover:", differences);
    }

    async fn install(&self) -> anyhow::Result<()> {
        let Self { home, settings, inviter, options, .. } = self;
        let progress = spinner("joining");
        let Secrets { secret, authority } = inviter.ask_patiently(Step::Admit).await?;

        // Another secret means another group of the same name, whose data must not be mixed with ours.
        let own_secret =
            std::fs::read_to_string(settings.secret_file()).ok().filter(|_| home.settings_file().exists());
        ensure!(
            own_secret.is_none_or(|own| own == secret),
            "this machine is in another group {}: run `standby-runner leave` first",
            home.name
        );

        home.set_role(self.role())?;
        write_durably(settings.secret_file(), &secret, 0o600)?;
        home.write_settings(settings)?;

        if let Some((member, authority)) = self.member().zip(authority) {
            progress.set_message("joining the store");
            authority.install(home, settings.addresses().ip())?;
            member.join(inviter.ip(), options.replaced).await?;
        }
        if let Some(replaced) = options.replaced {
            retry(async || self.forget(replaced).await).await?;
        }

        if !options.is_witness {
            progress.set_message("starting the runner");
            home.start_runner()?;
        }
        inviter.ask_patiently(Step::Joined { is_witness: options.is_witness }).await
    }

    /// Takes a lost machine off the group's list.
    async fn forget(&self, lost: IpAddr) -> anyhow::Result<()> {
        let status = self.home.status().await?;
        ensure!(status.exists.is_some(), "{}", status.advice);

        match status.machine(lost).filter(|machine| !machine.responds()) {
            Some(machine) => self.home.call(&["remove", &machine.address]).await,
            None => Ok(()),
        }
    }

    /// Stays until the group has what this machine brings.
    async fn follow(&self) -> anyhow::Result<()> {
        let founder = self.inviter.ip();
        let progress = spinner("joining");
        loop {
            match retry(async || self.inviter.ask(Step::Progress).await).await? {
                Stage::Switching => {
                    progress.set_message(format!(
                        "{founder} copies the service's data, and restarts it under the runner"
                    ));
                    sleep(LOOK_EVERY).await;
                }
                Stage::Switched => break,
                Stage::Failed(why) => bail!(
                    "the service still runs on {founder} alone, because {why}; correct that, and run this again"
                ),
                Stage::Waiting => {
                    drop(progress);
                    say(
                        "This machine has joined. The group takes the service over when one more has run the same line.",
                    );
                    return Ok(());
                }
            }
        }
        drop(progress);

        let status = self.until_whole().await?;
        if status.lacks_third_machine() && self.has_arrived(&status) {
            say("This machine has joined. No machine can be lost until a third one has joined too.");
            return Ok(());
        }
        if status.min_copies == 1 {
            say(
                "With two copies, the primary responds alone while the other is away. What it writes then is lost with its disk.",
            );
        }
        ensure!(
            status.is_whole,
            "this machine has joined, but the group is not whole yet: {}",
            status.advice
        );
        say(format!("This machine has joined. {}", status.advice));
        Ok(())
    }

    /// Whether this machine has the data, or needs none.
    fn has_arrived(&self, status: &Status) -> bool {
        let own = status.machine(self.settings.addresses().ip());
        self.options.is_witness || own.is_some_and(|own| own.in_sync)
    }

    async fn until_whole(&self) -> anyhow::Result<Status> {
        let ip = self.settings.addresses().ip();
        let progress = byte_bar("copying the data", self.offer.requirements.data_bytes);

        let mut last_change = (Instant::now(), 0);
        loop {
            let status = self.home.status().await?;
            let sent_bytes = status
                .machines
                .iter()
                .filter_map(|machine| machine.refill.as_ref())
                .map(|refill| refill.sent_bytes)
                .sum();
            if sent_bytes != last_change.1 {
                last_change = (Instant::now(), sent_bytes);
            }

            let own = status.machine(ip);
            progress.set_position(
                own.and_then(|own| own.refill.as_ref())
                    .map_or(progress.position(), |refill| refill.sent_bytes),
            );
            let is_final =
                self.has_arrived(&status) && !self.home.raise_min_copies(&status).await.unwrap_or(true);

            let is_hopeless = own.is_some_and(|own| own.in_sync && own.obstacle.is_some())
                && last_change.0.elapsed() > LONGEST_STANDSTILL / 6;
            let is_done = is_final && (status.is_whole || status.lacks_third_machine());
            if is_done || is_hopeless || last_change.0.elapsed() > LONGEST_STANDSTILL {
                return Ok(status);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
