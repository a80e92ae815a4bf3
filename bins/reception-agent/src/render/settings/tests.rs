use daemon::settings::{Config, Environment, Flags, Loaded};

use super::*;
use crate::settings::PROGRAM;

struct Specs(Vec<RenderSpec>);

impl Config for Specs {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        check(values, problems);
        specs(values, problems).map(Self)
    }
}

fn load(text: &str) -> Result<Vec<RenderSpec>, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("t.conf"), "one\n{{ services.\n").unwrap();
    std::fs::write(dir.path().join("good.conf"), "{{ index }}\n").unwrap();
    std::fs::write(dir.path().join("unknown.conf"), "\n{{ services.wbe[0].port }}\n").unwrap();
    let file = dir.path().join("agent.toml");
    let here = dir.path().display().to_string();
    std::fs::write(&file, text.replace("HERE", &here)).unwrap();
    let flags = Flags { config: Some(file.display().to_string()), ..Flags::default() };
    let loaded = Loaded::load::<Specs>(&PROGRAM, Some("serve"), flags, Environment::new());
    loaded.map(|(_, specs)| specs.0).map_err(|problems| problems.to_string().replace(&here, "HERE"))
}

#[test]
fn only_path_services_and_format_are_required() {
    let specs = load("[[render]]\npath = 'HERE/a'\nservices = ['*']\nformat = 'keyrouter'\n").unwrap();
    let [spec] = &specs[..] else { panic!("{specs:?}") };
    assert_eq!(
        (&spec.rule.selection, &spec.format, &spec.on_change),
        (&ServiceSelection::All, &Format::Keyrouter { names: false }, &OnChange::None)
    );
    assert_eq!(
        (spec.rule.debounce, spec.rule.debounce_max),
        (Duration::from_millis(100), Duration::from_secs(2))
    );
    assert_eq!(
        spec.rule.held,
        last_good_list::Rule { min_instances: 0, empty_grace: Duration::from_secs(30) }
    );
}

#[test]
fn every_setting_is_parsed() {
    let specs = load(
        "[[render]]\npath = 'HERE/a'\nservices = ['web', 'db']\ntemplate = 'HERE/good.conf'\ndebounce = '5s'\n\
         min_instances = 2\nempty_grace = '1m'\non_change = 'signal'\npid_file = 'HERE/pid'\nsignal = 'SIGUSR1'\n\
         [[render]]\npath = 'HERE/b'\nservices = ['web']\nformat = 'keyrouter'\ndebounce_max = '100ms'\n\
         on_change = 'command'\ncommand = ['sh', '-c', 'true']\ncommand_timeout = '5s'\n",
    );
    let specs = specs.unwrap();
    assert_eq!(specs[0].rule.selection, ServiceSelection::Named(vec!["web".into(), "db".into()]));
    assert_eq!(
        (specs[0].rule.debounce, specs[0].rule.debounce_max),
        (Duration::from_secs(5), Duration::from_secs(5))
    );
    assert!(matches!(specs[0].on_change, OnChange::Signal { signal: "USR1", .. }), "{specs:?}");
    let OnChange::Command { words, timeout } = &specs[1].on_change else { panic!("{specs:?}") };
    assert_eq!((words.len(), *timeout), (3, Duration::from_secs(5)));
}

#[test]
fn all_problems_are_reported_with_their_lines() {
    let problems = load(
        "[[render]]\nservices = ['*', 'a/b']\n\
         [[render]]\npath = 'HERE/none/a'\nservices = ['a']\ntemplate = 'HERE/t.conf'\ndebounce = '1s'\ndebounce_max = '1ms'\n\
         [[render]]\npath = 'HERE/a'\nservices = ['a', 'a']\nformat = 'nginx'\non_change = 'signal'\nsignal = 'KILL'\n\
         [[render]]\npath = 'HERE/a'\nservices = ['a']\nformat = 'keyrouter'\ncommand = ['no-such-program']\n\
         [[render]]\npath = 'HERE/b'\nservices = ['a']\nformat = 'keyrouter'\n\
         [[render]]\npath = 'HERE/b'\nservices = ['a']\nformat = 'keyrouter'\npaht = 1\n",
    )
    .unwrap_err();
    for line in [
        "HERE/agent.toml:1: 'path' is required",
        "HERE/agent.toml:2: \"*\" means all services",
        "HERE/agent.toml:2: the name \"a/b\" cannot be used",
        "HERE/agent.toml:1: 'format' or 'template' is required",
        "HERE/agent.toml:4: directory HERE/none does not exist",
        "HERE/t.conf:2: ",
        "HERE/agent.toml:8: must not be shorter than 'debounce'",
        "HERE/agent.toml:11: \"a\" is listed twice",
        "HERE/agent.toml:12: ",
        "HERE/agent.toml:14: ",
        "HERE/agent.toml:9: 'pid_file' is required",
        "HERE/agent.toml:19: 'command' requires on_change = \"command\", not \"none\"",
        "HERE/agent.toml:19: program \"no-such-program\" not found",
        "HERE/agent.toml:25: HERE/b is already written by another [[render]]",
        "HERE/agent.toml:28: unknown key 'paht': did you mean 'path'?",
    ] {
        assert!(problems.lines().any(|problem| problem.starts_with(line)), "{line} not in\n{problems}");
    }
}

