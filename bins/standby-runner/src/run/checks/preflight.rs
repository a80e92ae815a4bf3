//! Finds out on a standby whether the service could start here, so that a failover is not the first try.

use std::convert::Infallible;
use std::fs::{File, Metadata};
use std::io::{ErrorKind, Read};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daemon::settings::Address;
use managed_service::{Service, sockets};
use proc_info::Process;
use rustix::process::geteuid;
use supervise::User;
use tokio::time::sleep;

use crate::copy::DATA;
use crate::layout::Layout;
use crate::run::host::bare;
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_AT_BARE_EVERY: Duration = Duration::from_secs(5);
/// The kernel reads no more of a script's first line.
const LONGEST_SHEBANG: u64 = 256;
/// The bits of `CAP_SETGID` and `CAP_SETUID`.
const CHANGE_USER: u64 = (1 << 6) | (1 << 7);

/// The primary's own service holds its ports, and shows by itself whether it can start.
pub(crate) async fn keep_inspecting(node: Arc<Node>) {
    loop {
        node.until(|plan| plan.lead.is_none()).await;
        node.unless(|plan| plan.lead.is_some(), inspect_repeatedly(&node)).await;
    }
}

async fn inspect_repeatedly(node: &Arc<Node>) -> Infallible {
    let section = node.board.section();
    loop {
        let inspected = node.clone();
        section.publish(threads::blocking(move || inspect(&inspected)).await);
        sleep(LOOK_EVERY).await;
    }
}

/// Keeps `status` informed about the bare directory while this machine is a standby.
pub(crate) async fn watch_bare_directory(node: &Node) -> Infallible {
    let section = node.board.section();
    loop {
        let layout = node.layout();
        section.publish(threads::blocking(move || inspect_bare_directory(&layout)).await);
        sleep(LOOK_AT_BARE_EVERY).await;
    }
}

fn inspect_bare_directory(layout: &Layout) -> Observations {
    let why = "has files that are in no copy, and that will stop the next start: move them away";
    let has_files = bare::has_files(&layout.mount).unwrap_or(false);

    Observations {
        problems: Vec::from_iter(has_files.then(|| format!("{} {why}", layout.mount.display()))),
        obstacles: Vec::from_iter(bare::obstacle(layout)),
        ..Observations::default()
    }
}

fn inspect(node: &Node) -> Observations {
    let user = node.config.user.as_ref();
    let layout = &*node.installation.update_layout(&node.amendments());
    let data = node.copy.path().join(DATA);
    let programs = Programs { layout, data: &data, user };

    // Units and containers have an inspection of their own.
    let command_obstacle = || match &node.run.service {
        Service::Command(words) => user.and_then(user_obstacle).or_else(|| programs.obstacle(words.first()?)),
        Service::Units(_) | Service::Compose(_) => None,
    };
    let obstacle = mount_obstacle(&layout.mount)
        .or_else(|| node.is_in_sync().then(|| layout.mismatch(&data))?)
        .or_else(command_obstacle);

    Observations {
        obstacles: Vec::from_iter(obstacle),
        taken_addresses: taken_addresses(&node.installation.entrances.host_addresses()),
        ..Observations::default()
    }
}

fn mount_obstacle(mount: &Path) -> Option<String> {
    if let Err(error) = mount.read_dir() {
        return Some(format!(
            "its mount point {} cannot be read ({error}): create it again",
            mount.display()
        ));
    }
    let has_fuse = Path::new("/dev/fuse").exists();
    (!has_fuse).then(|| "it has no /dev/fuse: run `modprobe fuse`".to_owned())
}

fn user_obstacle(user: &User) -> Option<String> {
    let may_change_user = Process::Own.status()?.capeff & CHANGE_USER == CHANGE_USER;

    (user.uid != geteuid().as_raw() && !may_change_user).then(|| {
        "its runner may not change to --user: run it as root, or with CAP_SETUID and CAP_SETGID".to_owned()
    })
}

