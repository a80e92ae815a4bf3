//! Lays out the parts of a status for a terminal. No I/O.

use terminal_text::printable;

use super::shell::Shell;
use crate::status_report::Part;

/// A table, and then the advice for each part that has some. Each block ends with an empty line.
pub(super) fn with_advice(parts: &[Part], shell: &Shell) -> String {
    let mut rows = vec![["PART", "ADDRESS", "STATE", ""]];
    rows.extend(parts.iter().map(|part| [&part.kind, &part.name, &part.state, part.summary()]));
    let mut text = daemon::columns(&rows) + "\n";

    for part in parts.iter().filter(|part| !part.advice.is_empty()) {
        text.push_str(&advice(part, shell));
        text.push('\n');
    }
    text
}

/// Each command has a line to itself.
fn advice(part: &Part, shell: &Shell) -> String {
    let mut text = format!("Advice for the {} {}:\n", printable(&part.kind), printable(&part.name));

    for advice in &part.advice {
        let sentence = printable(&advice.text);
        text.push_str(&match &advice.repair {
            Some(repair) => format!("  {sentence}:\n    {}\n", shell.node(repair)),
            None => format!("  {sentence}.\n"),
        });
    }
    text
}
