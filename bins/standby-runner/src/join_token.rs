//! Gets the token to `join`, and out of the arguments, which every local user can read.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, anyhow};
use daemon::Failure;
use rustix::io::{FdFlags, fcntl_setfd};
use standby_setup::is_token;
use terminal_text::word;

const STANDARD_INPUT: &str = "-";
/// Enough for all that `setup` prints.
const LONGEST_INPUT: u64 = 1 << 20;

/// If this is `join` with a token among its arguments, replaces the process with one that reads the token from a pipe.
/// It returns only if there is nothing to hide, or after a warning.
pub fn hide() {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    if words.get(1).is_none_or(|subcommand| subcommand != "join") {
        return;
    }
    let Some(position) = words.iter().position(|word| word.to_str().is_some_and(is_token)) else { return };

    let token = words.remove(position);
    let Err(error) = start_again(&words, token.to_string_lossy().trim());
    let _ = writeln!(
        io::stderr(),
        "standby-runner: warning: other users can see the token ({error}): revoke it, and use --token-file"
    );
}

/// The commands that `join` runs inherit the pipe. Unlike a file or a variable, it has nothing for them once it is read.
fn start_again(words: &[OsString], token: &str) -> io::Result<std::convert::Infallible> {
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(token.as_bytes())?;
    drop(writer);
    fcntl_setfd(&reader, FdFlags::empty())?;

    let flag = format!("--token-file=/proc/self/fd/{}", reader.as_raw_fd());
    Err(Command::new(std::env::current_exe()?).arg0(&words[0]).arg("join").arg(flag).args(&words[2..]).exec())
}

/// The token, from the argument or from `--token-file`.
pub(crate) fn read(argument: Option<&str>, file: Option<&Path>) -> anyhow::Result<String> {
    match (argument, file) {
        (Some(STANDARD_INPUT), None) => from_standard_input(),
        (None, Some(file)) if file == Path::new(STANDARD_INPUT) => from_standard_input(),
        (None, Some(file)) => {
            let found = File::open(file).and_then(|opened| first_token(BufReader::new(opened)));
            let token = found.with_context(|| format!("cannot read the token from {}", word(file)))?;
            token.ok_or_else(|| lacks_token(&word(file)))
        }
        (Some(token), None) => Ok(token.to_owned()),
        (Some(_), Some(_)) => {
            Err(Failure::usage("the token is given twice: leave out TOKEN or --token-file").into())
        }
        (None, None) => Err(Failure::usage(
            "the token is missing: give it as an argument, on standard input with `-`, or with --token-file",
        )
        .into()),
    }
}

fn from_standard_input() -> anyhow::Result<String> {
    let input = io::stdin().lock();
    let found = if input.is_terminal() { ask_for_token(input) } else { first_token(input) };

    let token = found.context("cannot read the token from standard input")?;
    token.ok_or_else(|| lacks_token("standard input"))
}

/// Reads only one line, so that a mistake is refused at once, and the next line can answer the question.
fn ask_for_token(terminal: impl BufRead) -> io::Result<Option<String>> {
    write!(io::stderr(), "Token: ")?;

    let mut line = Vec::new();
    terminal.take(LONGEST_INPUT).read_until(b'\n', &mut line)?;
    Ok(token_in(&line))
}

/// Other words are skipped, so that the output of `setup` or `token` can be passed on as it is.
fn first_token(input: impl BufRead) -> io::Result<Option<String>> {
    for line in input.take(LONGEST_INPUT).split(b'\n') {
        if let Some(token) = token_in(&line?) {
            return Ok(Some(token));
        }
    }
    Ok(None)
}

fn token_in(line: &[u8]) -> Option<String> {
    // An editor may have put a byte-order mark before it.
    let is_separator = |c: char| c.is_whitespace() || c == '\u{feff}';
    String::from_utf8_lossy(line).split(is_separator).find(|word| is_token(word)).map(str::to_owned)
}

fn lacks_token(source: &str) -> anyhow::Error {
    anyhow!(
        "{source} has no token, or only a part of one: copy the whole line that `standby-runner token` prints"
    )
}

#[cfg(test)]
mod tests {
    use testkit::TempDir;

    use super::*;

    const TOKEN: &str = "muster1-IyujBwcHBwcHBwcHBwcHBwcHBwAAAAAAAA4QG_wKAAAB";

    #[test]
    fn a_file_may_have_the_token_or_all_that_was_printed() {
        let top = TempDir::new();
        for text in [format!("\u{feff}{TOKEN}\r\n"), format!("Run this:\n\nstandby-runner join {TOKEN}")] {
            assert_eq!(read(None, Some(&top.write("token", text))).unwrap(), TOKEN);
        }
    }

    #[test]
    fn a_source_without_a_token_is_named_but_not_shown() {
        let top = TempDir::new();
        let cut_off = top.write("token", &TOKEN[..30]);

        for file in [&cut_off, Path::new("/dev/zero")] {
            let error = read(None, Some(file)).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{} has no token", file.display())), "{error}");
            assert!(!error.contains("muster1"), "{error}");
        }
    }
}
