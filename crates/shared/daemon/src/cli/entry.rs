//! The entry point of every daemon: parses the arguments, runs the action and returns the exit code.
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use terminal_text::{printable, printable_lines};

use super::command::{command, completed, long_help, own_subcommand, parse, sentence};
use super::{Action, Arguments, Call, healthcheck, service};
use crate::error::{Failure, exit, exit_code};
use crate::host::Host;
use crate::log::LogControl;
use crate::settings::{Config, Environment, Loaded, Problems, Program, print_config, reference_table};

/// The input of a daemon's `run` function.
#[derive(Debug)]
pub struct Start<C> {
    /// The daemon's own configuration.
    pub config: C,
    /// The values that `config` was built from, kept for reloads.
    pub loaded: Loaded,
    /// The subcommand, if one of the daemon's own was called.
    pub subcommand: Option<&'static str>,
    /// The positional arguments of the subcommand.
    pub arguments: Arguments,
    /// Changes the log level.
    pub log: LogControl,
    pub(crate) host: Host,
}

impl<C> Start<C> {
    /// Sets up a one-shot subcommand: logs only errors, unless `log-level` is set, and lets SIGHUP terminate
    /// the process, for example when its terminal is closed.
    pub fn one_shot(&self) {
        crate::hangup::deliver();
        self.log.quiet(self.loaded.values());
    }
}

/// Runs a daemon with the process's arguments and environment, and returns its exit code. Only
/// `supervise::enter` may precede it in `main`: its first step keeps SIGHUP from terminating the process.
pub fn main<C: Config>(program: &'static Program, run: fn(Start<C>) -> anyhow::Result<()>) -> ExitCode {
    crate::hangup::defer();
    let environment = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .collect();
    let code = main_with(program, std::env::args_os(), environment, Host::System, run);
    ExitCode::from(code)
}

/// Like [`main`], with explicit arguments, environment and host.
pub(super) fn main_with<C: Config>(
    program: &'static Program,
    arguments: impl IntoIterator<Item = OsString>,
    environment: Environment,
    host: Host,
    run: fn(Start<C>) -> anyhow::Result<()>,
) -> u8 {
    let call = match parse(program, arguments) {
        Ok(call) => call,
        Err(error) if !error.use_stderr() => {
            // Help or version was requested. A closed pipe is not an error.
            drop(error.print());
            return exit::DONE;
        }
        Err(error) => {
            complain(program, &format!("{} (see {} --help)", sentence(&error), program.name));
            return exit::USAGE;
        }
    };
    match act(program, call, environment, host, run) {
        Ok(()) => exit::DONE,
        Err(error) => {
            let code = exit_code(&error);
            let text = one_line(&error);
            if !text.is_empty() {
                complain(program, &text);
            }
            code
        }
    }
}

/// Joins the chain of causes into one line, without duplicates.
fn one_line(error: &anyhow::Error) -> String {
    let mut sentence = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if sentence.is_empty() {
            sentence = cause;
        } else if !sentence.contains(&cause) {
            sentence = format!("{sentence}: {cause}");
        }
    }
    sentence.replace('\n', " ")
}

fn complain(program: &Program, text: &str) {
    crate::log::write_line(&format!("{}: {}\n", program.name, printable(text)));
}

fn write_stdout(text: &str) -> anyhow::Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        // `daemon --print-config | head` is not an error.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => result
            .map_err(|error| Failure::running(format!("cannot write to standard output: {error}")).into()),
    }
}

