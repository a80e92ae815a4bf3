//! What a service's units say and its processes do at one moment.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use managed_service::{Description, OpenFiles};
use service_needs::mentions::paths_in;

const MOST_DESCRIPTORS: usize = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) description: Description,
    /// The files that are open for writing.
    pub(super) written: BTreeSet<PathBuf>,
    pub(super) working_directories: BTreeSet<PathBuf>,
    pub(super) programs: BTreeSet<PathBuf>,
    /// Each has one argument a line.
    pub(super) command_lines: BTreeSet<String>,
    pub(super) uids: BTreeSet<u32>,
    pub(super) socket_inodes: BTreeSet<u64>,
}

impl Usage {
    /// A process that ends meanwhile adds nothing.
    pub(super) fn observe(description: Description) -> Self {
        let open = OpenFiles::of(&description.pids, MOST_DESCRIPTORS);
        let processes: Vec<PathBuf> =
            description.pids.iter().map(|pid| format!("/proc/{pid}").into()).collect();
        let targets =
            |link: &str| processes.iter().filter_map(|process| process.join(link).read_link().ok()).collect();

        let command_line = |process: &PathBuf| {
            Some(String::from_utf8_lossy(&fs::read(process.join("cmdline")).ok()?).replace('\0', "\n"))
        };
        Self {
            written: open.written.into_values().flatten().collect(),
            working_directories: targets("cwd"),
            programs: targets("exe"),
            command_lines: processes.iter().filter_map(command_line).collect(),
            uids: processes.iter().filter_map(|process| Some(process.metadata().ok()?.uid())).collect(),
            socket_inodes: open.socket_inodes,
            description,
        }
    }

    /// The command lines and options of its units and its processes.
    pub(super) fn commands(&self) -> impl Iterator<Item = &String> {
        self.description.commands.iter().chain(&self.command_lines)
    }

    pub(super) fn runs_as_root(&self) -> bool {
        self.uids.contains(&0) || self.uids.is_empty() && self.description.users.is_empty()
    }

    /// One of these directories that it declares, names or works in.
    pub(super) fn first_used<'a>(&self, directories: &'a [PathBuf]) -> Option<&'a Path> {
        let named = self.commands().flat_map(|command| paths_in(command)).map(|mention| mention.path);
        let mut used: Vec<PathBuf> = named.collect();
        used.extend(self.description.directories.iter().chain(&self.written).cloned());
        used.extend(self.working_directories.iter().cloned());

        let is_used = |directory: &&PathBuf| used.iter().any(|path| path.starts_with(directory));
        directories.iter().find(is_used).map(PathBuf::as_path)
    }
}
