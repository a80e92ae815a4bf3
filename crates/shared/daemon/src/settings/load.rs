//! Merges flags, environment and file, at start and at each reload.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Config;
use super::defaults::fill_defaults;
use super::file;
use super::hint::nearest;
use super::place::Place;
use super::problems::Problems;
use super::profile::take_profile;
use super::program::Program;
use super::setting::{Kind, Setting};
use super::value;
use super::values::{Entry, Row, Source, TextRow, Value, Values};
use super::walk::Walk;

/// Largest settings file, in bytes.
const LARGEST_FILE: u64 = 1024 * 1024;

/// Environment variables by name. Invalid UTF-8 is replaced with U+FFFD.
pub type Environment = BTreeMap<String, String>;

/// The flags of the command line.
#[derive(Debug, Clone, Default)]
pub struct Flags {
    /// The value of `--config`, if given.
    pub config: Option<String>,
    /// Unparsed values by key; several for a repeated flag.
    pub texts: BTreeMap<&'static str, Vec<String>>,
}

/// A loaded configuration, with everything needed to reload it.
#[derive(Debug, Clone)]
pub struct Loaded {
    program: &'static Program,
    subcommand: Option<&'static str>,
    flags: Flags,
    environment: Environment,
    values: Values,
    file: FileContent,
    warnings: Vec<String>,
}

/// What was found in the settings file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileContent {
    /// It cannot be read or parsed.
    Unreadable,
    /// There is no file, or it sets nothing.
    Nothing,
    /// At least one setting, valid or not.
    Settings,
}

impl Loaded {
    /// Reads and validates all sources, and builds the daemon's typed configuration.
    pub fn load<C: Config>(
        program: &'static Program,
        subcommand: Option<&'static str>,
        flags: Flags,
        environment: Environment,
    ) -> Result<(Self, C), Problems> {
        Self::load_and(program, subcommand, flags, environment, FileContent::Nothing, |_, _| {})
    }

    /// Like [`Self::load`], with the checks of [`Config::check`]. It reads the file once, since that may be a pipe.
    pub(crate) fn check<C: Config>(
        program: &'static Program,
        subcommand: Option<&'static str>,
        flags: Flags,
        environment: Environment,
    ) -> Result<(Self, C), Problems> {
        Self::load_and(program, subcommand, flags, environment, FileContent::Nothing, C::check)
    }

    fn load_and<C: Config>(
        program: &'static Program,
        subcommand: Option<&'static str>,
        flags: Flags,
        environment: Environment,
        before: FileContent,
        check: fn(&Values, &mut Problems),
    ) -> Result<(Self, C), Problems> {
        let mut problems = Problems::default();
        let (values, file) = gather(program, subcommand, &flags, &environment, &mut problems);
        match (before, file) {
            (_, FileContent::Unreadable) => return Err(problems),
            // A failed export or template leaves such a file, and the defaults have no token and no peers.
            (FileContent::Settings, FileContent::Nothing) => {
                let message = "the file has no settings any more: restore it; to return to the defaults, \
                               keep one key in it, such as log-level";
                problems.at(&Place::file(values.file().unwrap_or_default(), 0), message);
                return Err(problems);
            }
            _ => {}
        }
        // Run the daemon's own checks even after other problems, so that one run reports them all.
        let config = C::from_values(&values, &mut problems);
        check(&values, &mut problems);
        let Some(config) = config.filter(|_| problems.is_empty()) else {
            if problems.is_empty() {
                let place = Place::named(program.name);
                problems.at(&place, "the configuration was rejected, but no reason was reported");
            }
            return Err(problems);
        };
        let warnings = problems.warnings().map(ToString::to_string).collect();
        Ok((Self { program, subcommand, flags, environment, values, file, warnings }, config))
    }

    /// The valid values, with defaults for the others. This is enough to find the API of a running daemon, even while
    /// its file is being edited and has errors.
    pub fn best_effort(
        program: &'static Program,
        subcommand: Option<&'static str>,
        flags: &Flags,
        environment: &Environment,
    ) -> Values {
        gather(program, subcommand, flags, environment, &mut Problems::default()).0
    }

    /// Validates the flags alone, without file or environment.
    pub(crate) fn flag_problems(
        program: &'static Program,
        subcommand: Option<&'static str>,
        flags: &Flags,
    ) -> Problems {
        let mut problems = Problems::default();
        let flags = Flags { config: None, texts: flags.texts.clone() };
        gather(program, subcommand, &flags, &Environment::default(), &mut problems);
        problems
    }

