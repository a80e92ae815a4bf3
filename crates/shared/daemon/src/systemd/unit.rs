//! Generates a hardened systemd unit file.
use std::path::PathBuf;
use std::time::Duration;

use crate::settings::{Kind, Program};

/// The choices of the operator who installs the service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnitOptions {
    /// The service name; empty for the program's name.
    pub name: String,
    /// Path of the executable.
    pub executable: String,
    /// Path of the configuration file, if any.
    pub config: Option<String>,
    /// Extra command line arguments, as `--flag=value`.
    pub flags: Vec<String>,
    /// The state directory from flags or file, if it overrides the unit's own.
    pub state_dir: Option<PathBuf>,
    /// More directories that the service writes to.
    pub writable: Vec<PathBuf>,
    /// An existing user to run as, instead of a dynamic user.
    pub user: Option<String>,
    /// The daemon manages other units or containers, which takes root.
    pub manages: bool,
    /// The version of the systemd that will read the unit; 0 for any.
    pub systemd: u32,
    /// The maximum duration of the daemon's graceful shutdown.
    pub stop_within: Duration,
}

/// The minimum of `TimeoutStopSec`, and its margin over the daemon's own shutdown time, in seconds.
const STOP_LEAST: u64 = 90;
const STOP_MARGIN: u64 = 30;
/// Seconds for a daemon that mounts to sync its disk at the end.
const STOP_SYNC: u64 = 60;

/// First systemd version with `Type=notify-reload`, with which `systemctl reload` waits for the reload. Older
/// versions would ignore the whole line, and not know when startup is complete.
const KNOWS_NOTIFY_RELOAD: u32 = 253;
/// First systemd version in which a reload refreshes credentials. Older versions warn about the line and
/// ignore it.
const KNOWS_REFRESH: u32 = 260;

/// Sandboxing options for a daemon that needs only the network.
const SANDBOX: &str = "\
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
RemoveIPC=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
UMask=0077
";

/// What is left of the sandbox for a daemon that mounts. It gets no `StateDirectory=`, because systemd may change
/// the owner of all files in one.
const MOUNT_SANDBOX: &str = "\
# It runs as root, with only the rights to mount, to keep the files of other users, to start and stop the command as
# its user, to listen on low ports, and to read which files the command has mapped.
CapabilityBoundingSet=CAP_SYS_ADMIN
CapabilityBoundingSet=CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER CAP_FSETID
CapabilityBoundingSet=CAP_SETUID CAP_SETGID CAP_KILL
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_SYS_PTRACE
# The service keeps its port by BPF programs, and sees its clients' addresses by routing rules.
CapabilityBoundingSet=CAP_NET_ADMIN
# The data may have device files and file capabilities, which each copy must be able to create.
CapabilityBoundingSet=CAP_MKNOD CAP_SETFCAP
# sshd, Postfix and Dovecot confine their own processes, and sshd records each login.
CapabilityBoundingSet=CAP_SYS_CHROOT CAP_AUDIT_WRITE
# It announces a floating address to the subnet.
CapabilityBoundingSet=CAP_NET_RAW
# Add no option that makes a mount namespace, such as ProtectSystem, PrivateTmp or ReadWritePaths: it would hide the
# mount from the host. Nor add RestrictSUIDSGID, which blocks openat2.
NoNewPrivileges=yes
DevicePolicy=closed
DeviceAllow=/dev/fuse rw
# Any device file may be created, but not opened.
DeviceAllow=char-* m
DeviceAllow=block-* m
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK AF_PACKET
# It connects to a container from inside the container's network, and hides the group's secret from the command.
RestrictNamespaces=net mnt
ProtectClock=yes
RestrictRealtime=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service mount umount2 open_tree move_mount chroot bpf fanotify_init fanotify_mark perf_event_open
SystemCallErrorNumber=EPERM
";

