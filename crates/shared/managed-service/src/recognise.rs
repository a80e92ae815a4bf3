//! Finds out whether a command only asks Docker or systemd to run the service. No I/O.

use std::path::Path;

use crate::tool::Tool;

/// Options before Docker's subcommand that take the next word as their value.
const DOCKER_OPTIONS: [&str; 10] = [
    "-c",
    "--context",
    "-H",
    "--host",
    "-l",
    "--log-level",
    "--config",
    "--tlscacert",
    "--tlscert",
    "--tlskey",
];
/// Options before the subcommand of compose that take the next word as their value.
const COMPOSE_OPTIONS: [&str; 10] = [
    "-f",
    "--file",
    "-p",
    "--project-name",
    "--project-directory",
    "--env-file",
    "--profile",
    "--ansi",
    "--progress",
    "--parallel",
];
/// Options of `compose up` that take the next word as their value.
const UP_OPTIONS: [&str; 8] =
    ["-t", "--timeout", "--scale", "--exit-code-from", "--attach", "--no-attach", "--pull", "--wait-timeout"];
/// Options of `systemctl start` that change neither what is started nor where.
const PLAIN_SYSTEMCTL_OPTIONS: [&str; 6] =
    ["--wait", "-q", "--quiet", "--no-block", "--no-ask-password", "--system"];

/// A command whose service a guard would not reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Recognised {
    /// `docker` has the options before `run`, and `arguments` are the words after it.
    DockerRun { docker: Tool, arguments: Vec<String> },
    /// `compose` is the tool alone, `options` are the words before `up`, and `arguments` those after it.
    ComposeUp { docker: Tool, compose: Tool, options: Vec<String>, arguments: Vec<String> },
    /// `systemctl` has those options that select another manager or mode, such as `--user`.
    SystemctlStart { systemctl: Tool, units: Vec<String> },
}

pub(crate) fn recognise(words: &[String]) -> Option<Recognised> {
    let (program, rest) = words.split_first()?;
    match Path::new(program).file_name()?.to_str()? {
        "docker" => docker(Tool::new(program), rest),
        "docker-compose" => compose_up(Tool::new("docker"), Tool::new(program), rest),
        "systemctl" => systemctl_start(Tool::new(program), rest),
        _ => None,
    }
}

fn docker(program: Tool, words: &[String]) -> Option<Recognised> {
    let (options, rest) = split_options(words, &DOCKER_OPTIONS);
    let docker = program.with(options);

    match rest {
        [run, arguments @ ..] if run == "run" => {
            Some(Recognised::DockerRun { docker, arguments: arguments.to_vec() })
        }
        [container, run, arguments @ ..] if container == "container" && run == "run" => {
            Some(Recognised::DockerRun { docker, arguments: arguments.to_vec() })
        }
        [compose, rest @ ..] if compose == "compose" => {
            compose_up(docker.clone(), docker.with(["compose"]), rest)
        }
        _ => None,
    }
}

fn compose_up(docker: Tool, compose: Tool, words: &[String]) -> Option<Recognised> {
    let (options, rest) = split_options(words, &COMPOSE_OPTIONS);
    let (subcommand, arguments) = rest.split_first()?;

    (subcommand == "up").then(|| Recognised::ComposeUp {
        docker,
        compose,
        options: options.to_vec(),
        arguments: arguments.to_vec(),
    })
}

fn systemctl_start(program: Tool, words: &[String]) -> Option<Recognised> {
    let verb = words.iter().position(|word| word == "start" || word == "restart")?;
    let (late_options, units): (Vec<_>, Vec<_>) =
        words[verb + 1..].iter().cloned().partition(|word| word.starts_with('-'));

    // The word after any other option may be its value, and not a unit.
    let stands_alone = |option: &String| {
        PLAIN_SYSTEMCTL_OPTIONS.contains(&option.as_str()) || option == "--user" || option.contains('=')
    };
    if !late_options.iter().all(stands_alone) {
        return None;
    }

    let options = words[..verb].iter().chain(&late_options);
    let systemctl =
        program.with(options.filter(|option| !PLAIN_SYSTEMCTL_OPTIONS.contains(&option.as_str())));
    (!units.is_empty()).then_some(Recognised::SystemctlStart { systemctl, units })
}

/// The services that the arguments of `compose up` name. None stands for the whole project.
pub(crate) fn named_services(mut up_arguments: &[String]) -> Vec<String> {
    let mut services = Vec::new();
    while let (_, [service, rest @ ..]) = split_options(up_arguments, &UP_OPTIONS) {
        services.push(service.clone());
        up_arguments = rest;
    }
    services
}

