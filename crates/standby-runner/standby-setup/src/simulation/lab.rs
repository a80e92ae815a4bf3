//! The operator of the simulated machines.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use managed_service::Service;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::files::MOUNTS;
use super::trial::{Mishap, Process, Trial, run_process};
use super::world::{GROUP, Machine, SERVICE, SETTINGS_FILE, World, ip};
use crate::commands::join::{JoinOptions, join};
use crate::commands::setup::{SetupOptions, setup};
use crate::commands::{invite, leave, recover};
use crate::host::{Clock, Host, Runner};
use crate::settings::Choices;

pub(super) const MISHAPS: [Mishap; 3] = [Mishap::Kill, Mishap::PowerCut(&MOUNTS), Mishap::DiskError];
const SHOWN_LINES: usize = 150;

pub(super) struct Lab(Arc<Trial>);

impl Lab {
    pub(super) fn of(world: World) -> Self {
        Self(Arc::new(Trial {
            world: Mutex::new(world),
            pending: Mutex::default(),
            invitations: Mutex::default(),
            inviting: Mutex::default(),
            transcript: Mutex::default(),
        }))
    }

    /// The first three machines are a group, and the first is its primary. The fourth is spare.
    pub(super) fn with_group() -> Self {
        let lab = Self::of(World::new(4));
        let token = lab.setup(0, &Choices::new());
        lab.join(1, &token, None);
        lab.join(2, &token, None);
        lab.wait();
        lab
    }

    /// Runs `commands` from the present state, once for each mishap and step. `check` comes after each run.
    pub(super) fn at_every_step(&self, mishaps: &[Mishap], commands: impl Fn(&Self), check: impl Fn(&Self)) {
        self.0.transcript.lock().clear();

        for &mishap in mishaps {
            for steps in 0.. {
                let lab = Self::of(self.0.world.lock().clone());
                *lab.0.pending.lock() = Some((mishap, steps));
                commands(&lab);

                let has_struck = lab.0.pending.lock().take().is_none();
                check(&lab);
                if !has_struck {
                    assert!(steps > 0, "the commands have done nothing");
                    break;
                }
            }
        }
    }

