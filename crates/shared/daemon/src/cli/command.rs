//! Argument parsing: builds the clap commands from the settings table, and parses arguments into a [`Call`].
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::help::{VARIABLE_NOTE, shaped_for};
use super::unused::{self, Callee};
use super::{Action, Arguments, Call, service};
use crate::settings::{Flags, Kind, Program, Setting, Subcommand, Treatment, nearest};

const COMMON_HEADING: &str = "Common options";
const LAST_IN_HELP: usize = 999;
const HELP_LONG: &str = "help-long";
const HELP_MAN: &str = "help-man";
/// Follows the version, so that nobody measures or deploys a development build unawares.
const BUILD_NOTE: &str = if cfg!(debug_assertions) { " (not optimised)" } else { "" };

/// What a command tree is built for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It hides the flags that a subcommand does not use, but knows them, so that the refusal can give advice. It
    /// lacks the values of choices, so that an invalid one is reported together with all other problems.
    Parsing,
    /// It lacks unused flags, since shells would offer hidden ones too.
    Completion,
}

/// The whole command tree of a program, for parsing, help and the man page.
pub fn command(program: &'static Program) -> Command {
    tree(program, Purpose::Parsing)
}

/// The command tree for shell completion.
pub(super) fn completed(program: &'static Program) -> Command {
    tree(program, Purpose::Completion)
}

fn tree(program: &'static Program, purpose: Purpose) -> Command {
    debug_assert_eq!(unknown_flag_in_uses(program), None, "a subcommand names a flag that the program lacks");
    debug_assert_eq!(unknown_main_flag(program), None, "the program lacks one of its main flags");

    let program_args = args_for(program, None, purpose);
    let unit_args = args_for(program, program.unit.subcommand, purpose);
    let inherit = |command: Command, callee: Callee, args: &[Arg]| {
        command.args(args.iter().filter_map(|arg| inherited(program, callee, arg, purpose)))
    };
    let built_in = |command: Command, args: &[Arg]| {
        let callee = Callee::built_in(command.get_name());
        inherit(command, callee, args)
    };

    let own = |known| inherit(own_subcommand(program, known), Callee::Own(known), &program_args);
    let members = |group| program.subcommands.iter().filter(move |known| known.group() == group);
    let group = |&(word, about): &(&'static str, &'static str)| {
        let group = Command::new(word).about(about).disable_help_subcommand(true).subcommand_required(true);
        let group = group.subcommands(members(Some(word)).map(own));

        // A flag may also stand between the two words.
        let first = members(Some(word)).next().expect("a group has a subcommand");
        inherit(group, Callee::Own(first), &program_args)
    };

    let service = service::subcommand(program).mut_subcommands(|verb| built_in(verb, &unit_args));
    let mut root = Command::new(program.name)
        .about(program.about)
        .version(format!("{}{BUILD_NOTE}", program.version))
        .max_term_width(100)
        .args(&program_args)
        .args(help_and_version_args(program))
        .args(kingpin_help_args(program))
        // Added explicitly, so that they appear under their heading and not at the top of the help.
        .disable_help_flag(true)
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .subcommands(members(None).map(own))
        .subcommands(program.subcommand_groups.iter().map(group))
        .subcommand(inherit(service.clone(), Callee::Install, &unit_args))
        .subcommands(plain_subcommands().map(|command| built_in(command, &program_args)));

    if program.bare_service_words {
        for word in service.get_subcommands().cloned() {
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
            "Settings without a flag ({count}) go into the configuration file (--config), and most have an \
             environment variable too. `{} reference` lists all settings.",
            program.name
        )
    })
}

/// The subcommands of every daemon, apart from `service`.
fn plain_subcommands() -> [Command; 5] {
    let shell = Arg::new("shell").required(true).value_parser(clap::value_parser!(clap_complete::Shell));
    [
        Command::new("completions").about("Print completions for a shell").arg(shell),
        Command::new("man").about("Print the manual page"),
        Command::new("reference").about("Print the table of all settings"),
        Command::new("routes").about("Print the routes of the API").hide(true),
        Command::new("healthcheck")
            .about("Exit with 0 if the running daemon is ready (/readyz), and otherwise with 1"),
    ]
}

fn unknown_flag_in_uses(program: &Program) -> Option<&'static str> {
    let settings = program.settings_for(None);
    let mut named = program.subcommands.iter().flat_map(|known| known.uses.named_flags());
    named.find(|flag| !settings.iter().any(|setting| setting.flag == Some(flag)))
}

fn unknown_main_flag(program: &Program) -> Option<&'static str> {
    let is_known = |flag: &&str| program.file_settings().any(|setting| setting.flag == Some(flag));
    program.main_flags.iter().copied().find(|flag| !is_known(flag))
}

/// The program-wide flags, with those of a subcommand.
fn args_for(program: &Program, subcommand: Option<&str>, purpose: Purpose) -> Vec<Arg> {
    let of_settings = program.settings_for(subcommand).into_iter().filter_map(|setting| {
        let arg = setting_arg(program, setting)?;
        Some(match (purpose, setting.kind) {
            (Purpose::Completion, Kind::Choice(words)) => {
                arg.value_parser(clap::builder::PossibleValuesParser::new(words))
            }
            (Purpose::Completion, Kind::Path) => arg.value_hint(clap::ValueHint::AnyPath),
            _ => arg,
        })
    });
    of_settings.chain(config_args(program)).collect()
}

