//! `setup`: prepares the machine that has the data. The service runs on as before.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::{bail, ensure};
use managed_service::Service;
use service_needs::Overrides;
use terminal_text::word;

use crate::commands::invite::{new_token, until_switched};
use crate::commands::plan;
use crate::data::state_dir::StateDir;
use crate::fit::reachability::{self, Reachability};
use crate::fit::{access, place};
use crate::group_files::phase::{NOTES, Phase, Role, Switch, unfinished};
use crate::group_files::store::{self, Member};
use crate::group_files::{API_TOKEN, GroupFiles, SECRET};
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::offer::certificates::Authority;
use crate::settings::{Addresses, Choices, Draft, Settings};
use crate::survey::{Subject, Survey};

/// What the operator has said to `setup`.
#[derive(Debug)]
pub struct SetupOptions {
    /// Units or a compose project.
    pub service: Service,
    /// The group's name, if it is not to be the service's.
    pub name: Option<String>,
    /// Directories to mirror beside those that are found.
    pub directories: Vec<PathBuf>,
    /// Absolute paths that stay with each machine or container.
    pub ignored: Vec<PathBuf>,
    /// This machine's address, if it is not that of the default route.
    pub address: Option<IpAddr>,
    /// The address at which a backup reaches it, if that is not its own.
    pub public_address: Option<IpAddr>,
    /// The first of the group's ports, if it is not to be the first that is free.
    pub first_port: Option<u16>,
    /// Such as an existing store, in place of an etcd of the group's own.
    pub choices: Choices,
    /// What the service may do although no runner can protect it.
    pub overrides: Overrides,
    /// The group is to have only this machine, and a backup.
    pub is_alone: bool,
    /// How clients find the primary.
    pub reachability: Reachability,
    /// Go on even if the firewall would let other clients reach the service.
    pub ignores_firewall: bool,
}

/// Comes before any look at the service, which could fail on such a machine without naming the cause.
///
/// # Errors
/// On a kind of machine on which a runner is not expected to work.
pub fn check_platform(host: &Host, service: &Service) -> anyhow::Result<()> {
    host.service.check_platform(service)
}

/// Shows the plan, asks, and prints the line with which the other machines join.
///
/// # Errors
/// What is missing or has failed. The service still runs then, and this can be repeated.
pub fn setup(host: &Host, options: &SetupOptions) -> anyhow::Result<()> {
    let name_of_service = host.service.name(&options.service)?;
    let group_files = GroupFiles::new(host, options.name.as_ref().unwrap_or(&name_of_service))?;
    let _only_installer = group_files.lock()?;

    let earlier = earlier_attempt(&group_files, &options.service)?;
    let addresses = choose_addresses(&group_files, options, earlier.as_ref().map(Settings::addresses))?;
    let survey = host.service.survey(&Subject {
        service: &options.service,
        chosen: &options.directories,
        ignored: &options.ignored,
        reserved: reserved_directories(&group_files, options)?,
        own_ip: addresses.ip(),
        ask: &|question| host.operator.ask(question),
    })?;

    let service = match &options.service {
        Service::Units(named) => Service::Units([&named[..], &survey.further_units].concat()),
        project => project.clone(),
    };
    let placeholder = [placeholder_directory(&group_files)];
    let draft = Draft {
        id: &group_files.name,
        secret_file: group_files.file(SECRET),
        state_dir: group_files.default_state_dir(),
        addresses,
        lock: if options.is_alone {
            group_files.local_lock()
        } else {
            store::lock_url(&group_files, addresses)
        },
        service: &service,
        directories: if survey.directories.is_empty() { &placeholder } else { &survey.directories },
        ports: &survey.ports,
        equal_files: &survey.equal_files,
        accepted: &survey.accepted,
        undecided: &survey.undecided,
    };
    let usual = with_api_token(&group_files, draft.into_settings()?, earlier.as_ref())?;
    let chosen = usual.with_choices(&options.choices)?.with_overrides(options.overrides)?;
    let reachable = options.reachability.add_to(chosen)?;
    let mut settings = with_health_check(host, reachable, &survey, earlier.as_ref())?;
    if options.is_alone {
        settings = access::accept_closed_ports(host, settings, addresses.ip())?;
    }

    check(&group_files, &settings, earlier.as_ref(), &survey)?;
    if !options.ignores_firewall {
        access::check_stays_the_same(host, &settings)?;
    }
    show_plan(&group_files, &settings, &survey)?;
    host.operator.confirm()?;

    if earlier.is_none() {
        group_files.delete(&NOTES)?;
    }
    let line = install(&group_files, &settings, options.public_address)?;
    if options.is_alone {
        return switch_alone(&group_files, &line);
    }

    host.say(
        "The service runs as before until two more machines have joined. Install the service on them, and \
         run this command on each within an hour:\n",
    );
    host.say(line);
    Ok(())
}

