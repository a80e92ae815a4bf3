//! Shapes the help for its reader: `-h` has only the main flags, and a long list of commands is grouped by task.
use std::ffi::OsString;

use clap::{Arg, Command};

use crate::settings::{Program, Task};

/// Begins the end of a flag's help, which `-h` leaves out.
pub(super) const VARIABLE_NOTE: &str = " [env: ";

/// The tree with the help that these arguments ask for, if any. It parses them as before.
pub(super) fn shaped_for(arguments: &[OsString], program: &Program, tree: Command) -> Command {
    let is_given = |flag: &str| arguments.iter().take_while(|word| *word != "--").any(|word| word == flag);

    if is_given("-h") {
        grouped_by_task(program.tasks, summary(program, tree))
    } else if is_given("--help") {
        grouped_by_task(program.tasks, tree)
    } else {
        tree
    }
}

fn summary(program: &Program, command: Command) -> Command {
    let shorten = |arg: Arg| if is_minor(program, &arg) { arg.hide(true) } else { without_variable(arg) };
    command.mut_args(shorten).mut_subcommands(|inner| summary(program, inner))
}

/// A flag that belongs to one command alone is never minor, since it says what that command can do.
fn is_minor(program: &Program, arg: &Arg) -> bool {
    let is_main = arg.get_long().is_none_or(|flag| program.main_flags.contains(&flag));
    let is_setting_of_file =
        program.file_settings().any(|setting| arg.get_id() == setting.key && !setting.flag_only);

    is_setting_of_file && !is_main
}

fn without_variable(arg: Arg) -> Arg {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    match help.rsplit_once(VARIABLE_NOTE) {
        Some((meaning, _)) => arg.help(meaning.to_owned()),
        None => arg,
    }
}

/// clap has no headings for commands, so they are put into the help that it has rendered.
fn grouped_by_task(tasks: &[Task], tree: Command) -> Command {
    if tasks.is_empty() {
        return tree;
    }

    let tree = tree.mut_subcommands(|command| {
        let mut names = tasks.iter().flat_map(|task| task.commands);
        let position = names.position(|name| *name == command.get_name());
        debug_assert!(position.is_some() || command.is_hide_set(), "no task has {}", command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    });
    let help = tree.clone().render_help();
    let style = *tree.get_styles().get_header();

    let mut headings = tasks.iter().peekable();
    let mut lines = Vec::new();
    for (plain, styled) in help.to_string().lines().zip(help.ansi().to_string().lines()) {
        let begins_here = |task: &&Task| plain.starts_with(&format!("  {} ", task.commands[0]));
        if let Some(task) = headings.next_if(begins_here) {
            lines.push(String::new());
            lines.push(format!("{style}{}:{style:#}", task.heading));
        }

        if plain == "Commands:" {
            // The empty line before it would be doubled.
            lines.pop();
        } else {
            lines.push(styled.to_owned());
        }
    }
    tree.override_help(lines.join("\n"))
}