/// Splits off the options at the beginning.
fn split_options<'a>(words: &'a [String], with_value: &[&str]) -> (&'a [String], &'a [String]) {
    let mut count = 0;
    while let Some(option) = words.get(count).filter(|word| word.starts_with('-')) {
        count += if with_value.contains(&option.as_str()) { 2 } else { 1 };
    }
    words.split_at(count.min(words.len()))
}

/// Takes all of one option out of these words, and returns its values. `names` are its short and long form.
pub(crate) fn take_option(words: &mut Vec<String>, names: &[&str]) -> Vec<String> {
    let attached_value = |word: &str| {
        names.iter().find_map(|name| {
            let rest = word.strip_prefix(name)?;
            let is_short = !name.starts_with("--");
            rest.strip_prefix('=').or(is_short.then_some(rest)).map(str::to_owned)
        })
    };

    let mut values = Vec::new();
    let mut given = std::mem::take(words).into_iter();
    while let Some(word) = given.next() {
        if names.contains(&word.as_str()) {
            values.extend(given.next());
        } else if let Some(value) = attached_value(&word) {
            values.push(value);
        } else {
            words.push(word);
        }
    }
    values
}

/// A call that a shell line or a script makes, and that the runner cannot change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HiddenCall {
    Docker,
    Systemctl,
}

/// Looks for the start of a container or a unit in a command line or a script.
pub(crate) fn hidden_call(script: &str) -> Option<HiddenCall> {
    let joined = script.replace("\\\n", " ");
    let lines = joined.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(|line| line.split([';', '&', '|'])).find_map(call_in_simple_command)
}

fn call_in_simple_command(command: &str) -> Option<HiddenCall> {
    let mut words = command.split(|c: char| c.is_whitespace() || "\"'`()".contains(c));
    let (call, verbs): (_, &[&str]) = words.find_map(|word| match word.rsplit('/').next()? {
        "docker" | "docker-compose" => Some((HiddenCall::Docker, &["run", "start", "up"][..])),
        "systemctl" => Some((HiddenCall::Systemctl, &["start", "restart"][..])),
        _ => None,
    })?;
    words.any(|word| verbs.contains(&word)).then_some(call)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    fn tool(line: &str) -> Tool {
        Tool(words(line))
    }

    #[test]
    fn docker_run_is_found_behind_dockers_own_options() {
        for (line, docker) in [
            ("docker run --rm web", "docker"),
            ("/usr/bin/docker container run --rm web", "/usr/bin/docker"),
            ("docker -H run --debug --context=a run --rm web", "docker -H run --debug --context=a"),
        ] {
            let expected = Recognised::DockerRun { docker: tool(docker), arguments: words("--rm web") };
            assert_eq!(recognise(&words(line)), Some(expected));
        }
    }

    #[test]
    fn both_compose_tools_are_found() {
        for compose in ["docker compose", "docker-compose"] {
            let expected = Recognised::ComposeUp {
                docker: tool("docker"),
                compose: tool(compose),
                options: words("-f up -p notes"),
                arguments: words("--build web"),
            };
            assert_eq!(
                recognise(&words(&format!("{compose} -f up -p notes up --build web"))),
                Some(expected)
            );
        }
    }

    #[test]
    fn systemctl_keeps_the_options_that_select_a_manager() {
        for (line, systemctl) in [
            ("systemctl start --wait app db", "systemctl"),
            ("systemctl -q restart app db", "systemctl"),
            ("systemctl -M box start app --user db", "systemctl -M box --user"),
        ] {
            let expected = Recognised::SystemctlStart { systemctl: tool(systemctl), units: words("app db") };
            assert_eq!(recognise(&words(line)), Some(expected));
        }
    }

    #[test]
    fn other_commands_are_left_alone() {
        for line in [
            "wiki run",
            "docker exec web run",
            "docker compose logs",
            "docker -H",
            "systemctl start",
            "systemctl start app -H host",
            "sudo docker run x",
        ] {
            assert_eq!(recognise(&words(line)), None, "{line}");
        }
    }

    #[test]
    fn an_option_is_taken_in_all_its_forms() {
        let mut given = words("-f a --file b -p x --file=c -fd --files");
        assert_eq!(take_option(&mut given, &["-f", "--file"]), words("a b c d"));
        assert_eq!(given, words("-p x --files"));
    }

    #[test]
    fn a_call_in_a_script_is_found() {
        for script in [
            "sudo docker run web",
            "cd /srv && exec /usr/bin/docker-compose \\\n -f a up",
            "sh -c 'docker start -a web'",
        ] {
            assert_eq!(hidden_call(script), Some(HiddenCall::Docker), "{script}");
        }
        assert_eq!(hidden_call("set -e\nsystemctl start --wait wiki"), Some(HiddenCall::Systemctl));

        for script in ["# docker run web", "docker pull web; wiki run", "systemctl status wiki", "run docker"]
        {
            assert_eq!(hidden_call(script), None, "{script}");
        }
    }
}
