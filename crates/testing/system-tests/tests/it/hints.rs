//! The "did you mean" hints for unknown flags and environment variables.

use std::process::Command;

use testkit::binary;

/// A command, an unknown flag, and the expected suggestion, which is empty if there is no clear one.
const MEANT: [(&str, &str, &str); 30] = [
    ("spawn-proxy", "listen", "host"),
    ("spawn-proxy", "peers", "node"),
    ("spawn-proxy", "redis", "log"),
    ("spawn-proxy", "round-robbin", "round-robin"),
    ("spawn-proxy", "health-check-seconds", "check-sec"),
    ("spawn-proxy", "connect-timeout", ""),
    ("keyrouter", "listen", "address"),
    ("keyrouter", "port", "address"),
    ("keyrouter", "adress", "address"),
    ("keyrouter", "services-file", "services"),
    ("keyrouter", "cert-file", "tls-cert"),
    ("keyrouter", "timeout", ""),
    ("gone-runner run", "redis", "lock"),
    ("gone-runner run", "ttl", "expiry"),
    ("gone-runner run", "expire", "expiry"),
    ("gone-runner run", "key", "key-file"),
    ("gone-runner run", "max-pendign", "max-pending"),
    ("gone-runner run", "name", ""),
    ("reception-agent serve", "listen", "api"),
    ("reception-agent serve", "store", "backend"),
    ("reception-agent serve", "max-watchers", "max-watches"),
    ("reception-agent serve", "peer", ""),
    ("reception-agent register web", "host", "address"),
    ("cluster-node", "bind", "listen"),
    ("cluster-node", "node", "peer"),
    ("cluster-node", "secret", "secret-file"),
    ("cluster-node", "token-file", "api-token-file"),
    ("cluster-node", "api-address", "api"),
    ("cluster-node", "token", ""),
    ("cluster-node", "ping-timeout", ""),
];

#[test]
fn flags_and_variables_that_do_not_exist_are_answered_with_what_was_meant() {
    for (call, wrong, meant) in MEANT {
        let mut words = call.split(' ');
        let name = words.next().unwrap();
        let mut command = Command::new(binary(name, name));
        command.args(words);
        let variable = |flag: &str| format!("{name}-{flag}").to_uppercase().replace('-', "_");
        // The missing configuration file keeps the daemon from starting.
        command.args(["--config", "/nonexistent"]).env(variable(wrong), "x");
        let meant = Some(meant).filter(|meant| !meant.is_empty());
        assert_eq!(hint(&mut command), meant.map(variable), "{name}: the variable for {wrong}");
        command.arg(format!("--{wrong}"));
        assert_eq!(hint(&mut command), meant.map(|flag| format!("--{flag}")), "{call} --{wrong}");
    }
}

#[test]
fn a_flag_before_its_subcommand_is_put_behind_it() {
    let mut command = Command::new(binary("gone-runner", "gone-runner"));
    let output = command.args(["--expiry", "5s", "run"]).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("'--expiry' found; put it after 'run'"), "{said}");
}

fn hint(command: &mut Command) -> Option<String> {
    let output = command.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!([Some(2), Some(78)].contains(&output.status.code()), "{said}");
    let (_, hint) = said.split_once("did you mean ")?;
    Some(hint.split('?').next()?.to_owned())
}
