//! Parses and validates the `[[render]]` tables.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use daemon::settings::{Place, Problems, Row, Values, key};
use reception::Name;

use super::check::{self, Check};
use super::notify::OnChange;
use super::rights::Rights;
use super::schedule::RenderRule;
use super::template::Template;
use super::{Format, RenderSpec, input_files, template_check};
use crate::service_views::ServiceSelection;
use crate::settings::SIGNALS;
use crate::{last_good_list, tags};

/// The wildcard that selects all services.
const ALL: &str = "*";

/// Parses the files to render. Returns `None` after reporting to `problems`.
pub fn specs(values: &Values, problems: &mut Problems) -> Option<Vec<RenderSpec>> {
    let (mut paths, read) = (BTreeSet::new(), input_files::files(values));
    let mut specs = Some(Vec::new());
    for row in values.tables(key!("render")) {
        let Row::Table(row) = row else {
            problems.at(
                &row.place(),
                "write it as a table: [[render]] with path, services, and format or template",
            );
            specs = None;
            continue;
        };
        let spec = spec(row, problems).filter(|spec| {
            let (path, shown) = (input_files::canonical(&spec.path), spec.path.display());
            let problem = match read.get(&path) {
                Some(what) => format!("{shown} is {what}, which the agent reads: choose another file"),
                None if !paths.insert(path) => format!("{shown} is already written by another [[render]]"),
                None => return true,
            };
            problems.report(row, key!("path"), problem);
            false
        });
        specs = specs.zip(spec).map(|(mut specs, spec)| {
            specs.push(spec);
            specs
        });
    }

    if specs.iter().flatten().any(|spec| !spec.rule.elections.is_empty()) {
        crate::store::require_for_election(values, problems);
    }
    specs
}

fn spec(row: &Values, problems: &mut Problems) -> Option<RenderSpec> {
    let path = row.opt_path(key!("path"));
    match &path {
        None => problems.report(row, key!("path"), "'path' is required: the file to write"),
        Some(path) if path.file_name().is_none() => {
            problems.report(row, key!("path"), format!("{} has no file name", path.display()));
        }
        Some(_) => {}
    }
    let path = path.filter(|path| path.file_name().is_some());
    let selection = selection(row, problems);
    let format = format(row, problems);
    let tags = tags::read(row, key!("tags"), problems);
    let elections = elections(row, problems);
    let rights = Rights::read(row, problems);
    let on_change = on_change(row, problems);
    let (debounce, debounce_max) = debounce(row, problems)?;
    let rule = RenderRule {
        selection: selection?,
        tags: tags?,
        elections: elections?,
        held: held_rule(row)?,
        debounce,
        debounce_max,
    };
    let check = check_line(row, problems)?;
    let in_place = row.switch(key!("in_place"));
    Some(RenderSpec {
        path: path?,
        rule,
        format: format?,
        check,
        rights: rights?,
        in_place,
        on_change: on_change?,
    })
}

/// `None` if the check is invalid; `Some(None)` if there is no check.
fn check_line(row: &Values, problems: &mut Problems) -> Option<Option<Check>> {
    let Some(line) = row.opt_text(key!("check")) else { return Some(None) };
    if !line.contains(check::FILE) {
        problems.report(
            row,
            key!("check"),
            "'check' must contain %s for the path of the new file, as in \"haproxy -c -f %s\"",
        );
        return None;
    }
    Some(Some(Check { line, timeout: row.opt_duration(key!("command_timeout"))? }))
}

/// Parses `min_instances` and `empty_grace`, which `[[spawn]]` shares.
pub(crate) fn held_rule(row: &Values) -> Option<last_good_list::Rule> {
    Some(last_good_list::Rule {
        min_instances: row.opt_integer(key!("min_instances"))?,
        empty_grace: row.opt_duration(key!("empty_grace"))?,
    })
}

fn selection(row: &Values, problems: &mut Problems) -> Option<ServiceSelection> {
    let names = row.texts(key!("services"));
    if names.is_empty() && row.texts(key!("elections")).is_empty() {
        problems.report(row, key!("services"), "'services' is required: a list of names, or [\"*\"] for all");
        return None;
    }
    if names == [ALL] {
        return Some(ServiceSelection::All);
    }
    let mut good = true;
    let mut unique = BTreeSet::new();
    for name in &names {
        let problem = match Name::new(name) {
            _ if name == ALL => Some("\"*\" means all services and cannot be combined with names".to_owned()),
            Err(error) => Some(error.to_string()),
            Ok(_) if !unique.insert(name) => Some(format!("{name:?} is listed twice")),
            Ok(_) => None,
        };
        if let Some(problem) = problem {
            problems.report(row, key!("services"), problem);
            good = false;
        }
    }
    good.then_some(ServiceSelection::Named(names))
}

