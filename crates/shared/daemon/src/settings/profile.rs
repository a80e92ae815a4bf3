//! Profiles: settings files that are part of a program.
use std::collections::btree_map;
use std::sync::Arc;

use super::file;
use super::problems::Problems;
use super::program::Program;
use super::values::{Entry, Row, Source, Value, Values};
use super::walk::Walk;

/// Adds the values of the chosen profile where the user set none. Its rows follow the user's.
pub(super) fn take_profile(program: &'static Program, values: &mut Values, problems: &mut Problems) {
    let Some(Entry { value: Value::Text(chosen), .. }) = values.entries.get("profile") else { return };
    let Some((name, text)) = program.profiles.iter().find(|(name, _)| name == chosen) else { return };
    let name = format!("profile {name}");
    let mut own =
        Values { file: Some(Arc::from(&*name)), json: false, entries: Default::default(), ..values.clone() };
    let (root, known) =
        (file::parse(&name, text, problems).root, program.file_settings().collect::<Vec<_>>());
    Walk { known: &known, outside: None, json: false, problems, values: &mut own }.members(&root, "");
    for (key, mut entry) in own.entries {
        mark(&mut entry);
        match values.entries.entry(key) {
            btree_map::Entry::Vacant(unset) => drop(unset.insert(entry)),
            btree_map::Entry::Occupied(mut set) => {
                if let (Value::Rows(rows), Value::Rows(more)) = (&mut set.get_mut().value, entry.value) {
                    rows.extend(more);
                }
            }
        }
    }
}

fn mark(entry: &mut Entry) {
    if entry.source != Source::Default {
        entry.source = Source::Profile;
    }
    let Value::Rows(rows) = &mut entry.value else { return };
    for row in rows {
        if let Row::Table(row) = row {
            row.entries.values_mut().for_each(mark);
        }
    }
}
