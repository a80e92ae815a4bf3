//! `recover`: makes this machine a working group of one, with its copy, a new store and new secrets.
//!
//! It changes no file of the service. The runner is off from the first step to the last, and no machine can join
//! meanwhile, so an attempt that was interrupted simply begins again.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use indicatif::HumanDuration;
use standby::{Integrity, Position, Record};
use terminal_text::word;

use crate::commands::departure::{Departure, Step};
use crate::commands::dismiss;
use crate::data::state_dir::StateDir;
use crate::fit::{place, reachability};
use crate::group_files::phase::{DEPARTURE, Phase, RECOVERY, Role, Switch};
use crate::group_files::store::{self, Member};
use crate::group_files::{GroupFiles, SECRET, unless_damaged};
use crate::host::terminal::spinner;
use crate::host::{CopyState, Host};
use crate::offer::certificates::Authority;
use crate::settings::Settings;

/// If the operator has thought for longer, a machine may have booted meanwhile.
const STILL_FRESH: Duration = Duration::from_secs(5);
/// A new store makes the first primary wait for one expiry, which the operator may have raised.
const LONGEST_TAKEOVER: Duration = Duration::from_secs(120);

/// Shows how recent this copy is, asks, and returns when this machine is the primary.
///
/// # Errors
/// If another machine responds, this one has no whole copy, or a step has failed. This can be repeated.
pub fn recover(host: &Host, name: &str, address: Option<IpAddr>) -> anyhow::Result<()> {
    let (group_files, old) = GroupFiles::existing(host, name)?;
    let _only_installer = group_files.lock()?;

    let copy = usable_copy(&group_files, &old)?;
    let ip = choose_address(&group_files, &old, address)?;
    host.etcd.program(None)?;
    let others = other_machines(&group_files, &old, ip)?;
    check_none_responds(&group_files, &old, &others)?;
    reachability::check_are_given_up(&group_files, &old)?;

    let backups = host.runner.last_record(old.state_dir())?.map(|record| record.backups).unwrap_or_default();

    show_copy(host, &old, copy)?;
    show_plan(&group_files, &old, ip, &others);
    host.say_list("These backups stop following, until you give them the new secret:", backups.keys());
    let asked = host.clock.elapsed();
    host.operator.confirm()?;
    if host.clock.elapsed() > asked + STILL_FRESH {
        check_none_responds(&group_files, &old, &others)?;
        reachability::check_are_given_up(&group_files, &old)?;
    }

    let recovered = leave_old_group(&group_files, &old, ip, &others)
        .and_then(|()| found_new_group(&group_files, &old, ip));
    recovered.context("`recover` is not complete, and can be run again")?;
    until_primary(&group_files)?;

    host.say_lines(format!(
        "This machine is the primary of {name}, and has its only copy.\n\
         Add two machines soon. For each, run `standby-runner token` here, and the line that it prints there.\n\
         On a machine of the old group, add --replace with its old address."
    ));
    host.say_list(
        "The group still expects its backups. For each, run `standby-runner token` here, and this with the new token:",
        backups.keys().map(|backup| how_to_rejoin(backup)),
    );
    Ok(())
}

/// A backup's name is that of its machine, a colon, and its directory.
fn how_to_rejoin(backup: &str) -> String {
    let (machine, directory) = backup.split_once(':').unwrap_or((backup, "DIR"));
    format!("on {machine}: standby-runner join TOKEN --backup {}", word(directory))
}

fn check_may_recover(group_files: &GroupFiles, phase: Phase) -> anyhow::Result<()> {
    match phase {
        Phase::Founding | Phase::Switching(Switch::CreateGroup | Switch::ReleaseService) | Phase::PutBack => {
            bail!(
                "the group has not taken the service over yet, so the service's own directories have its data: run \
             `standby-runner leave --force`, and then `setup` again"
            )
        }
        Phase::Leaving(begun_in) => {
            check_may_recover(group_files, *begun_in)?;
            let departure: Option<Departure> = group_files.read_json(DEPARTURE)?;
            ensure!(
                departure.is_none_or(|departure| departure.next == Step::StopRunner),
                "this machine has begun to leave: finish that with `standby-runner leave`"
            );
            Ok(())
        }
        Phase::Switching(Switch::FirstStart | Switch::AwaitCopies | Switch::PutDataBack)
        | Phase::Restoring
        | Phase::Member
        | Phase::Witness
        | Phase::Recovering => Ok(()),
    }
}

