//! The files of a compose project. Docker knows them all, so there is nothing to search for.

use std::path::{Path, PathBuf};

use managed_service::Description;
use managed_service::places::{belongs_to_machine, holds_files_of_machine};

use super::files::Kind;
use super::leads::Source;
use super::machine::Machine;
use super::search::Findings;

/// Unlike `/tmp`, these cannot be mirrored.
const OF_THE_KERNEL: [&str; 4] = ["/run", "/proc", "/sys", "/dev"];

/// `chosen` are the operator's directories.
pub(super) fn findings(machine: &Machine<'_>, description: &Description, chosen: &[PathBuf]) -> Findings {
    let mut findings = Findings::default();
    findings.mirrored.extend(chosen.iter().map(|directory| (directory.clone(), Source::Chosen.to_string())));

    for volume in &description.directories {
        let path = machine.resolve(volume).path;
        if OF_THE_KERNEL.iter().any(|top| path.starts_with(top)) || belongs_to_machine(&path) {
            continue;
        }

        if holds_files_of_machine(&path) {
            findings.undecided.insert(path, "a container has it, but so does the machine".to_owned());
        } else {
            findings.mirrored.insert(path, "a container has it".to_owned());
        }
    }

    let all = findings.directories();
    let is_inside =
        |path: &Path| path.ancestors().skip(1).any(|above| all.iter().any(|outer| outer == above));
    findings.mirrored.retain(|directory, _| !is_inside(directory));
    findings.undecided.retain(|path, _| !is_inside(path));

    for path in description.settings.iter().filter(|path| !is_inside(path) && !belongs_to_machine(path)) {
        let is_file = machine.resolve(path).entry.is_some_and(|entry| entry.kind == Kind::File);
        if is_file && !OF_THE_KERNEL.iter().any(|top| path.starts_with(top)) {
            // A link is of no use without its target.
            for file in [path.clone(), machine.resolve(path).path] {
                findings.copied.insert(file, "a file of the project".to_owned());
            }
        }
    }
    findings
}
