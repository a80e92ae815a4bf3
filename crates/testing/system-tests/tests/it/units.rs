//! The units of `deploy/systemd`.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use system_tests::{DAEMONS, read};
use testkit::{TempDir, binary};

/// The highest allowed exposure score of `systemd-analyze security`, out of 100.
const EXPOSED: &str = "20";
/// The same for standby-runner, which is root, shares the host's mounts, and announces floating addresses.
const EXPOSED_BY_MOUNTS: &str = "62";

/// A daemon's unit. Of a template, it is the instance that has the daemon's name.
fn unit(name: &str) -> String {
    let template = if name == "standby-runner" { "@" } else { "" };
    read(format!("deploy/systemd/{name}{template}.service")).replace("=%i: ", "=").replace("%i", name)
}

#[test]
fn the_units_are_what_service_install_writes() {
    let root = TempDir::new();
    let mut different = Vec::new();
    for name in DAEMONS {
        let config = format!("/etc/{name}/{name}.toml");
        let status = Command::new(binary(name, name))
            .args([
                "service",
                "install",
                "--executable",
                &format!("/usr/bin/{name}"),
                "--config",
                &config,
                "--root",
            ])
            .arg(root.as_os_str())
            .output()
            .unwrap();
        assert!(status.status.success(), "{name}: {}", String::from_utf8_lossy(&status.stderr));
        let written =
            std::fs::read_to_string(root.join(format!("etc/systemd/system/{name}.service"))).unwrap();
        if written != unit(name) {
            different.push(name);
        }
    }
    assert!(different.is_empty(), "deploy/systemd differs for {different:?}: scripts/units writes it anew");
}

/// A daemon's unit, without the line that systemd before 260 warns about.
pub(crate) fn known_to_any_systemd(name: &str) -> String {
    unit(name).replace("RefreshOnReload=credentials\n", "")
}

#[test]
fn systemd_finds_no_fault_and_little_exposed() {
    let folder = TempDir::new();
    for name in DAEMONS {
        let unit = known_to_any_systemd(name);
        // systemd checks that the executable exists.
        let unit = unit.replace(&format!("ExecStart=/usr/bin/{name}"), "ExecStart=/bin/true");
        assert!(unit.contains("ExecStart=/bin/true"), "{unit}");
        let path = folder.write(format!("{name}.service"), unit);
        let said = analyze(&["verify", "--man=no"], &path).1;
        let ours: Vec<&str> = said.lines().filter(|line| line.contains(name)).collect();
        assert!(ours.is_empty(), "{name}: {ours:?}");
        let most = if name == "standby-runner" { EXPOSED_BY_MOUNTS } else { EXPOSED };
        let (good, said) = analyze(&["security", "--offline=true", "--no-pager", "--threshold", most], &path);
        assert!(good, "{name} is more exposed than {most}: {said}");
    }
}

/// These daemons stop their child commands themselves.
#[test]
fn commands_of_a_daemon_get_no_sigterm_from_systemd() {
    for name in ["spawn-proxy", "gone-runner", "reception-agent", "standby-runner"] {
        let unit = unit(name);
        assert!(unit.lines().any(|line| line == "KillMode=mixed"), "{name}: {unit}");
    }
}

/// systemd may grant access to a credential with an ACL, which shows up in the group permission bits.
#[test]
fn a_credential_is_taken_as_systemd_gives_it() {
    let folder = TempDir::new();
    let secret = folder.write("cluster-node.secret", "a secret of more than sixteen bytes\n");
    let key = Command::new(binary("gone-runner", "gone-runner")).arg("keygen").output().unwrap().stdout;
    let key = folder.write("gone-runner.key", key);
    for path in [&secret, &key] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o440)).unwrap();
        if rustix::process::geteuid().is_root() {
            // A file that root shares with the process's group is always accepted, so change the owner.
            std::os::unix::fs::chown(path, Some(65534), None).unwrap();
        }
    }
    let (secret, key) = (secret.display().to_string(), key.display().to_string());
    let lock = format!("file:{}", folder.join("locks").display());
    let node = ["-t", "--name", "n1", "--secret-file", &secret];
    let runner = ["run", "-t", "--id", "a", "--lock", &lock, "--key-file", &key, "--", "true"];
    for (name, arguments) in [("cluster-node", &node[..]), ("gone-runner", &runner)] {
        let mut command = Command::new(binary(name, name));
        let refused = command.args(arguments).output().unwrap();
        assert_eq!(refused.status.code(), Some(78), "{name} takes a file that others may read");
        let taken = command.env("CREDENTIALS_DIRECTORY", folder.as_os_str()).output().unwrap();
        assert!(taken.status.success(), "{name}: {}", String::from_utf8_lossy(&taken.stderr));
    }
}

fn analyze(arguments: &[&str], path: &std::path::Path) -> (bool, String) {
    let output = Command::new("systemd-analyze").args(arguments).arg(path).output();
    let output = output.expect("systemd-analyze (Debian: systemd), which scripts/test --all installs");
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}