    /// Reads the file again, with the same flags and environment. Nothing changes on problems. It is a problem
    /// if the file had settings and now has none.
    pub fn reload<C: Config>(&self) -> Result<(Self, C), Problems> {
        let (flags, environment) = (self.flags.clone(), self.environment.clone());
        Self::load_and(self.program, self.subcommand, flags, environment, self.file, |_, _| {})
    }

    /// The current values.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// The flags, out of `config` and `names`, with which a later call gets the values that this one was given. A
    /// variable becomes a flag too, unless it is among the `lasting` ones, which that call will also have. A secret has
    /// no flag, so it is never returned.
    pub fn flags_to_repeat<'a>(
        &'a self,
        names: &[&'a str],
        lasting: &Environment,
    ) -> Vec<(&'a str, &'a str)> {
        let config = self.flag_to_repeat(self.flags.config.as_ref(), &self.program.config_env(), lasting);

        let others = names.iter().filter_map(|name| {
            let setting = self.values.settings.iter().find(|setting| setting.flag == Some(name))?;
            let by_flag = self.flags.texts.get(setting.key).and_then(|texts| texts.last());
            let value = self.flag_to_repeat(by_flag, &setting.env_name(self.program.name), lasting)?;
            Some((*name, value))
        });

        config.map(|file| ("config", file)).into_iter().chain(others).collect()
    }

    fn flag_to_repeat<'a>(
        &'a self,
        by_flag: Option<&'a String>,
        variable: &str,
        lasting: &Environment,
    ) -> Option<&'a str> {
        let by_variable = self.environment.get(variable).filter(|text| !text.is_empty());
        let for_this_call = by_variable.filter(|text| lasting.get(variable) != Some(text));

        by_flag.or(for_this_call).map(String::as_str)
    }

    /// Warnings for the user.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The program that this configuration belongs to.
    pub fn program(&self) -> &'static Program {
        self.program
    }
}

/// All values, and what the file has. If it cannot be parsed, only its syntax errors are reported.
fn gather(
    program: &'static Program,
    subcommand: Option<&'static str>,
    flags: &Flags,
    environment: &Environment,
    problems: &mut Problems,
) -> (Values, FileContent) {
    let settings = program.settings_for(subcommand);
    let config_env = program.config_env();
    let from_env = environment.get(&config_env).filter(|name| !name.is_empty());
    let path = flags.config.as_ref().or(from_env);
    let mut values = Values {
        program: program.name,
        file: path.map(|name| Arc::from(name.as_str())),
        json: false,
        line: 0,
        settings: settings.clone(),
        entries: BTreeMap::new(),
        broken: BTreeSet::new(),
    };
    let file = path.map_or(FileContent::Nothing, |name| take_file(name, program, &mut values, problems));
    for setting in settings {
        take_env(setting, environment, &mut values, problems);
        take_flag(setting, flags, &mut values, problems);
    }
    check_names(program, environment, &values, problems);
    take_profile(program, &mut values, problems);
    fill_defaults(&mut values);
    (values, file)
}

/// Reads the values of a file into `values`, which must be empty.
fn take_file(
    name: &str,
    program: &'static Program,
    values: &mut Values,
    problems: &mut Problems,
) -> FileContent {
    let place = Place::file(name, 0);
    let text = match text_file::read(name.as_ref(), LARGEST_FILE) {
        Ok(text) => text,
        Err(error) => {
            // The message names the file already.
            let error = error.to_string();
            problems.at(&place, error.strip_prefix(&format!("{name}: ")).unwrap_or(&error));
            return FileContent::Unreadable;
        }
    };
    let file = file::parse(name, &text, problems);
    let readable = problems.is_empty();
    let known: Vec<_> = program.file_settings().collect();
    Walk { known: &known, outside: None, json: file.json, problems, values }.members(&file.root, "");
    match (readable, values.entries.is_empty() && values.broken.is_empty()) {
        (false, _) => FileContent::Unreadable,
        (true, true) => FileContent::Nothing,
        (true, false) => FileContent::Settings,
    }
}

