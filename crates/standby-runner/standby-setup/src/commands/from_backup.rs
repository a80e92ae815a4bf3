//! `setup --from`: runs the service of a backup on this machine, as a new group of one.
//!
//! It changes neither the backup nor this machine's own data, so an attempt that was interrupted simply begins again. Once
//! the files are restored, it goes on with them instead, because the service may have run.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use service_needs::Overrides;
use standby_backup::Description;
use terminal_text::word;

use crate::backup::description::InstallerPart;
use crate::backup::kept::{Kept, Locate};
use crate::commands::first_start::{self, Verdict};
use crate::commands::switch;
use crate::data::state_dir::StateDir;
use crate::fit::reachability::{self, Reachability};
use crate::fit::{access, place};
use crate::group_files::phase::{Phase, RESTORING, Role, unfinished};
use crate::group_files::{API_TOKEN, GroupFiles, SECRET};
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::offer::compatibility::{Candidate, Comparison};
use crate::settings::{Addresses, Choices, Settings};

/// One state of a backup, and what the operator has said about the machine that is to run it.
pub struct Backup<'a> {
    /// As [`crate::InstalledGroup::describe`] has made it.
    pub description: &'a Description,
    /// Finds the contents that it names.
    pub locate: Locate<'a>,
    /// Go on without the single files that are damaged.
    pub is_partial: bool,
    /// Run this machine's images, even if the service had other versions.
    pub accepts_images: bool,
    /// Its time and its age.
    pub time_in_words: String,
    /// With these, `init` restores it.
    pub arguments_of_init: Vec<String>,
    /// This machine's address, if it is not that of the default route.
    pub address: Option<IpAddr>,
    /// The first of the group's ports, if it is not to be the first that is free.
    pub first_port: Option<u16>,
    /// What is to differ from the machine that the backup has followed.
    pub choices: Choices,
    /// What the service may do although no runner can protect it.
    pub overrides: Overrides,
    /// How clients are to find the service, where that is to differ from before.
    pub reachability: Reachability,
    /// Go on even if the firewall would let other clients reach the service.
    pub ignores_firewall: bool,
    /// Go on even on a kind of machine on which a runner is not expected to work.
    pub ignores_platform: bool,
}

/// The note of an attempt that is under way.
#[derive(Serialize, Deserialize)]
struct Attempt {
    /// The time of the files in words, once they are complete.
    restored: Option<String>,
}

/// Checks that this machine could run the service, asks, gives it what it lacks, and returns when the service works.
///
/// # Errors
/// What is missing or has failed. This can be repeated.
pub fn setup_from(host: &Host, backup: &Backup<'_>) -> anyhow::Result<()> {
    let mut description = InstallerPart::within(backup.description)?;
    description.machines.extend(backup.description.reached_at.clone());
    let old = Settings::parse(&description.settings)?;
    let group_files = GroupFiles::new(host, old.id())?;
    let _only_installer = group_files.lock()?;

    if !backup.ignores_platform {
        host.service.check_platform(&old.service())?;
    }

    let earlier = earlier_attempt(&group_files)?;
    check_old_group_is_gone(&group_files, &description)?;
    if let (Some(settings), Some(Attempt { restored: Some(time) })) =
        (&earlier, group_files.read_json(RESTORING)?)
    {
        host.say(
            "An earlier attempt has restored the files, and those stay. To restore another time, run \
             `standby-runner leave` afterwards, and start again.",
        );
        reachability::check_are_given_up(&group_files, settings)?;
        return start_service(&group_files, settings, &time);
    }

    let kept = Kept { description: backup.description, locate: backup.locate };
    let missing_files = kept.check_files(&mut description, backup.is_partial)?;
    let images = kept.plan_images(host, &mut description, backup.accepts_images)?;

    let settings = settings_for_this_machine(&group_files, &old, backup, earlier.as_ref())?;
    let candidate = Candidate {
        settings: &settings,
        other_groups: group_files.other_groups()?,
        wanted: &description.requirements,
        inviter: old.addresses().ip(),
    };

    let comparison = check(&group_files, &candidate, earlier.is_some())?;
    if !backup.ignores_firewall {
        access::check_is_like(host, &settings, description.requirements.admission.as_ref())?;
    }
    show_plan(&group_files, &old, &settings, backup, &comparison)?;
    host.say_list(
        "The service checks passwords, and a backup has none. Set those of the people among these with `passwd`:",
        &description.requirements.logins,
    );
    host.say_list(
        "These images are loaded from the backup, in place of any with their names:",
        &images.loaded,
    );
    host.say_list(
        "These images differ from those that the service had, and run all the same:",
        &images.accepted,
    );
    host.say_list("These files are damaged in the backup, and left out:", missing_files.iter().map(word));
    host.operator.confirm()?;
    check_old_group_is_gone(&group_files, &description)?;

    kept.load_images(host, &images)?;
    let fetch = |index| kept.file(&description, index);
    host.compatibility.adapt(&candidate, &fetch)?.iter().for_each(|remark| host.say(remark));
    create_group(&group_files, &settings, backup)
        .context("`setup --from` is not complete, and can be run again")?;
    start_service(&group_files, &settings, &backup.time_in_words)
}

