//! No copy of the data is open to more users than the original, and the command cannot read the group's secret.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use crate::follower::Follower;
use crate::harness::{Group, refuses};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn can_stranger_read(file: &Path) -> bool {
    assert!(file.exists(), "{}", file.display());
    let mut cat = Command::new("setpriv");
    cat.args(["--reuid=65534", "--regid=65534", "--clear-groups", "cat"]).arg(file);
    cat.output().unwrap().status.success()
}

#[tokio::test]
async fn a_state_directory_that_others_can_enter_is_refused_or_fails_status() {
    testkit::needs::root();
    let mut group = Group::new();
    for machine in 0..2 {
        let state_dir = group.dir.join(format!("state{machine}"));
        fs::create_dir(&state_dir).unwrap();
        fs::write(state_dir.join("README"), "the data disk").unwrap();
        set_mode(&state_dir, 0o755);
    }

    group.says("init --state-dir state0 --from seed", 78, "chmod 700").await;
    refuses(group.start(1), "other users can enter the state directory").await;
    assert!(!group.data(0).exists() && !group.data(1).exists());

    (0..2).for_each(|machine| set_mode(&group.dir.join(format!("state{machine}")), 0o700));
    let mut group = group.up().await;

    group.runner(1).stop().await;
    set_mode(&group.dir.join("state1"), 0o755);
    group.start(1);
    assert!(group.failing("data_private").await.contains("state1"));

    set_mode(&group.dir.join("state1"), 0o700);
    group.whole().await;
}

#[tokio::test]
async fn data_that_only_its_parent_keeps_private_is_copied_only_to_a_private_place() {
    testkit::needs::root();
    let group = Group::new();
    set_mode(&group.dir.write("seed/salaries", "secret"), 0o644);
    set_mode(&group.dir.join("seed"), 0o755);
    let group = group.up().await;
    let follower = Follower::of(&group, &[]);
    let old_second = follower.until_current().await;

    let public = testkit::TempDir::new();
    set_mode(&public, 0o755);
    let backup = |target: &str| format!("backup {}", public.join(target).display());
    let restore = |target: &str| {
        let from = follower.path("");
        format!(
            "restore --from {} --at @{old_second} --into {}",
            from.display(),
            public.join(target).display()
        )
    };

    // As long as the original is open to all, a copy may be too.
    group.done(&backup("open")).await;
    group.done(&restore("open-too")).await;
    assert!(can_stranger_read(&public.join("open/salaries")));

    set_mode(&group.dir, 0o700);
    follower.until_current().await;
    follower.until_current().await;

    for (command, directory) in [(&backup as &dyn Fn(&str) -> String, "backups"), (&restore, "restored")] {
        group.says(&command("refused"), 1, "other users could read").await;
        assert!(!public.join("refused").exists());

        group.done(&command(&format!("{directory}/monday"))).await;
        let copy = public.join(directory).join("monday");
        assert!(!can_stranger_read(&copy.join("salaries")));
        assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o755, "`rsync -a` would copy another mode back");
    }
}

#[tokio::test]
async fn the_command_cannot_read_the_secret_by_any_path() {
    testkit::needs::root();
    // The host must not get the command's cover, even where its mounts are shared. Our unit has no `CAP_SETPCAP`.
    let with_all_rights = "mount --make-rshared /; exec";
    let like_our_unit = "exec setpriv --no-new-privs --bounding-set -setpcap";

    for (prelude, flags) in
        [(with_all_rights, vec![]), (like_our_unit, vec![]), (with_all_rights, vec!["--user", "root"])]
    {
        let mut group = Group::new();
        group.flags = flags;
        group.prelude = Some(prelude);
        let mut group = group.up().await;

        let runner = format!("/proc/{}", group.runner(0).pid());
        let secret = group.dir.join("secret").display().to_string();
        assert_eq!(fs::read_to_string(format!("{runner}/root{secret}")).unwrap(), "sixteen characters\n");

        for path in [
            secret.clone(),
            format!("{runner}/root{secret}"),
            format!("{runner}/cwd/secret"),
            format!("{runner}/mem"),
        ] {
            assert_eq!(group.ask(0, &format!("open {path}")).await, "denied", "{path}");
        }
        assert_eq!(group.ask(0, "open /etc/passwd").await, "ok");
    }
}