fn usable_copy(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<CopyState> {
    check_may_recover(group_files, group_files.phase_despite_damage()?)?;

    let copy = group_files.host.runner.copy_in(settings.state_dir())?;
    let has_files = StateDir::of(&group_files.host, settings).has_copy()?;
    copy.filter(|copy| has_files && copy.integrity != Integrity::Partial).with_context(|| {
        format!(
            "{} has no whole copy: run `standby-runner recover` on another machine; if none is left, run \
             `standby-runner leave --force`, which keeps what is here, and restore a backup",
            settings.state_dir().display()
        )
    })
}

/// The machine stays on the network that the operator once chose, for as long as it has that address.
fn choose_address(
    group_files: &GroupFiles,
    old: &Settings,
    wanted: Option<IpAddr>,
) -> anyhow::Result<IpAddr> {
    let host = &group_files.host;
    let earlier = unless_damaged(group_files.read_json(RECOVERY))?.flatten().unwrap_or(old.addresses().ip());

    let ip = match wanted {
        Some(ip) => ip,
        None if place::has_address(host, earlier) => earlier,
        None => host.network.address_towards(Some(earlier))?,
    };
    place::check_address(host, ip)?;
    Ok(ip)
}

/// What this machine remembers, and what the store still tells. A member of etcd lists the others without a quorum.
fn other_machines(
    group_files: &GroupFiles,
    settings: &Settings,
    ip: IpAddr,
) -> anyhow::Result<BTreeSet<IpAddr>> {
    let _progress = spinner("looking for the other machines");
    let mut machines = store::remembered_machines(group_files, settings)?;
    match Member::of(group_files, settings) {
        Some(member) => machines.extend(member.machines().unwrap_or_default()),
        None => machines.extend(group_files.status().machines.iter().filter_map(|machine| machine.ip())),
    }

    machines.remove(&settings.addresses().ip());
    machines.remove(&ip);
    Ok(machines)
}

fn check_none_responds(
    group_files: &GroupFiles,
    settings: &Settings,
    others: &BTreeSet<IpAddr>,
) -> anyhow::Result<()> {
    let host = &group_files.host;
    let _progress = spinner("asking the other machines");
    let responds = |ip: &&IpAddr| {
        let address = settings.addresses().at(**ip).runner;
        let is_runner = host.runner.responds(&group_files.name, settings.secret_file(), address);
        // Without the secret, any listener may be a runner.
        is_runner.unwrap_or_else(|_| host.network.connects(address))
    };

    if let Some(ip) = others.iter().find(responds) {
        bail!(
            "{ip} still responds, and may have later data or run the service: see `standby-runner status` there; to \
             rejoin it, run `standby-runner join TOKEN --replace {}`; to go on from this machine's copy instead, first \
             run `systemctl stop {}` on the other machines",
            settings.addresses().ip(),
            group_files.runner_unit()
        );
    }
    Ok(())
}

fn show_copy(host: &Host, settings: &Settings, copy: CopyState) -> anyhow::Result<()> {
    let data = StateDir::of(host, settings).data();
    let mut facts = Vec::new();

    if let Some((file, time)) = host.disk.newest_file(&data) {
        let age = HumanDuration(host.clock.date().duration_since(time).unwrap_or_default());
        let date = jiff::Timestamp::try_from(time)?.strftime("%F %T UTC");
        let name = file.strip_prefix(&data).unwrap_or(&file).display();
        facts.push(format!("Its newest file was written at {date}, {age} ago: /{name}"));
    }
    if let Some(record) = host.runner.last_record(settings.state_dir())? {
        facts.push(last_role(&record, &settings.addresses().runner.to_string()));
    }
    facts.push(match (copy.integrity, copy.reached) {
        (Integrity::Intact, Some(Position { epoch, number })) => {
            format!("It is intact, at epoch {epoch}, change {number}.")
        }
        (Integrity::Intact, None) => "It is intact.".to_owned(),
        // The note of how far it had come is not synced either, and would mislead.
        _ => "It may lack what the service had not synced, as after a power cut.".to_owned(),
    });

    host.say_list(&format!("This machine's copy is in {}:", data.display()), facts);
    Ok(())
}

fn last_role(record: &Record, address: &str) -> String {
    let role = match record.primary_address().unwrap_or(address) {
        primary if primary == address => "the primary".to_owned(),
        primary if record.is_in_sync_at(address) => format!("in sync with the primary {primary}"),
        primary => format!("not in sync with the primary {primary}, so it probably lacks changes"),
    };
    format!("When it last reached the store, in epoch {}, this machine was {role}.", record.epoch)
}

fn show_plan(group_files: &GroupFiles, old: &Settings, ip: IpAddr, others: &BTreeSet<IpAddr>) {
    let host = &group_files.host;
    host.say_list(
        "No runner responds on these machines, which are or once were in the group. Make sure that they are off, and \
         not merely cut off:",
        others,
    );
    host.say_lines(format!(
        "This machine, {ip}, becomes the only one of {}, with a new etcd and new secrets.\n\
         The service goes on from this copy, without any changes that only other machines have.\n\
         If those return, or have been running all along, this machine stops their runners.\n",
        group_files.name
    ));

    if Member::of(group_files, old).is_none() {
        host.say("The group no longer uses your own store then. If that works, `standby-runner status` shows how to keep it.\n");
    }
}

fn leave_old_group(
    group_files: &GroupFiles,
    old: &Settings,
    ip: IpAddr,
    others: &BTreeSet<IpAddr>,
) -> anyhow::Result<()> {
    let _progress = spinner("stopping the runner");
    group_files.remove_unit(&group_files.invite_unit())?;
    group_files.remove_unit(&group_files.dismiss_unit())?;
    group_files.remove_unit(&group_files.runner_unit())?;

    // An earlier attempt may have replaced the certificates already.
    if group_files.phase_despite_damage()?.before_leaving() != Phase::Recovering {
        dismiss::remember(group_files, old, others)?;
    }
    group_files.write_json(RECOVERY, &ip)?;
    group_files.delete_notes_except(RECOVERY)
}

fn found_new_group(group_files: &GroupFiles, old: &Settings, ip: IpAddr) -> anyhow::Result<()> {
    let _progress = spinner("creating a new store");
    let addresses = old.addresses().at(ip);
    let member = Member { group_files, addresses };
    member.remove()?;

    let settings = old
        .for_machine(ip)?
        .with("lock", store::lock_url(group_files, addresses))?
        .with("secret-file", group_files.file(SECRET).display())?;
    group_files.set_role(Role::Member)?;
    group_files.write_new_secret()?;
    group_files.write_settings(&settings)?;

    member.forget_certificates()?;
    member.certify(&Authority::generate()?)?;
    member.found()?;

    group_files.call(&["promote", "--accept-loss"])?;
    group_files.call(&["min-copies", "1"])?;
    group_files.start_dismissals()?;
    group_files.start_runner()?;
    group_files.delete(&[RECOVERY])
}

fn until_primary(group_files: &GroupFiles) -> anyhow::Result<()> {
    let _progress = spinner("starting the service");
    group_files.host.retry_for(LONGEST_TAKEOVER, || {
        ensure!(
            group_files.status().primary.is_some(),
            "the group is recovered, but this machine does not lead yet: see `journalctl -u {}`",
            group_files.runner_unit()
        );
        Ok(())
    })
}