/// The sandbox of a daemon that only manages units or containers.
const MANAGER_SANDBOX: &str = "\
# It runs as root, because it writes drop-ins, calls systemctl and docker, and kills a cgroup.
CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_KILL
NoNewPrivileges=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
";

impl UnitOptions {
    /// An error message for the first value that systemd would misread.
    fn problem(&self) -> Option<String> {
        let user = self.user.as_deref();
        if user.is_some_and(str::is_empty) {
            return Some(
                "--user is empty, so the service would run as root: name a user, \
                 or omit the flag to get a dynamic user"
                    .to_owned(),
            );
        }
        let plain = |c: char| c.is_alphanumeric() || "_.-@+$%\\".contains(c);
        if let Some(user) = user
            && (user.starts_with('-') || user.ends_with('\\') || !user.chars().all(plain))
        {
            return Some(format!("--user {user:?} is not a valid user name"));
        }
        // systemd resolves a bare name through its search path.
        let program = self.executable.as_str();
        let placed = program.starts_with('/')
            || !program.contains('/') && program.starts_with(|c: char| c.is_ascii_alphanumeric());
        if !placed || program.contains(|c: char| c.is_control() || "\"'\\".contains(c)) {
            return Some(format!(
                "{program:?} cannot be started by systemd: --executable needs an absolute path \
                 without quotes, backslashes or control characters"
            ));
        }
        let mut directories =
            self.state_dir.iter().chain(&self.writable).map(|dir| dir.display().to_string());
        let broken = directories.find(|dir| dir.contains(char::is_control))?;
        Some(format!("the directory {broken:?} cannot be used in a unit: its name has control characters"))
    }
}

/// The unit file of a program.
///
/// # Errors
/// A message that names the value which a unit cannot contain.
pub fn unit_text(program: &Program, options: &UnitOptions) -> Result<String, String> {
    if let Some(problem) = options.problem() {
        return Err(problem);
    }
    let name = if options.name.is_empty() { program.name } else { &options.name };
    let mut command = quoted(&options.executable, false);
    if let Some(word) = program.unit.subcommand {
        command.push_str(&format!(" {word}"));
    }
    if let Some(config) = &options.config {
        command.push_str(&format!(" --config {}", quoted(config, true)));
    }
    for flag in &options.flags {
        command.push_str(&format!(" {}", quoted(flag, true)));
    }
    if let (None, Some(flag)) = (&options.state_dir, program.unit.state_flag) {
        command.push_str(&format!(" --{flag} %S/{name}"));
    }
    let sync = if program.unit.mounts { STOP_SYNC } else { 0 };
    let stop = (options.stop_within.as_secs() + sync + STOP_MARGIN).max(STOP_LEAST);
    let kind = match options.systemd {
        KNOWS_NOTIFY_RELOAD.. => "Type=notify-reload",
        // Use the shell's built-in kill: minimal systems lack the package with the binary.
        _ => "Type=notify\nExecReload=/bin/sh -c 'kill -HUP $MAINPID'",
    };
    let is_root = program.unit.mounts || options.manages;
    let refresh = match options.systemd {
        0 | KNOWS_REFRESH.. if !is_root => "RefreshOnReload=credentials\n",
        _ => "",
    };
    let (identity, sandbox) = match (program.unit.mounts, options.manages) {
        (true, _) => (String::new(), MOUNT_SANDBOX.to_owned()),
        (false, true) => (String::new(), format!("{}{MANAGER_SANDBOX}", load_credentials(program, name))),
        (false, false) => (identity(name, options), sandbox(program, name, options)),
    };
    let stop_post = if program.unit.manages_with.is_empty() { String::new() } else { close_fences(options) };
    let after: String = program.unit.after.iter().map(|unit| format!(" {unit}")).collect();
    let extra: String = program.unit.extra.iter().map(|line| format!("{line}\n")).collect();
    let about = program.about.trim_end_matches('.').replace('%', "%%");
    let about = if options.name.is_empty() { about } else { format!("{name}: {about}") };
    let text = format!(
        "[Unit]
Description={about}
After=network-online.target{after}
Wants=network-online.target
# Dependencies may be down for a long time; by default systemd gives up after five starts.
StartLimitIntervalSec=0

[Service]
{kind}
{refresh}ExecStart={command}
{stop_post}{identity}ConfigurationDirectory={program}
Restart=on-failure
RestartSec=1s
# A restart cannot fix an invalid configuration, or state written by a newer version.
RestartPreventExitStatus=2 78
# Longer than the daemon's own shutdown timeouts, as configured at install time.
TimeoutStopSec={stop}s
WatchdogSec=30s
LimitNOFILE=1048576
{sandbox}",
        program = program.name,
    );
    Ok(format!("{}{extra}\n[Install]\nWantedBy=multi-user.target\n", without(&text, program.unit.extra)))
}