/// Warns about variables that have this program's prefix but are not settings. Never shows their values.
fn check_names(
    program: &'static Program,
    environment: &Environment,
    values: &Values,
    problems: &mut Problems,
) {
    let prefix = program.config_env().replace("CONFIG", "");
    let mut known: BTreeSet<String> =
        program.all_settings().iter().map(|own| own.env_name(program.name)).collect();
    known.insert(program.config_env());
    let given = environment.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
    for (name, _) in given.filter(|(name, value)| !known.contains(*name) && !is_service_link(name, value)) {
        let own = values.settings.iter().flat_map(|setting| {
            let variable = setting.env_name(program.name);
            [(setting.flag.unwrap_or(setting.key), variable.clone()), (setting.key, variable)]
        });
        let near = nearest(&name[prefix.len()..], own.chain([("config", program.config_env())]));
        let hint = near.map(|near| format!(": did you mean {near}?")).unwrap_or_default();
        problems.warn_at(&Place::named(name), format!("is not a setting of {}{hint}", program.name));
    }
}

/// Whether this is a service link variable, which Kubernetes sets in every pod for a service named like the
/// program.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_number = |port: &str| port.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split_once("_PORT_").is_some_and(|(_, port)| is_number(port))
        || name.ends_with("_PORT") && value.contains("://")
}

fn take_env(
    setting: &'static Setting,
    environment: &Environment,
    values: &mut Values,
    problems: &mut Problems,
) {
    let name = setting.env_name(values.program);
    let Some(text) = environment.get(&name).filter(|text| !text.is_empty()) else { return };
    let place = Place::named(&name);
    if matches!(setting.kind, Kind::Integer { .. }) && text.starts_with("tcp://") {
        // Kubernetes sets NAME_PORT like this in every pod if a service has that name.
        problems.warn_at(&place, "looks like a Kubernetes service link variable; ignored");
        return;
    }
    let texts = match setting.kind {
        _ if text.contains(char::REPLACEMENT_CHARACTER) => Err("must be UTF-8 text".to_owned()),
        kind if kind.is_list() => list(text),
        _ => Ok(vec![text.clone()]),
    };
    match texts {
        Ok(texts) => take_texts(setting, &texts, Source::Env, &place, values, problems),
        Err(message) => {
            problems.at(&place, message);
            values.broken.insert(setting.key);
        }
    }
}

fn take_flag(setting: &'static Setting, flags: &Flags, values: &mut Values, problems: &mut Problems) {
    let Some(texts) = flags.texts.get(setting.key) else { return };
    // A setting without a flag comes from the subcommand's positional argument of the same name.
    let place = setting.flag.map_or_else(|| Place::word(setting.key), Place::flag);
    let with_password = |text: &String| http_fetch::url::has_password(text);
    if matches!(setting.kind, Kind::Url) && texts.iter().any(with_password) {
        let env = setting.env_name(values.program);
        let message = format!(
            "contains a password, which every user of this host could read; set it in {env} or in the file"
        );
        problems.refuse_secret(place, message);
        values.broken.insert(setting.key);
        return;
    }
    take_texts(setting, texts, Source::Flag, &place, values, problems);
}

fn take_texts(
    setting: &'static Setting,
    texts: &[String],
    source: Source,
    place: &Place,
    values: &mut Values,
    problems: &mut Problems,
) {
    let value = match (setting.kind, texts) {
        (Kind::Texts, texts) => Ok(Value::Texts(texts.to_vec())),
        (Kind::Tables(_), texts) => {
            let row = |text: &String| Row::Text(TextRow { text: text.clone(), place: place.clone() });
            Ok(Value::Rows(texts.iter().map(row).collect()))
        }
        (_, [.., last]) => value::from_text(setting, last),
        (_, []) => return,
    };
    match value {
        Ok(value) => {
            values.broken.remove(setting.key);
            values.entries.insert(setting.key, Entry { value, source });
        }
        Err(message) => {
            problems.at(place, message);
            values.broken.insert(setting.key);
        }
    }
}

/// Parses a list from an environment variable: space-separated words, or a JSON array for items that contain
/// spaces.
fn list(text: &str) -> Result<Vec<String>, String> {
    // Without a quote after the bracket, it may be an address: `[::1]:80`.
    let is_json =
        text.trim_start().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['"', '\'']));
    match serde_json::from_str(text) {
        Ok(texts) => Ok(texts),
        Err(error) if is_json => {
            Err(format!("must be a JSON list of strings, such as [\"sleep\", \"60\"]: {error}"))
        }
        Err(_) => Ok(text.split_whitespace().map(str::to_owned).collect()),
    }
}