fn act<C: Config>(
    program: &'static Program,
    mut call: Call,
    environment: Environment,
    host: Host,
    run: fn(Start<C>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if let Some(refusal) = call.refusal.take() {
        return Err(Failure::usage(refusal).into());
    }

    match call.action {
        Action::Completions(shell) => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut completed(program), program.name, &mut text);
            return write_stdout(&String::from_utf8_lossy(&text));
        }
        Action::ManPage => {
            return write_stdout(&man_page(program)?);
        }
        Action::LongHelp => return write_stdout(&long_help(program)),
        Action::Reference => return write_stdout(&reference_table(program)),
        Action::Routes => return write_stdout(&routes(program)),
        Action::Service(ref request) => {
            return write_stdout(&printable_lines(&service::perform(program, request, &call.flags)?));
        }
        Action::Healthcheck => {
            healthcheck::check_flags(program, &call.flags)?;
            find_config(program, &mut call, &environment)?;
            let values = Loaded::best_effort(program, None, &call.flags, &environment);
            return write_stdout(&healthcheck::check(program, &values)?);
        }
        _ => {}
    }
    find_config(program, &mut call, &environment)?;
    if call.action == Action::Check {
        return check::<C>(program, call, environment);
    }
    let loaded = Loaded::load::<C>(program, call.subcommand, call.flags, environment);
    let (loaded, config) = loaded.map_err(|problems| refused(program, &problems, problems.is_usage()))?;
    match call.action {
        Action::Print => write_stdout(&print_config(loaded.values())),
        _ => {
            let log = host.log(loaded.values());
            for warning in loaded.warnings() {
                tracing::warn!("{warning}");
            }
            crate::signals::ignore_sigpipe();
            let Call { subcommand, arguments, .. } = call;
            let ended = run(Start { config, loaded, subcommand, arguments, log, host });
            crate::log::flush();
            ended
        }
    }
}

/// Lets the program choose a settings file, if neither a flag nor a variable names one.
fn find_config(program: &Program, call: &mut Call, environment: &Environment) -> Result<(), Failure> {
    let is_named = call.flags.config.is_some() || environment.contains_key(&program.config_env());
    let Some(find) = program.find_config.filter(|_| !is_named) else { return Ok(()) };

    let given = |key: &str| {
        let variable = format!("{}_{key}", program.name).to_uppercase().replace('-', "_");
        call.flags.texts.get(key).and_then(|texts| texts.last()).or(environment.get(&variable)).cloned()
    };
    let file = find(call.subcommand, &given).map_err(Failure::usage)?;
    call.flags.config = file.map(|file| file.display().to_string());
    Ok(())
}

fn check<C: Config>(program: &'static Program, call: Call, environment: Environment) -> anyhow::Result<()> {
    let subcommand = call.subcommand.or_else(|| program.served());
    let checked = Loaded::check::<C>(program, subcommand, call.flags, environment);
    let (loaded, config) = checked.map_err(|problems| refused(program, &problems, false))?;
    for warning in loaded.warnings() {
        complain(program, &format!("warning: {warning}"));
    }
    let what = loaded.values().file().unwrap_or("the configuration");
    write_stdout(&format!("{}{}: good\n", printable_lines(&config.report()), printable(what)))
}

/// The man page of the program, followed by the options of its subcommands.
fn man_page(program: &'static Program) -> std::io::Result<String> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command(program)).render(&mut page)?;
    let mut page = String::from_utf8_lossy(&page).into_owned();
    for known in program.subcommands.iter().filter(|known| !known.settings.is_empty()) {
        let mut options = Vec::new();
        clap_mangen::Man::new(own_subcommand(program, known)).render_options_section(&mut options)?;
        // Demote its sections to subsections.
        let options = String::from_utf8_lossy(&options).replace(".SH ", ".SS ");
        page.push_str(&format!(
            ".SH \"OPTIONS OF {}\"\n{}.\n{options}",
            known.name.to_uppercase(),
            known.about
        ));
    }
    Ok(page)
}

/// A line for each route: its path, then its methods.
fn routes(program: &Program) -> String {
    let admin = crate::admin::PATHS.map(|path| (path, "GET, HEAD"));
    let all = admin.iter().chain(program.routes);
    all.map(|(path, methods)| format!("{path} {methods}\n")).collect()
}

/// Prints each problem on its own line. The returned failure carries only the exit code.
fn refused(program: &Program, problems: &Problems, usage: bool) -> Failure {
    for warning in problems.warnings() {
        complain(program, &format!("warning: {warning}"));
    }
    for problem in problems.iter() {
        // Editors and CI systems recognize this `FILE:LINE:` format.
        drop(writeln!(std::io::stderr(), "{problem}"));
    }
    let code = if usage { exit::USAGE } else { exit::CONFIG };
    Failure::code(code, "")
}
