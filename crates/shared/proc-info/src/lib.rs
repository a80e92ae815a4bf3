//! What `/proc` says of processes and sockets. It blocks.
//!
//! `procfs` parses the files, but gives up on a whole one that is not UTF-8. Any name can make it so, since the kernel
//! cuts a process's name after 15 bytes. So this crate reads the files itself, and replaces such bytes.

#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::{fmt, fs, io};

use procfs::net::{TcpNetEntries, UdpNetEntries};
pub use procfs::net::{TcpNetEntry, TcpState, UdpNetEntry, UdpState};
pub use procfs::process::{Stat, Status};
pub use procfs::ticks_per_second;
use procfs::{FromRead, FromReadSI, ProcessCGroups};

/// The kernel's default for [`random_ports`].
pub const USUAL_RANDOM_PORTS: RangeInclusive<u16> = 32768..=60999;

/// A process, which may have ended. Nothing is known of it then.
#[derive(Clone, Copy, Debug)]
pub enum Process {
    /// The caller.
    Own,
    /// The one with this id.
    Pid(i32),
}

impl fmt::Display for Process {
    /// Its name in `/proc`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => formatter.write_str("self"),
            Self::Pid(pid) => pid.fmt(formatter),
        }
    }
}

impl Process {
    /// One of its files, for those that `procfs` does not parse in full. Empty if it cannot be read.
    pub fn text(self, file: &str) -> String {
        String::from_utf8_lossy_owned(fs::read(format!("/proc/{self}/{file}")).unwrap_or_default())
    }

    /// Its state, its relatives and its times.
    pub fn stat(self) -> Option<Stat> {
        Stat::from_read(self.text("stat").as_bytes()).ok()
    }

    /// Its ids, signals and capabilities.
    pub fn status(self) -> Option<Status> {
        Status::from_read(self.text("status").as_bytes()).ok()
    }

    /// Its name, for a message.
    pub fn name(self) -> String {
        self.stat().map(|stat| stat.comm).unwrap_or_default()
    }

    /// The variables that it was started with, by name.
    pub fn environment(self) -> BTreeMap<String, String> {
        let text = self.text("environ");
        let variables = text.split('\0').filter_map(|variable| variable.split_once('='));
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Its path in the hierarchy of cgroups version 2, which begins with a slash.
    pub fn cgroup(self) -> Option<String> {
        let cgroups = ProcessCGroups::from_read(self.text("cgroup").as_bytes()).ok()?;
        cgroups.into_iter().find(|cgroup| cgroup.hierarchy == 0).map(|cgroup| cgroup.pathname)
    }

    /// The TCP sockets of its network namespace.
    pub fn tcp_sockets(self) -> impl Iterator<Item = TcpNetEntry> {
        self.tables::<TcpNetEntries>(["net/tcp", "net/tcp6"]).flat_map(|table| table.0)
    }

    /// The UDP sockets of its network namespace.
    pub fn udp_sockets(self) -> impl Iterator<Item = UdpNetEntry> {
        self.tables::<UdpNetEntries>(["net/udp", "net/udp6"]).flat_map(|table| table.0)
    }

    fn tables<Table: FromReadSI>(self, files: [&str; 2]) -> impl Iterator<Item = Table> {
        let parse =
            move |file| Table::from_read(self.text(file).as_bytes(), procfs::current_system_info()).ok();
        files.into_iter().filter_map(parse)
    }
}

/// The ids of all visible processes.
///
/// # Errors
/// If `/proc` cannot be listed.
pub fn pids() -> io::Result<impl Iterator<Item = i32>> {
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

/// The ports from which the kernel picks one for a program that leaves the choice to it.
pub fn random_ports() -> RangeInclusive<u16> {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    match text.split_whitespace().filter_map(|number| number.parse().ok()).collect::<Vec<u16>>()[..] {
        [first, last] => first..=last,
        _ => USUAL_RANDOM_PORTS,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, UdpSocket};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_whose_name_is_not_utf_8_is_read_until_it_has_ended() {
        let script = r"printf 'a) b:\303' >/proc/$$/comm; echo; read -r line";
        let mut shell = Command::new("sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let pid = shell.id().cast_signed();
        let process = Process::Pid(pid);

        assert_eq!(process.name(), "a) b:\u{fffd}");
        assert_eq!(process.stat().unwrap().ppid, std::process::id().cast_signed());
        assert_eq!(process.status().unwrap().euid, Process::Own.status().unwrap().euid);
        assert_eq!(process.cgroup(), Process::Own.cgroup());
        assert!(pids().unwrap().any(|listed| listed == pid));

        shell.wait().unwrap();
        assert!(process.stat().is_none() && process.status().is_none() && process.cgroup().is_none());
    }

    #[test]
    fn sockets_are_listed_with_their_states() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();

        // A table can skip an entry while other programs close their sockets.
        let thrice = || [Process::Own; 3].into_iter();
        let listener = thrice()
            .flat_map(Process::tcp_sockets)
            .find(|own| own.local_address == tcp.local_addr().unwrap());
        let server = thrice()
            .flat_map(Process::udp_sockets)
            .find(|own| own.local_address == udp.local_addr().unwrap());

        assert_eq!(listener.unwrap().state, TcpState::Listen);
        assert_eq!(server.unwrap().state, UdpState::Close);
        assert!(random_ports().contains(&udp.local_addr().unwrap().port()));
    }
}
