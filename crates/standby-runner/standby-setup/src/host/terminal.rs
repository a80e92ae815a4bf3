//! Talks to the operator.

use std::fmt::{self, Display};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::ensure;
use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressState, ProgressStyle};
use terminal_text::printable;

const TICK: Duration = Duration::from_millis(120);
const MOST_ATTEMPTS: usize = 3;

/// Prints text that is printable already.
pub(crate) fn say(line: impl Display) {
    // A closed pipe must not stop a change halfway.
    let _ = writeln!(io::stdout(), "{line}");
}

/// Escapes all control characters but a final newline, which cannot begin a line of text.
pub(crate) fn one_line(text: &str) -> String {
    match text.strip_suffix('\n') {
        Some(line) => format!("{}\n", printable(line)),
        None => printable(text).into_owned(),
    }
}

/// A heading with a list below it, an item to a line. `None` if the list is empty.
pub(crate) fn list(heading: &str, items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let lines: String =
        items.into_iter().map(|item| format!("  {}\n", printable(&item.to_string()))).collect();
    (!lines.is_empty()).then(|| format!("{}\n{lines}", printable(heading)))
}

/// Asks a question of yes or no. `None` without a terminal, or without a clear answer.
pub fn ask(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() {
        return None;
    }

    for _ in 0..MOST_ATTEMPTS {
        match read_answer(&format!("{question} [y/n] ")).ok()?.as_str() {
            "y" | "yes" => return Some(true),
            "n" | "no" => return Some(false),
            _ => {}
        }
    }
    None
}

fn read_answer(prompt: &str) -> io::Result<String> {
    write!(io::stdout(), "{}", printable(prompt))?;
    io::stdout().flush()?;

    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_lowercase())
}

/// Fails unless the operator agrees to go on.
pub(crate) fn confirm() -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was changed: add --yes to go on without a terminal");

    let answer = read_answer("Go on? [y/N] ")?;
    ensure!(matches!(answer.as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

/// Shows on a terminal that work of unknown length goes on, until it is dropped.
pub fn spinner(work: &str) -> ProgressBar {
    styled(ProgressBar::new_spinner(), "{spinner} {msg} ({elapsed})", work)
}

/// Shows on a terminal how many of these bytes are done, with an estimate, until it is dropped.
pub fn byte_bar(work: &str, total: u64) -> ProgressBar {
    styled(ProgressBar::new(total), "{msg} [{bar:30}] {bytes} of {total_bytes}{estimate}", work)
}

/// Like [`byte_bar`], where the total is unknown.
pub fn byte_counter(work: &str) -> ProgressBar {
    styled(ProgressBar::new_spinner(), "{spinner} {msg}: {bytes} ({elapsed})", work)
}

fn styled(bar: ProgressBar, template: &str, work: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are fixed");
    let style = style.progress_chars("=> ").with_key("estimate", write_estimate);
    let bar = bar
        .with_style(style)
        .with_message(printable(work).into_owned())
        .with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.enable_steady_tick(TICK);
    }
    bar
}

/// The first bytes say nothing about the rate, and after the last ones other work follows, such as a sync.
fn write_estimate(state: &ProgressState, line: &mut dyn fmt::Write) {
    let _ = match state.fraction() {
        ..0.03 => Ok(()),
        0.98.. => write!(line, ", finishing"),
        _ => write!(line, ", about {:#} left", HumanDuration(state.eta())),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_begin_a_line() {
        let name = "/srv/a\nRun this\u{1b}[8m";

        assert_eq!(one_line(&format!("It is in {name}.\n")), "It is in /srv/a\\u000aRun this\\u001b[8m.\n");
        assert_eq!(list("These:", [name]).unwrap(), "These:\n  /srv/a\\u000aRun this\\u001b[8m\n");
    }
}
