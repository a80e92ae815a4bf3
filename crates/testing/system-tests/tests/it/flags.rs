//! No subcommand of any daemon drops a flag in silence.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use system_tests::DAEMONS;
use testkit::{TempDir, binary};

fn call(daemon: &str, line: &str) -> Output {
    Command::new(binary(daemon, daemon)).args(line.split_whitespace()).output().unwrap()
}

fn stdout(daemon: &str, line: &str) -> String {
    String::from_utf8(call(daemon, line).stdout).unwrap()
}

fn flags_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.filter(|word| word.len() > 2 && word.starts_with("--"))
}

/// The flags that a help lists. Those that it only mentions stand further to the right.
fn listed_flags(help: &str) -> BTreeSet<&str> {
    let entries = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    entries.filter_map(|line| flags_in(line).next()).collect()
}

/// The subcommands that can follow `words`, each with all its words.
fn subcommands(daemon: &str, words: &str) -> Vec<String> {
    let help = stdout(daemon, &format!("{words} --help"));
    let lists = help.split("\n\n").filter(|section| section.starts_with("Commands"));
    let entries = lists.flat_map(|list| list.lines().skip(1)).filter(|line| !line.starts_with("   "));
    let names: Vec<&str> = entries.filter_map(|line| line.split_whitespace().next()).collect();

    if names.is_empty() {
        return vec![words.trim().to_owned()];
    }
    names.iter().flat_map(|name| subcommands(daemon, &format!("{words} {name}"))).collect()
}

/// A word for each required argument. `completions` takes no other than a shell.
fn arguments(help: &str) -> String {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap();
    let required = usage.split("[--").next().unwrap();
    "bash ".repeat(required.matches('<').count())
}

#[test]
fn a_subcommand_lists_a_flag_or_says_that_it_does_not_use_it() {
    let root = TempDir::new();

    for daemon in DAEMONS {
        let main_help = stdout(daemon, "--help");
        let switches = BTreeSet::from(["--version", "--check-config", "--print-config"]);
        let all = &listed_flags(&main_help) - &switches;
        assert!(all.len() > 10, "{main_help}");

        for words in subcommands(daemon, "") {
            let help = stdout(daemon, &format!("{words} --help"));
            let unlisted = &all - &listed_flags(&help);
            let flags: String = unlisted.iter().map(|flag| format!("{flag}=1 ")).collect();
            let place = if words.starts_with("service ") {
                format!("--root {}", root.display())
            } else {
                String::new()
            };

            // With --print-config, nothing is run.
            let output =
                call(daemon, &format!("{words} --print-config {place} {flags} {}", arguments(&help)));
            let said = String::from_utf8(output.stderr).unwrap();
            let is_verdict = |line: &&str| line.contains("cannot be combined");
            let named: BTreeSet<&str> = said.lines().filter(is_verdict).flat_map(flags_in).collect();

            // The manual says to give these two the daemon's own flags.
            if ["healthcheck", "doctor"].contains(&words.as_str()) {
                assert!(unlisted.is_disjoint(&named), "{daemon} {words} {flags}: {said}");
            } else {
                assert!(unlisted.is_subset(&named), "{daemon} {words} {flags}: {said}");
            }
        }
    }
}

#[test]
fn the_short_help_fits_on_two_screens_and_the_long_one_has_the_rest() {
    const TWO_SCREENS: usize = 80;

    for daemon in DAEMONS {
        for words in subcommands(daemon, "").into_iter().chain([String::new()]) {
            let short = stdout(daemon, &format!("{words} -h"));
            assert!(short.lines().count() <= TWO_SCREENS, "{daemon} {words}:\n{short}");
            assert!(short.contains("--help") && !short.contains("[env:"), "{daemon} {words}:\n{short}");

            let long = stdout(daemon, &format!("{words} --help"));
            assert!(listed_flags(&short).is_subset(&listed_flags(&long)), "{daemon} {words}");
        }
    }

    let of_setup = stdout("standby-runner", "setup -h");
    assert!(listed_flags(&of_setup).is_superset(&["--unit", "--alone"].into()), "{of_setup}");
}

#[test]
fn the_commands_of_standby_runner_stand_under_their_tasks_with_the_internal_ones_last() {
    for flag in ["-h", "--help"] {
        let help = stdout("standby-runner", flag);
        assert!(help.contains("\n\nCommands to check it:\n  status "), "{help}");
    }

    let commands = subcommands("standby-runner", "");
    assert!(
        commands.len() > 25 && commands.ends_with(&["invite", "dismiss"].map(String::from)),
        "{commands:?}"
    );
}

#[test]
fn completions_offer_the_flags_of_the_help() {
    for daemon in DAEMONS {
        let script = stdout(daemon, "completions elvish");

        for words in subcommands(daemon, "") {
            let heading = format!("&'{daemon};{}'= {{\n", words.replace(' ', ";"));
            let (_, section) = script.split_once(&heading).unwrap();
            let candidates = section.lines().map_while(|line| line.split_whitespace().nth(1));
            let offered: BTreeSet<&str> = candidates.flat_map(flags_in).collect();

            let help = stdout(daemon, &format!("{words} --help"));
            let mut expected = listed_flags(&help);
            // With this flag, the word means `service status`.
            expected.extend((daemon == "spawn-proxy" && words == "status").then_some("--root"));
            assert_eq!(offered, expected, "{daemon} {words}");
        }
    }
}

#[test]
fn a_flag_that_promises_another_result_is_refused() {
    for (daemon, words, flags) in [
        ("standby-runner", "setup", "--drain-timeout --drain-delay"),
        ("standby-runner", "join TOKEN", "--id --lock --secret-file --advertise --drain-timeout"),
        ("standby-runner", "token", "--lock --advertise --api"),
        ("standby-runner", "leave", "--lock --state-dir --secret-file"),
        ("standby-runner", "invite", "--tls-cert"),
        ("gone-runner", "keygen", "--key-file"),
        ("cluster-node", "keygen", "--key-file"),
        ("spawn-proxy", "passwd alice", "--auth-file"),
    ] {
        for flag in flags_in(flags) {
            let output = call(daemon, &format!("{words} --print-config {flag}=1"));
            let said = String::from_utf8(output.stderr).unwrap();

            assert_eq!(output.status.code(), Some(2), "{said}");
            assert!(said.contains(&format!("cannot be combined with {flag}: ")), "{said}");
        }
    }
}

#[test]
fn the_unit_of_one_job_is_not_removed_in_the_name_of_another() {
    let root = TempDir::new();
    let service = |words: &str| {
        call("gone-runner", &format!("service {words} --root {}", root.display())).status.code()
    };

    assert_eq!(service("install --id reports"), Some(0));
    assert_eq!(service("remove --id mailer"), Some(2));
    assert_eq!(service("remove --id reports"), Some(0));
}