/// The API is open to the network, for load balancers. An attempt of an earlier version goes on as it has begun.
fn with_api_token(
    group_files: &GroupFiles,
    settings: Settings,
    earlier: Option<&Settings>,
) -> anyhow::Result<Settings> {
    if earlier.is_some_and(|earlier| earlier.api_token_file().is_none()) {
        return Ok(settings);
    }
    settings.with("api.token-file", group_files.file(API_TOKEN).display())
}

/// A repeated `setup` keeps what the first has decided, since machines may have joined with that.
fn with_health_check(
    host: &Host,
    settings: Settings,
    survey: &Survey,
    earlier: Option<&Settings>,
) -> anyhow::Result<Settings> {
    let is_wanted = |url: &&String| {
        let question = format!(
            "The service speaks HTTP. Check its health at {url}, and restart or move it if that fails?"
        );
        host.operator.ask(&question).unwrap_or(true)
    };
    let url = match earlier {
        Some(earlier) => earlier.check_url(),
        None => survey.page_to_check.as_ref().filter(is_wanted),
    };
    url.map_or(Ok(settings.clone()), |url| settings.with_lenient_check(url))
}

/// The unit that serves the token makes the switch, so that goes on if this command is interrupted.
fn switch_alone(group_files: &GroupFiles, line: &str) -> anyhow::Result<()> {
    if let Err(failure) = until_switched(group_files) {
        // It would try again at the next boot.
        if !matches!(group_files.phase()?, Phase::Switching(_)) {
            group_files.remove_unit(&group_files.invite_unit())?;
        }
        return Err(failure);
    }

    group_files.host.say_lines(
        "The service runs under the runner now. There is no automatic failover, and no backup yet.\n\
         To get one, run this on another machine within an hour, and add `--backup DIR` to it:\n",
    );
    group_files.host.say(line);
    Ok(())
}

/// What the service's directories must stay clear of.
fn reserved_directories(group_files: &GroupFiles, options: &SetupOptions) -> anyhow::Result<Vec<PathBuf>> {
    let chosen = options.choices.iter().find(|(key, _)| *key == "state-dir");
    let mut reserved = vec![chosen.map_or(group_files.default_state_dir(), |(_, path)| path.into())];

    for other in group_files.other_groups()? {
        reserved.extend(other.directories().iter().chain([other.state_dir()]).cloned());
    }
    Ok(reserved)
}

/// A group needs a directory, so a service without data gets an empty one.
fn placeholder_directory(group_files: &GroupFiles) -> PathBuf {
    group_files.default_state_dir().with_added_extension("empty")
}

/// Whether these are the settings for this service, to which `setup` may have added units.
fn is_for(settings: &Settings, service: &Service) -> bool {
    match (settings.service(), service) {
        (Service::Units(all), Service::Units(named)) => all.starts_with(named),
        (other, _) => other == *service,
    }
}

/// The settings of a `setup` that was interrupted, or whose token has expired.
fn earlier_attempt(group_files: &GroupFiles, service: &Service) -> anyhow::Result<Option<Settings>> {
    let Some(earlier) = group_files.settings()? else { return Ok(None) };

    match group_files.phase()? {
        Phase::Founding if is_for(&earlier, service) => Ok(Some(earlier)),
        Phase::Leaving(_) => Err(unfinished("leave")),
        Phase::Recovering => Err(unfinished("recover")),
        Phase::Switching(Switch::PutDataBack | Switch::ReleaseService) | Phase::PutBack => bail!(
            "the last attempt has put the plain service back: run `standby-runner leave --force` on each machine first"
        ),
        Phase::Founding | Phase::Switching(_) | Phase::Restoring | Phase::Member | Phase::Witness => bail!(
            "this machine is in a group {} already: see `standby-runner status`, or choose another --id",
            group_files.name
        ),
    }
}