fn start_service(group_files: &GroupFiles, settings: &Settings, time_in_words: &str) -> anyhow::Result<()> {
    let progress = spinner("starting the service");
    group_files.start_runner()?;
    group_files.delete(&[RESTORING])?;

    if let Verdict::Failed(how) = first_start::watch(group_files, settings)? {
        bail!(
            "the files are restored, but the service does not work, because {how}: see `standby-runner status`"
        );
    }
    drop(progress);

    group_files.host.say_lines(format!(
        "The service runs on this machine, as it was at {time_in_words}.\n\
         It is a new group, and has no backup yet: `standby-runner token` prints the line for one."
    ));
    Ok(())
}

fn earlier_attempt(group_files: &GroupFiles) -> anyhow::Result<Option<Settings>> {
    let Some(earlier) = group_files.settings()? else { return Ok(None) };

    match group_files.phase()? {
        Phase::Restoring => Ok(Some(earlier)),
        Phase::Leaving(_) => Err(unfinished("leave")),
        Phase::Recovering => Err(unfinished("recover")),
        Phase::Founding | Phase::Switching(_) | Phase::PutBack | Phase::Member | Phase::Witness => bail!(
            "this machine is in a group {} already: to go back in time here, run `standby-runner leave` first, which \
             keeps the present data",
            group_files.name
        ),
    }
}

/// Without the old secret, any listener at a runner's port may be that runner.
fn check_old_group_is_gone(group_files: &GroupFiles, description: &InstallerPart) -> anyhow::Result<()> {
    let host = &group_files.host;
    let _progress = spinner("looking for the old machines");
    let mut machines = description.machines.iter().filter_map(|machine| machine.parse::<SocketAddr>().ok());

    if let Some(machine) =
        machines.find(|machine| !place::has_address(host, machine.ip()) && host.network.connects(*machine))
    {
        bail!(
            "{machine} still responds, and may run the service or have later data: see `standby-runner status` there; to \
             go on from the backup all the same, first run `systemctl disable --now {}` there; to only look at the files, \
             use `standby-runner restore`",
            group_files.runner_unit()
        );
    }
    Ok(())
}