fn taken_addresses(addresses: &[Address]) -> Vec<String> {
    let listeners = sockets::listeners();
    // Only a bind tells for sure. But it takes the port for a moment, so it is tried only where someone listens.
    let is_taken = |address: &&Address| {
        listeners.iter().any(|socket| socket.port == address.port())
            && TcpListener::bind(address.to_string()).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    addresses.iter().filter(is_taken).map(Address::to_string).collect()
}

/// Looks for programs as the service would see them.
struct Programs<'a> {
    layout: &'a Layout,
    data: &'a Path,
    user: Option<&'a User>,
}

impl Programs<'_> {
    fn obstacle(&self, program: &str) -> Option<String> {
        let path = match self.find(program) {
            Ok(path) => path,
            Err(obstacle) => return Some(obstacle),
        };
        interpreters(&path).iter().find_map(|interpreter| self.find(interpreter).err())
    }

    fn find(&self, program: &str) -> Result<PathBuf, String> {
        let candidates = if program.contains('/') {
            vec![PathBuf::from(program)]
        } else {
            let folders = std::env::var_os("PATH").unwrap_or("/usr/local/bin:/usr/bin:/bin".into());
            std::env::split_paths(&folders).map(|folder| folder.join(program)).collect()
        };

        let mut obstacle = format!("the program {program} is missing: install it");
        for path in candidates.iter().map(|path| self.without_mount(path)) {
            match path.metadata() {
                Ok(file) if file.is_file() && self.may_execute(&file) => return Ok(path),
                Ok(_) => obstacle = format!("the service's user may not execute {program}: correct its mode"),
                Err(_) => {}
            }
        }
        Err(obstacle)
    }

    /// A standby has no mount, so a program among the service's files is in the data directory.
    fn without_mount(&self, path: &Path) -> PathBuf {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        // A link that leads into the mount dangles here.
        let target = path.read_link().unwrap_or_default();
        let inside = self.layout.in_copy(&path).or_else(|| self.layout.in_copy(&target));
        inside.map_or(path, |inside| self.data.join(inside))
    }

    fn may_execute(&self, file: &Metadata) -> bool {
        let bits = match self.user {
            Some(user) if user.uid == 0 => 0o111,
            Some(user) if user.uid == file.uid() => 0o100,
            Some(user) if user.is_in_group(file.gid()) => 0o010,
            Some(_) => 0o001,
            None => 0o111,
        };
        file.mode() & bits != 0
    }
}

/// The programs that a script's first line names: its interpreter, and for `env` the one that this starts.
fn interpreters(script: &Path) -> Vec<String> {
    let mut start = Vec::new();
    let _ = File::open(script).and_then(|file| file.take(LONGEST_SHEBANG).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    let line = start.strip_prefix("#!").and_then(|rest| rest.lines().next()).unwrap_or_default();

    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [env, program] if env.ends_with("/env") && !program.starts_with('-') => {
            vec![env.into(), program.into()]
        }
        [interpreter, ..] => vec![interpreter.into()],
        [] => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_program_needs_its_file_its_mode_and_its_interpreter() {
        let data = testkit::TempDir::new();
        let user = User::find("54321").unwrap();
        let layout = Layout::of_mount("/srv/mount".into());
        let programs = Programs { layout: &layout, data: &data, user: Some(&user) };
        let obstacle = |content: &str, mode| {
            fs::set_permissions(data.write("start", content), fs::Permissions::from_mode(mode)).unwrap();
            programs.obstacle("/srv/mount/start")
        };

        assert_eq!(programs.obstacle("sh"), None);
        assert!(programs.obstacle("/srv/mount/start").unwrap().contains("is missing"));
        assert_eq!(obstacle("#!/bin/sh -e\n", 0o755), None);
        assert!(obstacle("#!/bin/sh\n", 0o750).unwrap().contains("may not execute"));
        assert!(obstacle("#!/usr/bin/env no-such-one\n", 0o755).unwrap().contains("no-such-one is missing"));
    }
}