    pub(super) fn machine(&self, number: usize) -> MappedMutexGuard<'_, Machine> {
        MutexGuard::map(self.0.world.lock(), |world| &mut world.machines[number])
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.0.world.lock()
    }

    pub(super) fn process(&self, machine: usize) -> Process {
        Process::new(&self.0, machine)
    }

    pub(super) fn host(&self, machine: usize) -> Host {
        self.0.world.lock().settle();
        Process::new(&self.0, machine).host()
    }

    /// Runs a command that must succeed. If a mishap meets it, it is repeated once.
    pub(super) fn run(&self, machine: usize, command: impl Fn(&Host) -> anyhow::Result<()>) {
        let was_pending = self.0.pending.lock().is_some();
        let result = run_process(|| command(&self.host(machine)));
        if matches!(result, Some(Ok(()))) {
            return;
        }

        let error = result.and_then(Result::err).map(|error| format!("{error:#}"));
        assert!(was_pending && self.0.pending.lock().is_none(), "the command has failed: {error:?}");
        self.0.transcript.lock().push(format!("The command is repeated, after {error:?}."));
        self.run(machine, command);
    }

    /// Runs a command that may fail, and repeats it if a mishap has met it.
    pub(super) fn attempt(&self, machine: usize, command: impl Fn(&Host) -> anyhow::Result<()>) {
        let was_pending = self.0.pending.lock().is_some();
        run_process(|| command(&self.host(machine)));

        if was_pending && self.0.pending.lock().is_none() {
            self.attempt(machine, command);
        }
    }

    /// Runs a command that must fail with this text.
    #[track_caller]
    pub(super) fn refuses(&self, machine: usize, text: &str, command: impl Fn(&Host) -> anyhow::Result<()>) {
        let error = format!("{:#}", command(&self.host(machine)).unwrap_err());
        assert!(error.contains(text), "{error}");
    }

    /// Returns the token.
    pub(super) fn setup(&self, machine: usize, choices: &Choices) -> String {
        self.run(machine, |host| setup(host, &setup_options(choices)));
        self.last_token()
    }

    pub(super) fn token(&self, machine: usize) -> String {
        self.run(machine, |host| invite::print_token(host, GROUP, None));
        self.last_token()
    }

    pub(super) fn last_token(&self) -> String {
        self.0.transcript.lock().last().unwrap().rsplit(' ').next().unwrap().to_owned()
    }

    /// `replaced` is the number of a machine, which stands for its first address.
    pub(super) fn join(&self, machine: usize, token: &str, replaced: Option<usize>) {
        let options =
            JoinOptions { replaced: replaced.map(|number| ip(number + 1)), ..JoinOptions::default() };
        self.run(machine, |host| join(host, token, &options));
    }

    pub(super) fn leave(&self, machine: usize) {
        self.leave_or_force(machine, false);
    }

    pub(super) fn leave_by_force(&self, machine: usize) {
        self.leave_or_force(machine, true);
    }

    fn leave_or_force(&self, machine: usize, is_forced: bool) {
        self.run(machine, |host| match leave::leave(host, GROUP, is_forced) {
            // The mishap came at the very end. The kernel writes the rest within seconds.
            Err(error) if error.to_string().contains("is not in the group") => {
                host.disk.sync(Path::new("/etc"))
            }
            result => result,
        });
    }

    pub(super) fn recover(&self, machine: usize) {
        self.run(machine, |host| recover::recover(host, GROUP, None));
    }

    pub(super) fn remove(&self, machine: usize, lost: usize) {
        let address = format!("{}:7160", ip(lost + 1));
        self.run(machine, |host| host.runner.call(Path::new(SETTINGS_FILE), &["remove", &address]));
    }

    pub(super) fn switch_off(&self, machines: &[usize]) {
        machines.iter().for_each(|number| self.machine(*number).switch_off(&MOUNTS));
        self.0.invitations.lock().retain(|number, _| !machines.contains(number));
        self.0.world.lock().settle();
    }

    pub(super) fn boot(&self, machines: &[usize]) {
        machines.iter().for_each(|number| self.machine(*number).boot());
        self.0.world.lock().settle();
        self.wait();
    }

    /// Long enough for a failover.
    pub(super) fn wait(&self) {
        for _ in 0..3 {
            run_process(|| Process::new(&self.0, 0).sleep(Duration::from_secs(1)));
        }
    }

    pub(super) fn has_said(&self, text: &str) -> bool {
        self.0.transcript.lock().iter().any(|line| line.contains(text))
    }

    /// Checks that the service responds with all data and writes to these machines, also after all have lost power.
    #[track_caller]
    pub(super) fn expect_service_on(&self, machines: &[usize]) {
        self.wait();
        assert_eq!(self.0.world.lock().serve_client(), machines);

        let count = self.0.world.lock().machines.len();
        let running: Vec<_> = (0..count).filter(|number| self.machine(*number).is_on).collect();
        self.switch_off(&running);
        self.boot(&running);

        assert_eq!(self.0.world.lock().serve_client(), machines, "after a power cut");
        self.0.world.lock().check_nothing_is_lost();
    }

    /// Also checks that the record and the store have no other machine.
    #[track_caller]
    pub(super) fn expect_group_of(&self, machines: &[usize]) {
        self.expect_service_on(machines);

        let status = Process::new(&self.0, machines[0]).status(Path::new(SETTINGS_FILE)).unwrap();
        assert_eq!(status.machines.len(), machines.len());
        assert_eq!(status.store_members.unwrap().len(), machines.len());
        assert!(machines.len() < 3 || status.can_lose_machine && status.min_copies == Some(2));
    }

    /// Checks that no unit, secret or half-done copy is left.
    #[track_caller]
    pub(super) fn expect_has_left(&self, number: usize) {
        const MAY_STAY: [&str; 2] =
            ["/var/lib/standby-runner/wiki.before-", "/var/lib/standby-runner/wiki.kept-"];
        const HARMLESS: [&str; 5] =
            ["/standby-runner", "/join.key", "/etc/standby-runner/wiki", "/role.json", "/departure.json"];

        let machine = self.machine(number);
        for path in machine.files.paths().filter(|path| path.contains("standby-runner")) {
            let may_stay = MAY_STAY.iter().any(|top| path.starts_with(top))
                || HARMLESS.iter().any(|end| path.ends_with(end));
            assert!(may_stay && !path.contains(".standby-runner-"), "{path} is left");
        }
        assert!(machine.units.iter().all(|unit| unit == SERVICE), "{:?}", machine.units);
    }
}

pub(super) fn setup_options(choices: &Choices) -> SetupOptions {
    SetupOptions {
        ignored: Vec::new(),
        service: Service::Units(vec![SERVICE.to_owned()]),
        name: None,
        directories: Vec::new(),
        address: None,
        public_address: None,
        first_port: None,
        choices: choices.clone(),
        overrides: Default::default(),
        is_alone: false,
        reachability: Default::default(),
        ignores_firewall: false,
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let transcript = self.0.transcript.lock();
            eprintln!(
                "--- the last steps\n{}",
                transcript[transcript.len().saturating_sub(SHOWN_LINES)..].join("\n")
            );
        }
    }
}