#[test]
fn a_directory_below_run_may_be_missing() {
    load("[[render]]\npath = '/run/no-such-service/a'\nservices = ['*']\nformat = 'keyrouter'\n").unwrap();
}

#[test]
fn input_file_is_refused_as_output() {
    let render =
        |path: &str| format!("[[render]]\npath = '{path}'\nservices = ['a']\ntemplate = 'HERE/good.conf'\n");
    for (path, what) in [
        ("HERE/good.conf", "the 'template' of a [[render]]"),
        ("HERE/../HERE/./good.conf", "the 'template' of a [[render]]"),
        ("HERE/agent.toml", "this configuration"),
    ] {
        // The directory is an absolute path.
        let path = path.replace("../HERE", ".");
        let problems = load(&render(&path)).unwrap_err();
        assert!(problems.contains(&format!("is {what}, which the agent reads")), "{path}: {problems}");
    }
    let problems = load(&format!("{}{}", render("HERE/out"), render("HERE/./out"))).unwrap_err();
    assert!(problems.contains("is already written by another"), "{problems}");
}

#[test]
fn a_check_names_the_new_file() {
    let render = "[[render]]\npath = 'HERE/a'\nservices = ['a']\nformat = 'keyrouter'\ncheck = 'nginx -t'\n";
    assert!(load(render).unwrap_err().contains("HERE/agent.toml:5: 'check' must contain %s"));
    let specs = load(&render.replace("-t", "-t -c %s'\ncommand_timeout = '2s")).unwrap();
    let check = specs[0].check.clone().unwrap();
    assert_eq!((check.line.as_str(), check.timeout), ("nginx -t -c %s", Duration::from_secs(2)));
}

#[test]
fn a_template_is_tried_with_made_up_instances() {
    let problems =
        load("[[render]]\npath = 'HERE/a'\nservices = ['a']\ntemplate = 'HERE/unknown.conf'\n").unwrap_err();
    assert_eq!(problems, "HERE/unknown.conf:2: undefined variable: services.wbe");
}

/// `tag` and `attr` are settings of `register`. At the top of the file they would pass, and filter nothing.
#[test]
fn a_filter_that_does_not_exist_is_not_sent_to_the_top_of_the_file() {
    let section = "[[render]]\npath = 'HERE/a'\nservices = ['a']\nformat = 'keyrouter'\n";

    let problems = load(&format!("{section}tag = ['blue']\n")).unwrap_err();
    assert_eq!(problems.trim_end(), "HERE/agent.toml:5: unknown key 'tag': did you mean 'tags'?");

    let problems = load(&format!("{section}attr = ['zone=a']\n")).unwrap_err();
    assert_eq!(problems.trim_end(), "HERE/agent.toml:5: unknown key 'attr'");
}

#[test]
fn a_similar_key_of_the_table_comes_before_a_top_level_setting() {
    let section = "[[render]]\npath = 'HERE/a'\nservices = ['a']\nformat = 'keyrouter'\n";

    let problems = load(&format!("{section}timeout = '5s'\n")).unwrap_err();
    assert_eq!(
        problems.trim_end(),
        "HERE/agent.toml:5: unknown key 'timeout': did you mean 'command_timeout'? If you mean the top-level \
         'timeout', write it above the first line in [brackets]"
    );
}