/// Units and containers are outside this unit, so systemd would leave them running when it kills the rest.
fn close_fences(options: &UnitOptions) -> String {
    format!(
        "# Ends the units or containers of a runner that was killed.\nExecStopPost=-{} close-fences\n",
        quoted(&options.executable, false)
    )
}

fn load_credentials(program: &Program, name: &str) -> String {
    let lines: String =
        credentials(program).map(|id| format!("LoadCredential={}.{id}\n", program.name)).collect();
    format!(
        "# Optional secrets from /etc/credstore. The running service finds them in /run/credentials/{name}.service.\n{lines}"
    )
}

/// The user of an unprivileged daemon, and the directory that it owns.
fn identity(name: &str, options: &UnitOptions) -> String {
    let user = match &options.user {
        Some(user) => format!("User={}", user.replace('%', "%%")),
        None => "DynamicUser=yes".to_owned(),
    };
    format!("{user}\nStateDirectory={name}\nStateDirectoryMode=0700\n")
}

/// What an unprivileged daemon may do and see.
fn sandbox(program: &Program, name: &str, options: &UnitOptions) -> String {
    let capability = if program.unit.low_ports { "CAP_NET_BIND_SERVICE" } else { "" };
    let credentials = load_credentials(program, name);
    // Everything else is read-only for the service.
    let writable = options.state_dir.iter().chain(&options.writable);
    let writable: String = writable
        .map(|dir| format!("ReadWritePaths={}\n", in_quotes(&format!("-{}", dir.display()))))
        .collect();
    format!(
        "AmbientCapabilities={capability}
CapabilityBoundingSet={capability}
{credentials}{SANDBOX}{writable}"
    )
}

/// Removes the lines whose option `others` set too.
fn without(text: &str, others: &[&str]) -> String {
    let name = |line: &str| line.split_once('=').map(|(name, _)| name.to_owned());
    let others: Vec<String> = others.iter().filter_map(|line| name(line)).collect();
    let rest = text.lines().filter(|line| name(line).is_none_or(|name| !others.contains(&name)));
    rest.map(|line| format!("{line}\n")).collect()
}

/// Credential names for the program's secret files: `api-token` for `--api-token-file`, `tls-key` and so on.
fn credentials(program: &Program) -> impl Iterator<Item = String> {
    let paths = program.settings_for(program.unit.subcommand).into_iter();
    let names = paths
        .filter(|setting| matches!(setting.kind, Kind::Path))
        .map(|setting| setting.flag.map_or_else(|| setting.key.replace('.', "-"), str::to_owned));
    names.filter_map(|name| match name.strip_suffix("-file") {
        Some(secret) => Some(secret.to_owned()),
        None => name.ends_with("tls-key").then_some(name),
    })
}

/// Quotes a word of `ExecStart`. systemd expands variables in arguments, but not in the program's path.
fn quoted(word: &str, argument: bool) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-%+,:=@$".contains(c);
    let word = if argument { word.replace('$', "$$") } else { word.to_owned() };
    if !word.is_empty() && word.chars().all(plain) {
        return word.replace('%', "%%");
    }
    let escape = |c: char| match c.is_ascii_control() {
        true => format!("\\x{:02x}", u32::from(c)),
        false => c.to_string(),
    };
    in_quotes(&word).chars().map(escape).collect()
}

