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

/// The subcommands of an engine, or of compose, that start containers.
const STARTING: [&str; 4] = ["run", "start", "restart", "up"];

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
    Container,
    Unit,
}

/// The words of each simple command in a command line or a shell script, without quotes. It expands nothing.
pub fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let joined = script.replace("\\\n", " ");
    let lines = joined.lines().filter(|line| !line.trim_start().starts_with('#'));

    let words_of = |command: &str| {
        let words = command.split(|c: char| c.is_whitespace() || "\"'`()".contains(c));
        words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    lines.flat_map(|line| line.split([';', '&', '|'])).map(words_of).collect()
}

/// Looks for the start of a container or a unit in one simple command, also behind a wrapper such as `sudo`.
pub(crate) fn hidden_call(command: &[String]) -> Option<HiddenCall> {
    let only_prints = command.first().is_some_and(|first| first == "echo" || first == "printf");
    if only_prints {
        return None;
    }

    // A variable before the subcommand usually holds options.
    let words: Vec<String> = command.iter().filter(|word| !word.starts_with('$')).cloned().collect();
    (0..words.len()).find_map(|start| match &words[start..] {
        call if starts_container(call) => Some(HiddenCall::Container),
        [program, rest @ ..] if name_of(program) == "systemctl" => {
            rest.iter().any(|word| word == "start" || word == "restart").then_some(HiddenCall::Unit)
        }
        _ => None,
    })
}

/// Whether this program with its arguments has an engine run a container, outside the caller's cgroup.
pub fn starts_container(call: &[String]) -> bool {
    let Some((program, arguments)) = call.split_first() else { return false };
    let is_start = |words: &[String]| words.first().is_some_and(|verb| STARTING.contains(&verb.as_str()));
    let is_start_of_project = |words: &[String]| is_start(split_options(words, &COMPOSE_OPTIONS).1);

    match name_of(program) {
        "podman" if keeps_cgroup(arguments) => false,
        "docker" | "podman" | "nerdctl" => match split_options(arguments, &DOCKER_OPTIONS).1 {
            [compose, rest @ ..] if compose == "compose" => is_start_of_project(rest),
            [noun, rest @ ..] if noun == "container" || noun == "pod" => is_start(rest),
            words => is_start(words),
        },
        "docker-compose" | "podman-compose" => is_start_of_project(arguments),
        _ => false,
    }
}

/// Podman then leaves the container in its caller's cgroup, as it does in the units of Quadlet.
fn keeps_cgroup(arguments: &[String]) -> bool {
    let modes = take_option(&mut arguments.to_vec(), &["--cgroups"]);
    modes.iter().any(|mode| mode == "split" || mode == "disabled")
}

fn name_of(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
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
        let hidden_call =
            |script: &str| simple_commands(script).iter().find_map(|command| hidden_call(command));

        for script in [
            "sudo docker run web",
            "cd /srv && exec /usr/bin/docker-compose \\\n -f a up",
            "sh -c 'docker start -a web'",
            "docker $OPTIONS compose -p a restart",
            "/usr/bin/podman run --cgroups=no-conmon web",
            "nerdctl container start web",
        ] {
            assert_eq!(hidden_call(script), Some(HiddenCall::Container), "{script}");
        }
        assert_eq!(hidden_call("set -e\nsystemctl start --wait wiki"), Some(HiddenCall::Unit));

        for script in [
            "# docker run web",
            "docker pull web; wiki run",
            "systemctl status wiki",
            "run docker",
            "docker exec web wiki start",
            "echo try docker run",
            "podman run --cgroups split web",
        ] {
            assert_eq!(hidden_call(script), None, "{script}");
        }
    }
}
