//! Argument parsing: builds the clap commands from the settings table, and parses arguments into a [`Call`].
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::{Action, Arguments, Call, service};
use crate::settings::{Flags, Kind, Program, Setting, Subcommand, nearest};

const COMMON_HEADING: &str = "Common options";
const HELP_LONG: &str = "help-long";
const HELP_MAN: &str = "help-man";
/// Follows the version, so that nobody measures or deploys a development build unawares.
const BUILD_NOTE: &str = if cfg!(debug_assertions) { " (not optimised)" } else { "" };

/// The whole command tree of a program, for parsing, help, completions and the man page.
pub fn command(program: &'static Program) -> Command {
    let mut root = Command::new(program.name)
        .about(program.about)
        .version(format!("{}{BUILD_NOTE}", program.version))
        .max_term_width(100)
        .args(program.settings_for(None).into_iter().filter_map(|s| setting_arg(program, s)))
        .args(common_args(program))
        .args(kingpin_help_args(program))
        // Added explicitly, so that they appear under their heading and not at the top of the help.
        .disable_help_flag(true)
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .subcommands(program.subcommands.iter().map(|known| own_subcommand(program, known)))
        .subcommand(
            service::subcommand(program).args(unit_settings(program).filter_map(|s| setting_arg(program, s))),
        )
        .subcommand(
            Command::new("completions").about("Print completions for a shell").arg(
                Arg::new("shell").required(true).value_parser(clap::value_parser!(clap_complete::Shell)),
            ),
        )
        .subcommand(Command::new("man").about("Print the manual page"))
        .subcommand(Command::new("reference").about("Print the table of all settings"))
        .subcommand(Command::new("routes").about("Print the routes of the API").hide(true))
        .subcommand(
            Command::new("healthcheck")
                .about("Check the running daemon's /readyz; exit 0 if ready, 1 if not"),
        );
    if program.bare_service_words {
        for word in service::subcommand(program).get_subcommands().cloned() {
            // A subcommand of the program wins, except with `--root`.
            root = match root.find_subcommand(word.get_name()) {
                Some(_) => root
                    .mut_subcommand(word.get_name(), |own| own.arg(Arg::new("root").long("root").hide(true))),
                None => root.subcommand(word.hide(true)),
            };
        }
    }
    let examples: String =
        program.examples.trim().lines().map(|line| format!("\n  {}", line.trim())).collect();
    let examples = (!examples.is_empty()).then(|| format!("Examples:{examples}"));
    root.after_help(
        settings_without_flag(program).into_iter().chain(examples).collect::<Vec<_>>().join("\n\n"),
    )
}

/// Says where the settings are that the help cannot show.
fn settings_without_flag(program: &Program) -> Option<String> {
    let count = program.all_settings().iter().filter(|setting| setting.flag.is_none()).count();
    (count > 0).then(|| {
        format!(
            "Settings without a flag ({count}) go into the file of --config, and most have a variable too. \
             `{} reference` lists all settings.",
            program.name
        )
    })
}

/// The command tree for shell completion, with the values of each choice. The parser's tree omits them, so
/// that an invalid value is reported together with all other problems.
pub(super) fn completed(program: &'static Program) -> Command {
    program.all_settings().into_iter().fold(command(program), |tree, setting| {
        let known = setting.flag.is_some() && tree.get_arguments().any(|arg| arg.get_id() == setting.key);
        match setting.kind {
            Kind::Choice(words) if known => tree.mut_arg(setting.key, |arg| {
                arg.value_parser(clap::builder::PossibleValuesParser::new(words))
            }),
            Kind::Path if known => tree.mut_arg(setting.key, |arg| arg.value_hint(clap::ValueHint::AnyPath)),
            _ => tree,
        }
    })
}

/// The settings of the subcommand that the unit runs, which `service install` accepts too.
fn unit_settings(program: &Program) -> impl Iterator<Item = &'static Setting> {
    let of_unit = program.subcommands.iter().filter(|known| Some(known.name) == program.unit.subcommand);
    of_unit.flat_map(|known| known.settings)
}

