//! Notices that the service still runs a program, or a library, which an upgrade has replaced.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::time::Duration;

use managed_service::places;
use proc_info::Process;
use terminal_text::word;
use tokio::time::sleep;

use crate::protocol::{Concern, Finding};
use crate::run::host::processes::{Processes, View};
use crate::run::state::board::{Observations, Section};
use crate::run::state::term::Service;

const LOOK_EVERY: Duration = Duration::from_secs(5);
const MOST_MAIN_PROCESSES: usize = 50;
/// The kernel adds this to the path of a file that has lost its name.
const DELETED: &str = " (deleted)";
const RESTART: &str = "restart it with `standby-runner pause` and `standby-runner resume`";

pub(crate) async fn watch(service: &Service, section: Section) -> Infallible {
    loop {
        sleep(LOOK_EVERY).await;
        let processes = service.processes.clone();
        section.publish(threads::blocking(move || look(&processes)).await);
    }
}

/// An old library only warns, since every few upgrades of the machine replace one.
fn look(processes: &Processes) -> Observations {
    let mut programs = BTreeSet::new();
    let mut libraries = BTreeSet::new();
    for pid in main_processes(processes) {
        let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        programs.extend(replaced(&program.to_string_lossy()));
        libraries.extend(replaced_code(&Process::Pid(pid).text("maps")));
    }

    let of_program = |program: &String| {
        let text =
            format!("the service still runs the old {}, which has been replaced: {RESTART}", word(program));
        Finding::new(Concern::OldProgram, text)
    };
    let of_library = |library: &String| {
        format!(
            "the service still uses libraries that have been replaced, such as {}: {RESTART}",
            word(library)
        )
    };

    Observations {
        findings: programs.iter().map(of_program).collect(),
        warnings: libraries.difference(&programs).next().map(of_library).into_iter().collect(),
        ..Observations::default()
    }
}

/// Those that no other process of the service has started. A worker or a session may outlive an upgrade by design, and
/// the programs of a container are those of its image.
fn main_processes(processes: &Processes) -> Vec<i32> {
    let pids: BTreeSet<i32> = processes.list().into_iter().collect();
    let is_main = |pid: &i32| Process::Pid(*pid).stat().is_some_and(|stat| !pids.contains(&stat.ppid));

    let main = pids.iter().copied().filter(is_main).take(MOST_MAIN_PROCESSES);
    main.filter(|pid| View::of(*pid).is_some_and(|view| !view.is_container())).collect()
}

/// The files with code among the mappings of a process that have lost their names.
fn replaced_code(maps: &str) -> Vec<String> {
    let with_code = maps.lines().filter(|row| row.contains(" r-xp "));
    with_code.filter_map(|row| replaced(row.get(row.find('/')?..)?)).collect()
}

/// A program may run code from memory, or from a temporary file that it has deleted itself.
fn replaced(shown: &str) -> Option<String> {
    let path = shown.strip_suffix(DELETED)?;
    (!path.starts_with("/memfd:") && !places::is_volatile(Path::new(path))).then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_whose_file_was_replaced_counts() {
        let maps = "1-2 r-xp 0 fe:00 1 /usr/lib/libssl.so.3 (deleted)\n\
                    2-3 r-xp 0 fe:00 2 /usr/lib/libc.so.6\n\
                    3-4 r--p 0 fe:00 3 /usr/lib/locale/locale-archive (deleted)\n\
                    4-5 r-xp 0 00:01 4 /memfd:jit (deleted)\n\
                    5-6 r-xp 0 fe:00 5 /tmp/unpacked.so (deleted)";
        assert_eq!(replaced_code(maps), ["/usr/lib/libssl.so.3"]);
    }
}
