//! Reads and parses the services file.

use std::io::{self, Write};
use std::path::Path;

use common::ring::Algorithm;
use daemon::Failure;
use daemon::settings::{Place, Problems};

use super::cut::check_is_whole;
use super::error::Error;
use super::file::{self, Content};
use super::spec::{Sections, Spec};

const REPLACED: &str = "the file is a single-file bind mount and was replaced on the host, so the new \
                        version is not visible here: mount its directory";

/// Options for loading the services file. They can change on reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadOptions {
    /// The algorithm for services that do not set one.
    pub algorithm: Algorithm,
    /// Whether a service keeps its previous nodes when the file leaves it empty.
    pub hold_empty: bool,
    /// Maximum file size, in bytes.
    pub max_size: u64,
}

/// Reads and parses at most `max` bytes from `path`, as a daemon does that starts. On failure, adds every error to
/// `problems` and returns `None`.
pub fn load(path: &Path, algorithm: Algorithm, max: u64, problems: &mut Problems) -> Option<Spec> {
    let spec = interpret(path, &file::read(path, max), algorithm, &mut Sections::default(), problems)?;
    check_is_whole(&spec, None).inspect_err(|error| report(path, error, problems)).ok()?;
    Some(spec)
}

/// Reads and parses the file at `path` for a subcommand. The file may be a pipe.
///
/// # Errors
/// Exit code 78 with no message: the problems have already been written to stderr, one per line.
pub fn require(path: &Path, options: &LoadOptions) -> Result<Spec, Failure> {
    load_or_report(path, options, &mut io::stderr())
}

fn load_or_report(path: &Path, options: &LoadOptions, errors: &mut dyn Write) -> Result<Spec, Failure> {
    let mut problems = Problems::default();
    let read = file::read_to_end(path, options.max_size);
    let spec = interpret(path, &read, options.algorithm, &mut Sections::default(), &mut problems);
    // If stderr fails, there is nowhere to report that.
    problems.warnings().for_each(|warning| drop(writeln!(errors, "keyrouter: warning: {warning}")));
    problems.iter().for_each(|problem| drop(writeln!(errors, "{problem}")));
    spec.ok_or_else(|| Failure::configuration(""))
}

/// Parses what was `read` from `path`. On failure, adds every error to `problems` and returns `None`.
pub(super) fn interpret(
    path: &Path,
    read: &Result<Content, Error>,
    algorithm: Algorithm,
    sections: &mut Sections,
    problems: &mut Problems,
) -> Option<Spec> {
    let name = path.display().to_string();
    match read {
        Ok(content) => {
            if content.is_replaced {
                problems.warn_at(&Place::line_of(&name, 0), REPLACED);
            }
            Spec::parse_again(&name, &content.bytes, algorithm, sections, problems)
        }
        Err(error) => {
            report(path, error, problems);
            None
        }
    }
}

/// Adds a problem that concerns the file as a whole.
pub(super) fn report(path: &Path, error: &Error, problems: &mut Problems) {
    problems.at(&Place::line_of(&path.display().to_string(), 0), error.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::TempDir;

    #[test]
    fn a_file_that_was_replaced_behind_its_mount_is_named_as_that() {
        use std::os::fd::AsRawFd as _;
        let dir = TempDir::new();
        let path = dir.write("f", "Services = []");
        let mounted = std::fs::File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let (path, mut problems) = (format!("/proc/self/fd/{}", mounted.as_raw_fd()), Problems::default());
        assert!(load(Path::new(&path), Algorithm::Ring, 1000, &mut problems).is_some());
        assert!(problems.warnings().next().unwrap().to_string().contains("mount its directory"));
    }

    #[test]
    fn problems_of_a_bad_file_are_printed_line_by_line() {
        let dir = TempDir::new();
        let path = dir.write("f", "a = 1\n[[Services]]\nName = 'x'\nNodes = ['a ', 7]\n");
        let options = LoadOptions { algorithm: Algorithm::Ring, hold_empty: false, max_size: 1000 };
        let mut reported = Vec::new();
        let failure = load_or_report(&path, &options, &mut reported).unwrap_err();
        assert_eq!((failure.exit_code(), failure.to_string()), (78, String::new()));
        let at = path.display();
        assert_eq!(
            String::from_utf8(reported).unwrap(),
            format!(
                "keyrouter: warning: {at}:4: node \"a \" begins or ends with white space\n\
                 {at}:1: unknown key 'a'\n{at}:4: 'Nodes' must contain addresses, not a whole number\n"
            )
        );
        let mut problems = Problems::default();
        assert!(load(&path, Algorithm::Ring, 1000, &mut problems).is_none());
        assert_eq!(problems.iter().count(), 2);
    }
}