fn own_subcommand(program: &Program, known: &'static Subcommand) -> Command {
    let mut command = Command::new(known.name).about(known.about);
    command = command.args(known.settings.iter().filter_map(|setting| setting_arg(program, setting)));
    for argument in known.arguments {
        let mut arg = Arg::new(argument.name).help(argument.help).required(argument.required);
        if argument.many {
            arg = arg.num_args(1..).action(ArgAction::Append);
        }
        command = command.arg(arg.last(argument.after_dashes));
    }
    command
}

fn setting_arg(program: &Program, setting: &'static Setting) -> Option<Arg> {
    let flag = setting.flag?;
    let mut help = setting.help.to_owned();
    if let Kind::Choice(words) = setting.kind {
        help.push_str(&format!(" ({})", words.join(", ")));
    }
    if let Some(default) = setting.default_note.or(setting.default) {
        help.push_str(&format!(" [default: {default}]"));
    }
    help.push_str(&format!(" [env: {}]", setting.env_name(program.name)));
    let mut arg = Arg::new(setting.key)
        .long(flag)
        .help(help)
        .help_heading(setting.group)
        .value_name(setting.value_name.unwrap_or(setting.kind.value_name()))
        .global(true);
    if let Some(letter) = setting.short {
        arg = arg.short(letter);
    }
    if !setting.kind.is_list() {
        // The last occurrence wins, so that a caller can override a flag that a wrapper script sets.
        arg = arg.overrides_with(setting.key);
    }
    arg = match setting.kind {
        Kind::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        kind if kind.is_list() => arg.action(ArgAction::Append),
        Kind::Integer { .. } | Kind::Number => arg.allow_negative_numbers(true),
        _ => arg,
    };
    Some(arg)
}

fn common_args(program: &Program) -> [Arg; 5] {
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .help(help)
            .action(ArgAction::SetTrue)
            .global(true)
            .help_heading(COMMON_HEADING)
    };
    [
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .help(format!("Configuration file, TOML or JSON [env: {}]", program.config_env()))
            .help_heading(COMMON_HEADING)
            .overrides_with("config")
            .global(true),
        switch("check-config", "Check the configuration, print every problem, start nothing")
            .short('t')
            .alias("test")
            .overrides_with("check-config"),
        switch("print-config", "Print the effective values and their sources, start nothing")
            .overrides_with("print-config"),
        Arg::new("help")
            .short('h')
            .long("help")
            .help("Print help")
            .action(ArgAction::Help)
            .global(true)
            .help_heading(COMMON_HEADING),
        Arg::new("version")
            .short('V')
            .short_aliases(program.lowercase_version_flag.then_some('v'))
            .long("version")
            .help("Print the version")
            .action(ArgAction::Version)
            .help_heading(COMMON_HEADING),
    ]
}

/// They are hidden, as in kingpin.
fn kingpin_help_args(program: &Program) -> Vec<Arg> {
    let names = if program.kingpin_help_flags { &[HELP_LONG, HELP_MAN][..] } else { &[] };
    names.iter().map(|name| Arg::new(name).long(name).action(ArgAction::SetTrue).hide(true)).collect()
}

fn kingpin_help_action(matches: &ArgMatches) -> Option<Action> {
    let is_given = |name| matches!(matches.try_get_one::<bool>(name), Ok(Some(true)));
    if is_given(HELP_MAN) { Some(Action::ManPage) } else { is_given(HELP_LONG).then_some(Action::LongHelp) }
}

/// The help of the program, followed by that of each of its subcommands.
pub(super) fn long_help(program: &'static Program) -> String {
    let mut help = command(program).render_long_help().to_string();

    for subcommand in program.subcommands {
        let usage =
            own_subcommand(program, subcommand).bin_name(format!("{} {}", program.name, subcommand.name));
        help.push_str(&format!("\n{}", usage.disable_help_flag(true).max_term_width(100).render_long_help()));
    }
    help
}