fn choose_addresses(
    group_files: &GroupFiles,
    options: &SetupOptions,
    earlier: Option<Addresses>,
) -> anyhow::Result<Addresses> {
    let earlier_ip = earlier.map(Addresses::ip).filter(|ip| place::has_address(&group_files.host, *ip));
    let ip = match options.address.or(earlier_ip) {
        Some(ip) => ip,
        None => group_files.host.network.address_towards(None)?,
    };
    ensure!(
        !options.is_alone || place::has_address(&group_files.host, ip),
        "this machine does not have the address {ip}: correct --address; if a NAT leads from it to this machine, give it \
         as --public-address instead"
    );
    place::check_address(&group_files.host, ip)?;

    match options.first_port.or(earlier.map(|earlier| earlier.runner.port())) {
        Some(port) => Addresses::beginning_at(SocketAddr::new(ip, port)),
        None => place::choose_ports(group_files, ip),
    }
}

fn check(
    group_files: &GroupFiles,
    settings: &Settings,
    earlier: Option<&Settings>,
    survey: &Survey,
) -> anyhow::Result<()> {
    let host = &group_files.host;
    if let Some(refusal) = settings.overrides().refusal(&survey.hazards) {
        bail!(refusal);
    }
    place::check_directories(group_files, settings)?;

    match earlier {
        None => place::check_unused(host, settings)?,
        // Machines may have joined with the earlier settings.
        Some(earlier) => ensure!(
            earlier.text() == settings.text(),
            "{} has other settings from an earlier `setup`: run `standby-runner token` to go on with those, or `standby-runner leave` to start again",
            group_files.name
        ),
    }

    host.service.check_kernel(settings)?;
    reachability::check_are_free(group_files, settings)?;
    StateDir::of(host, settings).check_room(survey.bytes)?;
    if Member::of(group_files, settings).is_some() {
        host.etcd.program(None)?;
    }
    Ok(())
}

fn show_plan(group_files: &GroupFiles, settings: &Settings, survey: &Survey) -> anyhow::Result<()> {
    let host = &group_files.host;
    let addresses = settings.addresses();
    host.say(format!("The group {} is created on this machine, {}.\n", group_files.name, addresses.ip()));

    plan::paragraphs(survey, settings, group_files.is_alone(settings))
        .into_iter()
        .for_each(|paragraph| host.say_lines(paragraph));
    reachability::show(host, settings)?;

    if group_files.is_alone(settings) {
        host.say_lines(format!(
            "This machine keeps the service's files in {}.\n\
             A backup reaches it at TCP ports {} and {}.\n\
             The service is restarted once, now. Its original files stay where they are.\n",
            word(settings.state_dir()),
            addresses.runner.port(),
            addresses.invitations().port()
        ));
        return Ok(());
    }

    let store = if Member::of(group_files, settings).is_some() {
        ", where each also runs a member of etcd"
    } else {
        ""
    };
    host.say_lines(format!(
        "Each machine keeps its copy in {}.\nThe machines reach each other at TCP ports {}{store}.\nWhen \
         the last machine has joined, the service is restarted once. Its original files stay where they \
         are.\nIf the service uses a database on another host, let it accept connections from all \
         machines.\n",
        word(settings.state_dir()),
        addresses.port_range()
    ));
    Ok(())
}

fn install(
    group_files: &GroupFiles,
    settings: &Settings,
    public_address: Option<IpAddr>,
) -> anyhow::Result<String> {
    let _progress = spinner("setting up");

    // The role and the settings come first, because `leave` needs them to undo the rest.
    group_files.set_role(Role::Founder)?;
    group_files.write_settings(settings)?;
    if *settings.secret_file() == group_files.file(SECRET) && !group_files.has(SECRET)? {
        group_files.write_new_secret()?;
    }
    if settings.api_token_file() == Some(&group_files.file(API_TOKEN)) && !group_files.has(API_TOKEN)? {
        group_files.write_random(API_TOKEN)?;
    }

    let placeholder = placeholder_directory(group_files);
    if settings.directories().contains(&placeholder) {
        group_files.disk().create_directory(&placeholder, 0o700)?;
        group_files.disk().sync(&placeholder)?;
    }

    if let Some(member) = Member::of(group_files, settings) {
        member.certify(&member.authority()?.map_or_else(Authority::generate, Ok)?)?;
        member.found()?;
    }
    if group_files.is_alone(settings) {
        group_files.disk().create_directory(&group_files.local_store(), 0o700)?;
        group_files.disk().sync(&group_files.local_store())?;
        // That of an earlier attempt has given the switch up.
        group_files.remove_unit(&group_files.invite_unit())?;
    }
    group_files.call(&["run", "--check-config"])?;

    let status = group_files.status();
    ensure!(status.exists.is_some(), "cannot use the store: {}", status.advice);
    ensure!(
        status.exists == Some(false),
        "the store has a group {} already: run `standby-runner leave`, and choose another --id",
        group_files.name
    );
    new_token(group_files, settings, public_address)
}