/// A program-wide flag, as a subcommand has it.
fn inherited(program: &Program, callee: Callee, arg: &Arg, purpose: Purpose) -> Option<Arg> {
    let is_used = callee.treatment(program, arg.get_long()?) == Treatment::Used;
    (is_used || purpose == Purpose::Parsing).then(|| arg.clone().hide(!is_used))
}

/// A subcommand without the program-wide flags.
pub(super) fn own_subcommand(program: &Program, known: &'static Subcommand) -> Command {
    let mut command = Command::new(known.last_word()).about(known.about);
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
    help.push_str(&format!("{VARIABLE_NOTE}{}]", setting.env_name(program.name)));
    let mut arg = Arg::new(setting.key)
        .long(flag)
        .help(help)
        .help_heading(setting.group)
        .value_name(setting.value_name.unwrap_or(setting.kind.value_name()));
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

fn config_args(program: &Program) -> [Arg; 3] {
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).action(ArgAction::SetTrue).help_heading(COMMON_HEADING)
    };
    [
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .help(format!("Configuration file, TOML or JSON{VARIABLE_NOTE}{}]", program.config_env()))
            .help_heading(COMMON_HEADING)
            .overrides_with("config"),
        switch("check-config", "Check the configuration, print every problem, and exit")
            .short('t')
            .alias("test")
            .overrides_with("check-config"),
        switch("print-config", "Print each setting's value and where it comes from, and exit")
            .overrides_with("print-config"),
    ]
}

fn help_and_version_args(program: &Program) -> [Arg; 2] {
    [
        Arg::new("help")
            .display_order(LAST_IN_HELP)
            .short('h')
            .long("help")
            .help("Print the main flags (-h), or all flags with their variables (--help)")
            .action(ArgAction::Help)
            .global(true)
            .help_heading(COMMON_HEADING),
        Arg::new("version")
            .display_order(LAST_IN_HELP)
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
    let mut tree = shaped_for(&arguments, program, command(program));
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
    let words: Vec<&str> = levels(&matches).filter_map(ArgMatches::subcommand_name).collect();
    let name = words.join(" ");
    let own = program.subcommands.iter().find(|known| known.name == name && !is_for_unit);
    let mut call = collect(program, own, &matches);

    let callee = own.map_or(Callee::built_in(inner.subcommand_name().unwrap_or(word)), Callee::Own);
    let given = given_flags(program, &call, &matches);
    call.refusal = unused::refusal(&given, program, callee, &name).or(call.refusal);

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
    let shown = called.get_arguments().filter(|arg| !arg.is_hide_set());
    let flags = shown.filter_map(|arg| Some((arg.get_id().as_str(), arg.get_long()?)));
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

/// What stands before the subcommand, and what follows each of its words.
fn levels(matches: &ArgMatches) -> impl Iterator<Item = &ArgMatches> {
    std::iter::successors(Some(matches), |level| level.subcommand().map(|(_, inner)| inner))
}

/// The values of a flag or an argument, wherever they stand.
fn texts_of(matches: &ArgMatches, id: &str) -> Vec<String> {
    levels(matches).filter_map(|level| level.try_get_many::<String>(id).ok()?).flatten().cloned().collect()
}

fn has_switch(matches: &ArgMatches, id: &str) -> bool {
    levels(matches).any(|level| level.get_flag(id))
}

fn given_flags(program: &Program, call: &Call, matches: &ArgMatches) -> Vec<&'static str> {
    let mut settings = program.settings_for(call.subcommand.or(program.unit.subcommand));
    settings.retain(|setting| call.flags.texts.contains_key(setting.key));

    let config = call.flags.config.is_some().then_some("config");
    let switches = ["check-config", "print-config"].into_iter().filter(|id| has_switch(matches, id));
    settings.iter().filter_map(|setting| setting.flag).chain(config).chain(switches).collect()
}

fn collect(program: &'static Program, own: Option<&'static Subcommand>, matches: &ArgMatches) -> Call {
    let subcommand = own.map(|known| known.name);
    let mut flags = Flags { config: texts_of(matches, "config").pop(), ..Flags::default() };

    // Another subcommand's flags are not in the matches.
    for setting in program.settings_for(subcommand.or(program.unit.subcommand)) {
        let texts = texts_of(matches, setting.key);
        let Some(last) = texts.last().cloned() else { continue };
        flags.texts.insert(setting.key, if setting.kind.is_list() { texts } else { vec![last] });
    }

    let mut arguments = Arguments::default();
    for argument in own.into_iter().flat_map(|known| known.arguments) {
        arguments.0.insert(argument.name, texts_of(matches, argument.name));
    }

    let action = if has_switch(matches, "check-config") {
        Action::Check
    } else if has_switch(matches, "print-config") {
        Action::Print
    } else {
        Action::Run
    };

    let has_both = action == Action::Check && has_switch(matches, "print-config");
    let refusal = has_both
        .then(|| "--print-config cannot be combined with --check-config: give one at a time".to_owned());
    Call { subcommand, flags, arguments, action, refusal }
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
