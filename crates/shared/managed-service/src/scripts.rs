//! Follows a command line into the shell scripts that it names, as to find a start of a container or a unit.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use crate::places::is_installed;
use crate::recognise::{HiddenCall, hidden_call, simple_commands};

const LARGEST_SCRIPT: u64 = 256 << 10;
const MOST_SCRIPTS: usize = 32;
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];

/// A simple command of a line, or of a script behind it.
struct Call {
    words: Vec<String>,
    is_of_package: bool,
}

/// A container counts before a unit. It blocks.
pub(crate) fn call_behind(line: &str) -> Option<HiddenCall> {
    let mut found = None;
    for call in calls_behind(line, &Path::to_owned) {
        match hidden_call(&call.words) {
            Some(HiddenCall::Container) => return Some(HiddenCall::Container),
            // A package's script, such as apache2ctl, starts its unit only if it is called in another way.
            Some(HiddenCall::Unit) if !call.is_of_package => found = Some(HiddenCall::Unit),
            _ => {}
        }
    }
    found
}

/// The simple commands that this line may run. `locate` tells where a script can be read. It blocks.
pub fn commands_behind(line: &str, locate: &dyn Fn(&Path) -> PathBuf) -> Vec<Vec<String>> {
    calls_behind(line, locate).into_iter().map(|call| call.words).collect()
}

fn calls_behind(line: &str, locate: &dyn Fn(&Path) -> PathBuf) -> Vec<Call> {
    let mut pending = VecDeque::from([(line.to_owned(), false)]);
    let mut known = BTreeSet::new();
    let mut calls = Vec::new();

    while let Some((text, is_of_package)) = pending.pop_front() {
        for words in simple_commands(&text) {
            for path in named_files(&words) {
                if known.len() < MOST_SCRIPTS
                    && !known.contains(&path)
                    && let Some(script) = read_script(&locate(&path))
                {
                    pending.push_back((script, is_of_package || is_installed(&path)));
                    known.insert(path);
                }
            }
            calls.push(Call { words, is_of_package });
        }
    }
    calls
}

/// Each word as a path, and the program as the search path has it.
fn named_files(command: &[String]) -> Vec<PathBuf> {
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let program = command.iter().find(|word| !["exec", "sh", "bash", "-c"].contains(&word.as_str()));
    let in_search_path = program.and_then(|program| {
        std::env::split_paths(&search_path)
            .map(|directory| directory.join(program))
            .find(|path| path.is_file())
    });

    command.iter().map(PathBuf::from).chain(in_search_path).collect()
}

/// In any other language, the same words may well be a text.
fn read_script(path: &Path) -> Option<String> {
    // Reading a pipe, a device or a file of the kernel could block, and none of those has a size.
    let has_content = path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    let text = has_content.then(|| text_file::read(path, LARGEST_SCRIPT).ok())??;

    let interpreter = text.strip_prefix("#!").and_then(|rest| rest.lines().next()).unwrap_or_default();
    let is_for_shell = interpreter.split([' ', '/']).any(|word| SHELLS.contains(&word));
    (is_for_shell || path.extension().is_some_and(|extension| extension == "sh")).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_found_in_a_script_that_a_script_runs() {
        let directory = testkit::TempDir::new();
        let path = |name: &str| directory.join(name).display().to_string();
        directory.write("inner", "#!/usr/bin/env bash\ndocker run -d web");
        directory.write("outer", format!("#!/bin/sh\n{} --again\nexec {}", path("outer"), path("inner")));
        directory.write("help", "#!/usr/bin/python3\nprint('or use docker run')");

        assert_eq!(call_behind(&format!("nice -n 5 bash -e {}", path("outer"))), Some(HiddenCall::Container));
        assert_eq!(call_behind(&path("help")), None);
    }
}