/// Quotes an item of a list option. Such lists have no escapes for control characters.
fn in_quotes(word: &str) -> String {
    format!("\"{}\"", word.replace('%', "%%").replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Setting, Unit};

    static PROGRAM: Program = Program {
        settings: &[
            Setting::new("api.token-file", Kind::Path, "A secret").flag("api-token-file"),
            Setting::new("other", Kind::Path, "No secret").flag("other"),
            Setting::new("store.password-file", Kind::Path, "A secret without a flag"),
        ],
        unit: Unit {
            subcommand: Some("serve"),
            state_flag: Some("data-dir"),
            low_ports: true,
            extra: &["Nice=5"],
            ..Unit::DEFAULT
        },
        ..Program::new("demo", "Shows 100% of it.", "1.0.0")
    };

    #[test]
    fn holds_command_user_and_sandbox() {
        let options = UnitOptions {
            executable: "/opt/my programs/demo".into(),
            config: Some("/etc/demo/demo.toml".into()),
            flags: vec!["--name=a b".into(), "--port=80".into()],
            state_dir: None,
            user: None,
            systemd: 260,
            stop_within: Duration::from_secs(59),
            ..UnitOptions::default()
        };
        let text = unit_text(&PROGRAM, &options).unwrap();
        for line in [
            "ExecStart=\"/opt/my programs/demo\" serve --config /etc/demo/demo.toml \"--name=a b\" --port=80 --data-dir %S/demo",
            "Type=notify-reload",
            "RefreshOnReload=credentials",
            "DynamicUser=yes",
            "Description=Shows 100%% of it",
            "AmbientCapabilities=CAP_NET_BIND_SERVICE",
            "Nice=5",
            "StartLimitIntervalSec=0",
            "TimeoutStopSec=90s",
            "LoadCredential=demo.api-token",
            "LoadCredential=demo.store-password",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert!(!text.contains("demo.other"), "{text}");
        let flags = vec!["--data-dir=/srv/demo".to_owned()];
        let state_dir = Some("/srv/demo".into());
        let named = unit_text(
            &PROGRAM,
            &UnitOptions {
                user: Some("www".into()),
                systemd: 252,
                flags,
                state_dir,
                stop_within: Duration::from_millis(300_900),
                ..options
            },
        )
        .unwrap();
        assert!(named.contains(" --data-dir=/srv/demo\n"), "{named}");
        assert!(named.contains("\nType=notify\nExecReload=/bin/sh -c 'kill -HUP $MAINPID'\n"), "{named}");
        assert!(named.contains("\nTimeoutStopSec=330s\n"), "{named}");
        assert!(named.contains("\nUser=www\n") && !named.contains("DynamicUser"));
        assert!(!named.contains("RefreshOnReload"), "{named}");
    }

    /// The complaints of `systemd-analyze verify` about the unit, and its dump of the parsed unit.
    fn analyzed(options: UnitOptions) -> (Vec<String>, String) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("demo.service");
        // Target the oldest version, so that any installed systemd knows all lines.
        let options = UnitOptions { systemd: 1, ..options };
        std::fs::write(&path, unit_text(&PROGRAM, &options).unwrap()).unwrap();
        let mut verify = std::process::Command::new("systemd-analyze");
        verify.args(["verify", "--man=no"]).arg(&path);
        let plain =
            verify.output().expect("systemd-analyze (Debian: systemd), which scripts/test --all installs");
        let said = String::from_utf8_lossy(&plain.stderr).into_owned();
        let read = verify.env("SYSTEMD_LOG_LEVEL", "debug").output().unwrap();
        let ours = said.lines().filter(|line| line.contains("demo.service:")).map(str::to_owned).collect();
        (ours, String::from_utf8_lossy(&read.stdout).into_owned())
    }

    #[test]
    fn systemd_reads_every_value_as_it_was_given() {
        let options = UnitOptions {
            executable: "/bin/true".into(),
            config: Some("/etc/a\nUser=root\t%n.toml".into()),
            flags: ["--a=\"'\\", "--b=$HOME %h", ";", "--c=x\\", "--d=\r\u{1b}"].map(str::to_owned).to_vec(),
            state_dir: Some("/srv/a b%\"c\\d'".into()),
            user: Some("DOM\\j%u$".into()),
            ..UnitOptions::default()
        };
        let (faults, read) = analyzed(options);
        assert!(faults.is_empty(), "{faults:?}");
        for line in [
            // As systemd prints them: shell-escaped, and with dollar signs still doubled.
            r#"Command Line: /bin/true serve --config "/etc/a\nUser=root\t%n.toml" "--a=\"'\\" "--b=\$\$HOME %h" ";" "--c=x\\" "--d=\r\033""#,
            r#"ReadWritePaths: -/srv/a b%"c\d'"#,
            r"User: DOM\j%u$",
        ] {
            assert!(read.lines().any(|found| found.trim() == line), "{line} in {read}");
        }
    }

    /// Splits a command line as systemd prints it, shell-escaped where needed.
    fn words(printed: &str) -> Vec<String> {
        let (mut words, mut word, mut quoted) = (Vec::new(), Vec::new(), false);
        let mut bytes = printed.bytes().peekable();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => quoted = !quoted,
                b' ' if !quoted => words.push(std::mem::take(&mut word)),
                b'\\' => word.push(match bytes.next().unwrap() {
                    first @ b'0'..=b'7' => {
                        let digits = [first, bytes.next().unwrap(), bytes.next().unwrap()];
                        digits.iter().fold(0, |number, digit| number * 8 + (digit - b'0'))
                    }
                    b'a' => 7,
                    b'b' => 8,
                    b't' => b'\t',
                    b'n' => b'\n',
                    b'v' => 11,
                    b'f' => 12,
                    b'r' => b'\r',
                    other => other,
                }),
                other => word.push(other),
            }
        }
        words.push(word);
        words.into_iter().map(|word| String::from_utf8(word).unwrap().replace("$$", "$")).collect()
    }

    #[test]
    fn any_text_reaches_the_program_as_it_is() {
        let mut rng = testkit::Rng::from_env();
        let flags: Vec<String> = (0..300).map(|_| format!("--flag={}", rng.text())).collect();
        let options =
            UnitOptions { executable: "/bin/true".into(), flags: flags.clone(), ..UnitOptions::default() };
        let (faults, read) = analyzed(options);
        assert!(faults.is_empty(), "{faults:?}");
        let line = read.lines().find_map(|line| line.trim().strip_prefix("Command Line: ")).unwrap();
        let given: Vec<String> = words(line).into_iter().filter(|word| word.starts_with("--flag=")).collect();
        assert_eq!(given, flags);
    }

    #[test]
    fn what_a_unit_cannot_hold_is_refused() {
        let good = UnitOptions { executable: "/bin/true".into(), ..UnitOptions::default() };
        for user in ["", " ", "a b", "a\nExecStartPre=/bin/x", "-a", "a:b", "a\\"] {
            let options = UnitOptions { user: Some(user.into()), ..good.clone() };
            assert!(unit_text(&PROGRAM, &options).unwrap_err().starts_with("--user "), "{user:?}");
        }
        for executable in ["", "bin/true", "/bin/a'b", "/bin/a\\b", "/bin/a\nb"] {
            let options = UnitOptions { executable: executable.into(), ..good.clone() };
            assert!(unit_text(&PROGRAM, &options).unwrap_err().contains("--executable"), "{executable:?}");
        }
        let options = UnitOptions { state_dir: Some("/srv/a\nb".into()), ..good };
        assert!(unit_text(&PROGRAM, &options).unwrap_err().contains("control characters"));
    }
}
