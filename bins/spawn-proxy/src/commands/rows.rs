//! Lays out the parts of a status for a terminal. No I/O.

use terminal_text::printable;

use super::shell::Shell;
use crate::status_report::Part;

/// A table, and then the advice for each part that has some. Each block ends with an empty line.
pub(super) fn with_advice(parts: &[Part], shell: &Shell) -> String {
    let mut text = table(parts) + "\n";

    for part in parts.iter().filter(|part| !part.advice.is_empty()) {
        text.push_str(&advice(part, shell));
        text.push('\n');
    }
    text
}

/// It has a column for names only if a node has one.
fn table(parts: &[Part]) -> String {
    let mut rows = vec![["PART", "ADDRESS", "STATE", "NAME", ""]];
    for part in parts {
        let node_name = part.node_name.as_deref().unwrap_or_default();
        rows.push([&part.kind, &part.name, &part.state, node_name, &part.summary]);
    }

    if parts.iter().any(|part| part.node_name.is_some()) {
        return daemon::columns(&rows);
    }
    let without_name = |[kind, address, state, _, summary]: [_; 5]| [kind, address, state, summary];
    daemon::columns(&rows.into_iter().map(without_name).collect::<Vec<_>>())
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