/// Parses an argument list that starts with the program name.
pub fn parse(
    program: &'static Program,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Call, clap::Error> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let mut tree = command(program);
    let matches = tree.try_get_matches_from_mut(&arguments).map_err(|error| {
        tree.build();
        with_hint(error, &tree, &arguments)
    })?;
    if let Some(action) = kingpin_help_action(&matches) {
        return Ok(Call { action, ..collect(program, None, &matches) });
    }

    let Some((word, inner)) = matches.subcommand() else {
        let call = collect(program, None, &matches);
        if program.subcommand_required && call.action == Action::Run {
            return Err(missing_subcommand(program));
        }
        return Ok(call);
    };
    let is_for_unit =
        program.bare_service_words && matches!(inner.try_get_one::<String>("root"), Ok(Some(_)));
    let own = program.subcommands.iter().find(|known| known.name == word && !is_for_unit);
    let mut call = collect(program, own, inner);
    if own.is_none() {
        call.action = match word {
            "completions" => match inner.get_one("shell") {
                Some(shell) => Action::Completions(*shell),
                None => return Err(missing_subcommand(program)),
            },
            "man" => Action::ManPage,
            "reference" => Action::Reference,
            "routes" => Action::Routes,
            "healthcheck" => Action::Healthcheck,
            _ if call.action != Action::Run => {
                let message = format!("'{word}' cannot be combined with --check-config or --print-config\n");
                return Err(tree.error(ErrorKind::ArgumentConflict, message));
            }
            _ => Action::Service(service::request(word, inner)?),
        };
    }
    Ok(call)
}

/// Replaces clap's suggestion for an unknown flag, which considers only spelling, with our own.
fn with_hint(mut error: clap::Error, tree: &Command, arguments: &[OsString]) -> clap::Error {
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let Some(name) = unknown.strip_prefix("--").filter(|_| error.kind() == ErrorKind::UnknownArgument) else {
        return error;
    };
    error.remove(ContextKind::SuggestedArg);
    let called = arguments.iter().skip(1).fold(tree, |at, word| at.find_subcommand(word).unwrap_or(at));
    let flags = called.get_arguments().filter_map(|arg| Some((arg.get_id().as_str(), arg.get_long()?)));
    let hint = match nearest(name, flags.flat_map(|(key, flag)| [(key, flag), (flag, flag)])) {
        None => return error,
        Some(flag) if flag == name => format!("put it after '{}'", called.get_name()),
        Some(flag) => format!("did you mean --{flag}?"),
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    error
}

fn missing_subcommand(program: &'static Program) -> clap::Error {
    let words: Vec<&str> = program.subcommands.iter().map(|known| known.name).collect();
    let message = format!("a subcommand is required: {}\n", words.join(", "));
    command(program).error(ErrorKind::MissingSubcommand, message)
}

fn collect(program: &'static Program, own: Option<&'static Subcommand>, matches: &ArgMatches) -> Call {
    let mut flags = Flags::default();
    let subcommand = own.map(|known| known.name);
    // Another subcommand's flags are not in the matches.
    for setting in program.settings_for(subcommand.or(program.unit.subcommand)) {
        if let Ok(Some(texts)) = matches.try_get_many::<String>(setting.key) {
            flags.texts.insert(setting.key, texts.cloned().collect());
        }
    }
    flags.config = matches.get_one("config").cloned();
    let mut arguments = Arguments::default();
    for argument in own.into_iter().flat_map(|known| known.arguments) {
        if let Ok(Some(words)) = matches.try_get_many::<String>(argument.name) {
            arguments.0.insert(argument.name, words.cloned().collect());
        }
    }
    let action = if matches.get_flag("check-config") {
        Action::Check
    } else if matches.get_flag("print-config") {
        Action::Print
    } else {
        Action::Run
    };
    Call { subcommand, flags, arguments, action }
}

/// Condenses a clap usage error into one line.
pub(super) fn sentence(error: &clap::Error) -> String {
    let text = error.to_string();
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut sentence = lines.next().unwrap_or("invalid arguments").trim_start_matches("error: ").to_owned();
    let details = lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    for detail in details {
        sentence.push_str(if sentence.ends_with(':') { " " } else { "; " });
        sentence.push_str(detail.trim_start_matches("tip: "));
    }
    sentence
}
