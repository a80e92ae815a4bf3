//! `setup`: prepares the machine that has the data. The service runs on as before.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use managed_service::Service;

use crate::certificates::Authority;
use crate::home::{Home, Role, SECRET, settings_on_this_machine};
use crate::invite::new_token;
use crate::requirements::{check_host, check_room, places_of_settings, size_of};
use crate::settings::{Addresses, Draft, Settings, plan_of};
use crate::store::{self, Member};
use crate::survey::Survey;
use crate::switch;
use crate::terminal::{confirm, say, say_list, spinner};

/// An address for documentation, which only the default route covers.
const ANYWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// What the operator has said to `setup`.
#[derive(Debug)]
pub struct SetupOptions {
    /// Units or a compose project.
    pub service: Service,
    /// The group's name, if it is not to be the service's.
    pub name: Option<String>,
    /// Directories to mirror beside those that are found.
    pub directories: Vec<PathBuf>,
    /// This machine's address, if it is not that of the default route.
    pub address: Option<IpAddr>,
    /// An existing store, in place of an etcd of the group's own.
    pub lock: Option<String>,
    /// Do not ask.
    pub is_confirmed: bool,
}

/// The address with which this machine would reach another. No packet is sent.
pub(crate) fn address_towards(other: IpAddr) -> anyhow::Result<IpAddr> {
    let socket = UdpSocket::bind(if other.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect((other, 1)).context("cannot tell this machine's address: name it with --address")?;
    Ok(socket.local_addr()?.ip())
}

/// Shows the plan, asks, and prints the line with which the other machines join.
///
/// # Errors
/// What is missing or has failed. The service still runs then, and this can be repeated.
pub async fn setup(options: SetupOptions) -> anyhow::Result<()> {
    let plan = plan_of("new", &options.service)?;
    let description = plan.describe()?;
    let home = Home::new(options.name.as_deref().unwrap_or(&description.name))?;
    let _only_installer = home.lock()?;

    let earlier = earlier_attempt(&home, &options.service)?;
    ensure!(
        !plan.running_parts()?.is_empty(),
        "the service does not run, so its ports and files cannot be seen: start it"
    );
    ensure!(!plan.is_under_runner(), "the service runs under a runner already: see `standby-runner status`");
    let addresses = match &earlier {
        Some(earlier) => earlier.addresses(),
        None => Addresses::choose(
            options.address.map_or_else(|| address_towards(ANYWHERE), Ok)?,
            &ports_of_other_groups(),
        )?,
    };
    ensure!(
        !addresses.ip().is_loopback() && !addresses.ip().is_unspecified(),
        "other machines cannot reach {}: correct --address",
        addresses.ip()
    );

    let survey = Survey::take(&description, &options.directories, addresses.ip())?;
    let lock = options.lock.clone().unwrap_or_else(|| store::lock_url(&home, addresses));
    let draft = Draft {
        id: &home.name,
        secret_file: home.file(SECRET),
        state_dir: home.default_state_dir(),
        addresses,
        lock,
        service: &options.service,
        directories: &survey.directories,
        ports: &survey.ports,
    };
    let settings = draft.into_settings()?;

    // Machines may have joined with the earlier settings.
    let is_changed = earlier.is_some_and(|earlier| earlier.text() != settings.text());
    ensure!(
        !is_changed,
        "{} has other settings from an earlier `setup`: run `standby-runner token` to go on with those, or `standby-runner leave` to start again",
        home.name
    );

    check_host(&settings)?;
    let bytes = size_of(settings.directories());
    check_room(settings.state_dir(), bytes)?;
    if options.lock.is_none() {
        store::find_etcd()?;
    }

    let own_settings = places_of_settings(&description, settings.directories());
    show_plan(&home, &settings, &survey, &own_settings, bytes);
    confirm(options.is_confirmed)?;
    let line = install(&home, &settings).await?;

    say(
        "The service runs as before until two more machines have joined. Install it on them, and run this there within an hour:\n",
    );
    say(line);
    Ok(())
}

/// The settings of a `setup` that was interrupted, or whose token has expired.
fn earlier_attempt(home: &Home, service: &Service) -> anyhow::Result<Option<Settings>> {
    let name = &home.name;
    let has_settings = home.settings_file().exists();
    if !has_settings {
        let is_unused =
            home.default_state_dir().read_dir().map_or(true, |mut entries| entries.next().is_none());
        ensure!(
            is_unused,
            "{} has files of an earlier group: move them away, or choose another --id",
            home.default_state_dir().display()
        );
        return Ok(None);
    }

    match home.settings().ok().flatten() {
        Some(earlier)
            if home.role() == Some(Role::Founder)
                && !switch::has_begun(home)
                && earlier.service() == *service =>
        {
            Ok(Some(earlier))
        }
        _ => bail!(
            "this machine is in a group {name} already: see `standby-runner status`, or choose another --id"
        ),
    }
}

fn ports_of_other_groups() -> Vec<u16> {
    settings_on_this_machine().iter().map(|settings| settings.addresses().runner.port()).collect()
}

fn show_plan(home: &Home, settings: &Settings, survey: &Survey, own_settings: &[PathBuf], bytes: u64) {
    let addresses = settings.addresses();
    say(format!("The group {} begins on this machine, {}.\n", home.name, addresses.ip()));

    let heading =
        format!("These directories will be mirrored ({}). Add others with --dir:", HumanBytes(bytes));
    say_list(&heading, settings.directories().iter().map(|directory| directory.display()));
    say_list("Every machine will accept clients at these ports:", settings.ports());
    say_list(
        "Each machine keeps its own settings in these. Keep them equal, or mirror a directory with --dir:",
        own_settings.iter().map(|place| place.display()),
    );
    say_list("This will not be protected:", &survey.not_covered);

    let store =
        if store::is_managed(home, settings) { ", where each also runs a member of etcd" } else { "" };
    say(format!(
        "The machines reach each other at TCP ports {}{store}.\n\
         When the last has joined, the service is restarted once. Its original files stay where they are.\n\
         Databases on other hosts are not moved, so let them accept all machines.\n",
        addresses.port_range()
    ));
}

async fn install(home: &Home, settings: &Settings) -> anyhow::Result<String> {
    let _progress = spinner("setting up");
    let addresses = settings.addresses();

    // The role and the settings come first, because `leave` needs them to undo the rest.
    home.set_role(Role::Founder)?;
    home.write_settings(settings)?;
    if !home.file(SECRET).exists() {
        let secret: String = rand::random::<[u8; 32]>().iter().map(|byte| format!("{byte:02x}")).collect();
        home.write(SECRET, &format!("{secret}\n"))?;
    }

    if store::is_managed(home, settings) {
        Authority::read(home).or_else(|_| Authority::generate())?.install(home, addresses.ip())?;
        Member { home, addresses }.found().await?;
    }
    home.call(&["run", "--check-config"]).await?;

    let status = home.status().await?;
    ensure!(status.exists.is_some(), "cannot use the store: {}", status.advice);
    ensure!(
        status.exists == Some(false),
        "the store has a group {} already: run `standby-runner leave`, and choose another --id",
        home.name
    );
    new_token(home, settings).await
}