fn settings_for_this_machine(
    group_files: &GroupFiles,
    old: &Settings,
    backup: &Backup<'_>,
    earlier: Option<&Settings>,
) -> anyhow::Result<Settings> {
    let host = &group_files.host;
    let old_ip = old.addresses().ip();
    let ip = match backup.address {
        Some(ip) => ip,
        None if place::has_address(host, old_ip) => old_ip,
        None => host.network.address_towards(None).or_else(|_| host.network.address_towards(Some(old_ip)))?,
    };
    place::check_address(host, ip)?;

    let addresses = match backup.first_port.or(earlier.map(|earlier| earlier.addresses().runner.port())) {
        Some(port) => Addresses::beginning_at(SocketAddr::new(ip, port))?,
        None => place::choose_ports(group_files, ip)?,
    };
    let mut reachable = old.floating_addresses()?;
    reachable.retain(|address| host.network.check_link(*address).is_ok());

    let mut settings = old
        .for_machine(ip)?
        .with("advertise", addresses.runner)?
        .with("lock", group_files.local_lock())?
        .with("secret-file", group_files.file(SECRET).display())?
        .with("api.token-file", group_files.file(API_TOKEN).display())?
        .with("state-dir", group_files.default_state_dir().display())?
        .with_floating_addresses(&reachable)?;
    if old.listeners().any(|address| address == old.addresses().api()) {
        settings = settings.with("api.address", addresses.api())?;
    }
    backup.reachability.add_to(settings.with_choices(&backup.choices)?.with_overrides(backup.overrides)?)
}

fn check(
    group_files: &GroupFiles,
    candidate: &Candidate<'_>,
    is_repeated: bool,
) -> anyhow::Result<Comparison> {
    let host = &group_files.host;
    let settings = candidate.settings;

    place::check_directories(group_files, settings)?;
    place::check_tls_files(host, settings)?;
    host.service.check_kernel(settings)?;
    reachability::check_are_free(group_files, settings)?;
    let comparison = host.compatibility.compare(candidate)?;

    // What the earlier attempt has copied is about to be replaced.
    if !is_repeated {
        place::check_unused(host, settings)?;
        StateDir::of(host, settings).check_room(candidate.wanted.data_bytes)?;
        if let Some(port) = host.compatibility.taken_port(settings)? {
            bail!("another program listens on port {port}, which is the service's: stop it");
        }
    }
    Ok(comparison)
}

fn show_plan(
    group_files: &GroupFiles,
    old: &Settings,
    settings: &Settings,
    backup: &Backup<'_>,
    comparison: &Comparison,
) -> anyhow::Result<()> {
    let host = &group_files.host;
    let old_ip = old.addresses().ip().to_string();
    host.say_lines(format!(
        "This machine, {}, will run {} as it was at {}.\n\
         Whatever the service has stored since then is not in it.\n\
         No runner responds on {old_ip}. Make sure that it is off, and stays off: if it is merely cut off, or boots \
         again, the service runs twice.\n\
         If the service runs here, it is stopped first. This machine's own data is kept, and so is the backup.\n",
        settings.addresses().ip(),
        group_files.name,
        backup.time_in_words,
    ));

    comparison.show(host, &format!("the backup of {old_ip}"));
    let kept = settings.floating_addresses()?;
    host.say_list(
        "These floating addresses are left out, so point the clients at this machine:",
        old.floating_addresses()?.iter().filter(|address| !kept.contains(address)),
    );
    reachability::show(host, settings)
}

fn create_group(group_files: &GroupFiles, settings: &Settings, backup: &Backup<'_>) -> anyhow::Result<()> {
    let progress = spinner("restoring the files");
    group_files.delete_notes_except(RESTORING)?;
    group_files.write_json(RESTORING, &Attempt { restored: None })?;

    // An earlier attempt may have restored another time.
    switch::remove_unused_copy(group_files, settings)?;
    group_files.disk().remove_durably(&group_files.local_store())?;

    group_files.set_role(Role::Member)?;
    group_files.write_new_secret()?;
    if settings.api_token_file() == Some(&group_files.file(API_TOKEN)) {
        group_files.write_random(API_TOKEN)?;
    }
    group_files.write_settings(settings)?;
    group_files.disk().create_directory(&group_files.local_store(), 0o700)?;
    group_files.disk().sync(&group_files.local_store())?;

    let mut init = vec!["init", "--live", "--min-copies", "1"];
    init.extend(backup.arguments_of_init.iter().map(String::as_str));
    let remarks = group_files.host.runner.restore(&group_files.settings_file(), &init)?;
    drop(progress);
    remarks.iter().for_each(|remark| group_files.host.say(remark));

    group_files.write_json(RESTORING, &Attempt { restored: Some(backup.time_in_words.clone()) })
}