fn elections(row: &Values, problems: &mut Problems) -> Option<Vec<String>> {
    let names = row.texts(key!("elections"));
    let problem = match names.iter().find_map(|name| Name::new(name).err()) {
        Some(error) => error.to_string(),
        None if names.iter().any(|name| name == ALL) => {
            "elections cannot be listed: give their names".to_owned()
        }
        None if !names.is_empty() && row.is_set(key!("format")) => {
            "only a 'template' can use leaders: remove 'elections' or 'format'".to_owned()
        }
        None => return Some(names),
    };
    problems.report(row, key!("elections"), problem);
    None
}

fn format(row: &Values, problems: &mut Problems) -> Option<Format> {
    match (row.opt_choice(key!("format")), row.opt_path(key!("template"))) {
        (Some(form), None) => Some(Format::Keyrouter { names: form == "keyrouter-names" }),
        (None, Some(path)) => match Template::read(&path) {
            Ok(template) => Some(Format::Template(template)),
            Err(error) if error.line == 0 => {
                problems.report(row, key!("template"), error.to_string());
                None
            }
            Err(error) => {
                problems.at(&Place::line_of(&error.file, error.line), error.what);
                None
            }
        },
        (Some(_), Some(_)) => {
            problems.report(
                row,
                key!("template"),
                "'format' is also set: use 'format' or 'template', not both",
            );
            None
        }
        (None, None) => {
            problems.report(row, key!("format"), "'format' or 'template' is required");
            None
        }
    }
}

fn debounce(row: &Values, problems: &mut Problems) -> Option<(Duration, Duration)> {
    let (quiet, longest) = (row.opt_duration(key!("debounce"))?, row.opt_duration(key!("debounce_max"))?);
    if longest >= quiet {
        return Some((quiet, longest));
    }
    if row.is_set(key!("debounce_max")) {
        problems.report(row, key!("debounce_max"), "must not be shorter than 'debounce'");
        return None;
    }
    // A debounce longer than the default maximum raises the maximum.
    Some((quiet, quiet))
}

fn on_change(row: &Values, problems: &mut Problems) -> Option<OnChange> {
    let chosen = row.opt_choice(key!("on_change"))?;
    let mut good = true;
    for (key, of) in [
        (key!("pid_file"), "signal"),
        (key!("signal"), "signal"),
        (key!("command"), "command"),
        (key!("command_timeout"), "command"),
    ] {
        let checks = key.name() == "command_timeout" && row.is_set(key!("check"));
        if row.is_set(key) && chosen != of && !checks {
            problems.report(row, key, format!("'{key}' requires on_change = \"{of}\", not \"{chosen}\""));
            good = false;
        }
    }
    let on_change = match chosen.as_str() {
        "signal" => {
            let pid_file = row.opt_path(key!("pid_file"));
            if pid_file.is_none() {
                problems.report(row, key!("pid_file"), "'pid_file' is required for on_change = \"signal\"");
            }
            let name = row.opt_choice(key!("signal"))?;
            let signal = SIGNALS.iter().copied().find(|known| *known == name)?;
            OnChange::Signal { pid_file: pid_file?, signal }
        }
        "command" => {
            let words = row.texts(key!("command"));
            if words.first().is_none_or(String::is_empty) {
                problems.report(
                    row,
                    key!("command"),
                    "'command' is required for on_change = \"command\": [\"PROGRAM\", \"ARGUMENT\"]",
                );
                return None;
            }
            OnChange::Command { words, timeout: row.opt_duration(key!("command_timeout"))? }
        }
        _ => OnChange::None,
    };
    good.then_some(on_change)
}

/// Extra checks for `--check-config`: that directories and programs exist (for a running daemon they may
/// appear later), and that templates render with sample instances.
pub fn check(values: &Values, problems: &mut Problems) {
    for row in values.tables(key!("render")) {
        let Row::Table(row) = row else { continue };
        for key in [key!("path"), key!("pid_file")] {
            let folder = row.opt_path(key).and_then(|path| path.parent().map(Path::to_owned));
            if let Some(folder) = folder.filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()) {
                let message = format!("directory {} does not exist", folder.display());
                // A service's runtime directory is absent while the service is stopped.
                if folder.starts_with("/run") {
                    problems.warn(row, key.untyped(), message);
                } else {
                    problems.report(row, key.untyped(), message);
                }
            }
        }
        check_template(row, problems);
        if let Some(program) = row.texts(key!("command")).first().filter(|program| !is_there(program)) {
            problems.report(row, key!("command"), format!("program {program:?} not found"));
        }
    }
}

fn check_template(row: &Values, problems: &mut Problems) {
    // `specs` reports the other problems of the row and the template.
    let (mut ignored, template) =
        (Problems::default(), row.opt_path(key!("template")).map(|path| Template::read(&path)));
    let (Some(Ok(template)), Some(selection)) = (template, selection(row, &mut ignored)) else { return };
    let Err(template_check::CheckFailure { error, certain }) =
        super::template_process::check(&template, &selection, &row.texts(key!("elections")))
    else {
        return;
    };
    let place = Place::line_of(&error.file, error.line);
    if certain {
        problems.at(&place, error.what);
    } else {
        problems.warn_at(&place, error.what);
    }
}

fn is_there(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests;
