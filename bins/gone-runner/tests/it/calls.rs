//! The command line: usage errors and output.

use testkit::{Act, RecorderNode, Rule, TempDir};

use crate::harness::{Setup, call, done, fails, folder_lock, holds};

/// For calls that connect to nothing.
const STORE: &str = "redis://127.0.0.1:1";

#[tokio::test]
async fn wrong_calls_are_refused_in_a_sentence() {
    for (args, part) in [
        (&["run"][..], "--id: is required"),
        (&["run", "--id", "x"], "command: is required: put it after `--`"),
        (&["send", "--id", "x", "--lock", STORE], "no message given"),
        (&["send", "--id", "x", "--lock", STORE, "--each-line", "word"], "--each-line sends standard input"),
        (&["status"], "--id: is required"),
        (&["run", "--id", "x", "--lock", "redis://u:secret@h", "--", "y"], "contains a password"),
        (&["run", "--id", "x", "--lock", "frob://h", "--", "y"], "unknown lock scheme"),
        (&["run", "--id", "x", "--check-url", "ftp://h/", "--", "y"], "not an http:// or https:// URL"),
        (&["run", "--id", "x", "--listen", "127.0.0.1:1", "--", "y"], "write tcp://HOST:PORT"),
        (&["run", "--id", "x", "--stdin", "xml", "--", "y"], "not one of lines, frames, json"),
        (&[], "a subcommand is required: run, once, send, status, list, step-down, keygen"),
    ] {
        let said = fails(2, args, "").await;
        assert!(said.contains(part), "{args:?}: {said}");
        assert!(!said.contains("secret"), "{said}");
    }
}

#[tokio::test]
async fn unsafe_timing_is_a_configuration_error() {
    for (flags, part) in [
        (&["--grace", "30s"][..], "grace 30s must be shorter"),
        (&["--extend-every", "25s"], "extend-every 25s is too long"),
        (&["--expiry", "100ms"], "expiry 100ms is not between"),
        (&["--listen", "tcp://0.0.0.0:6381"], "--advertise tcp://HOST:PORT"),
        (&["--listen", "tcp://*:6381"], "--advertise tcp://HOST:PORT"),
        (&["--check-cmd", "true", "--check-url", "http://h/"], "not both"),
        (&["--compat", "go-one", "--lock", "file:/tmp/x"], "--lock must be a redis:// URL"),
    ] {
        for last in [&["--check-config", "--", "true"][..], &["--", "true"]] {
            let args = [&["run", "--id", "x", "--lock", STORE], flags, last].concat();
            let said = fails(78, &args, "").await;
            assert!(said.contains(part), "{args:?}: {said}");
        }
    }
}

#[tokio::test]
async fn check_config_prints_the_arithmetic() {
    let table = done(&["run", "--id", "x", "--lock", STORE, "--check-config", "--", "true"], "").await;
    for line in [
        "renewal                      10.000s",
        "deadline                     29.650s",
        "configuration: good",
    ] {
        assert!(table.contains(line), "{line:?} is missing in\n{table}");
    }
    let dir = TempDir::new();
    let file = dir.write("r.toml", "id = 'x'\nexpiry = '10s'\ngrace = '1s'\ncommand = ['true']\n");
    let table =
        done(&["run", "--config", file.to_str().unwrap(), "--lock", STORE, "--check-config"], "").await;
    assert!(table.contains("SIGTERM after                 8.850s"), "{table}");
    let printed = done(
        &["run", "--id", "x", "--lock", STORE, "--expiry", "12s", "--print-config", "--", "echo", "a b"],
        "",
    )
    .await;
    assert!(printed.contains("expiry = \"12s\""), "{printed}");
    assert!(printed.contains("\"echo\"") && printed.contains("\"a b\""), "{printed}");
    for flag in ["-t", "--check-config", "--test"] {
        let said = fails(78, &["run", "--id", "x", flag], "").await;
        assert!(said.contains("command: is required: put it after `--`"), "{said}");
    }
}

#[tokio::test]
async fn check_config_warns_of_a_command_that_this_host_cannot_run() {
    let dir = TempDir::new();
    let plain = dir.write("plain", "");
    for (command, is_good) in
        [("sh", true), ("/bin/sh", true), ("no-such-job", false), (plain.to_str().unwrap(), false)]
    {
        let file = dir.write("r.toml", format!("id = 'x'\ncommand = ['{command}', 'x']\nlock = '{STORE}'\n"));
        let output = call(&["--config", file.to_str().unwrap(), "-t"], "").await;
        let said = String::from_utf8_lossy(&output.stderr);
        let warned = said.contains(&format!("r.toml:2: there is no executable {command:?}"));
        assert!(output.status.success() && warned != is_good, "{command}: {output:?}");
    }
}

#[tokio::test]
async fn the_file_can_hold_the_command() {
    let dir = TempDir::new();
    let without = dir.write("without.toml", "id = 'x'\n");
    let said = fails(78, &["--config", without.to_str().unwrap(), "-t"], "").await;
    let expected = format!(r#"or set command = ["CMD", "ARG"] in {}"#, without.display());
    assert!(said.contains("command: is required") && said.contains(&expected), "{said}");
    let text = "id = 'x'\non-exit = 'exit'\ncommand = ['sh', '-c', 'exit 9']\n";
    let file = dir.write("r.toml", text);
    let lock = folder_lock(&dir.join("lock"));
    fails(9, &["run", "--config", file.to_str().unwrap(), "--lock", &lock], "").await;
}

#[tokio::test]
async fn status_shows_the_holder() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let mut runner = Setup::in_folder(&dir).shell("exec sleep 100").start("runner");
    holds(&mut runner).await;
    let args = ["status", "--id", "job", "--lock", &lock, "--json"];
    let held: serde_json::Value = serde_json::from_str(&done(&args, "").await).unwrap();
    let own = crate::harness::status(&mut runner).await;
    assert_eq!((&held["id"], &held["state"]), (&"job".into(), &"held".into()));
    assert_eq!((&held["holder"], &held["token"]), (&own["address"], &own["token"]));
    assert!(held["expires_in_ms"].as_u64().unwrap() <= 10_000);
    runner.stop().await;
    let free: serde_json::Value = serde_json::from_str(&done(&args, "").await).unwrap();
    assert_eq!((&free["state"], &free["holder"]), (&"free".into(), &serde_json::Value::Null));
    let text = done(&args[..5], "").await;
    assert!(text.starts_with("job: free"), "{text}");
}

#[tokio::test]
async fn an_unreachable_lock_is_reported() {
    for lock in ["redis://127.0.0.1:1", "etcd://127.0.0.1:1/gone", "consul://127.0.0.1:1/gone"] {
        let said = fails(1, &["status", "--id", "x", "--lock", lock, "--timeout", "1s"], "").await;
        assert!(
            said.contains(&format!("cannot read the lock at {lock}: Connection refused. Check")),
            "{said}"
        );
    }
}

#[tokio::test]
async fn plain_text_to_a_redis_with_tls_suggests_rediss() {
    let (dir, port) = (TempDir::new(), testkit::free_port().to_string());
    let pki = testkit::Pki::new(&dir);
    let redis = testkit::Program::new("redis-server")
        .args(["--bind", "127.0.0.1", "--port", "0", "--tls-port", &port, "--tls-auth-clients", "no"])
        .args(["--save", "", "--tls-cert-file"])
        .args([pki.certificate.as_os_str(), "--tls-key-file".as_ref(), pki.key.as_os_str()])
        .start();
    let is_ready = async || redis.stdout().iter().any(|line| line.contains("Ready to accept")).then_some(());
    testkit::eventually("Redis to listen", crate::harness::SOON, is_ready).await;
    let said = fails(1, &["status", "--id", "x", "--lock", &format!("redis://127.0.0.1:{port}")], "").await;
    assert!(said.contains("write rediss://"), "{said}");
}

#[tokio::test]
async fn a_server_of_another_kind_is_no_free_lease() {
    let node = RecorderNode::start("web");
    for act in [Act::Status(404), Act::Answer(200, Vec::new(), "{}".into())] {
        node.heal();
        node.rule(Rule::new(act));
        for kind in ["redis", "consul", "etcd"] {
            let lock = format!("{kind}://{}", node.addr());
            let said = fails(1, &["status", "--id", "x", "--lock", &lock], "").await;
            assert!(said.contains(&lock) && said.contains("check the address"), "{said}");
        }
    }
}

#[tokio::test]
async fn status_names_a_missing_lock_directory_and_readers_create_nothing() {
    let dir = TempDir::new();
    let missing = folder_lock(&dir.join("missing"));
    fails(1, &["send", "--id", "x", "--lock", &missing, "word"], "").await;
    let said = fails(1, &["status", "--id", "x", "--lock", &missing], "").await;
    assert!(said.contains("/missing cannot be read; correct --lock"), "{said}");
    let said = done(&["status", "--id", "x", "--lock", &folder_lock(&dir)], "").await;
    assert_eq!(said, "x: free, never held\n");
    assert_eq!(std::fs::read_dir(&*dir).unwrap().count(), 0);
}

#[tokio::test]
async fn key_files_are_made_and_guarded() {
    let dir = TempDir::new();
    let text = done(&["keygen"], "").await;
    let path = dir.write("gone.key", &text);
    let check = ["run", "--id", "x", "--lock", STORE, "--key-file", path.to_str().unwrap()];
    let end = ["--check-config", "--", "true"];
    let with_compat = [&check[..], &["--compat", "go-one"], &end].concat();
    let check = [&check[..], &end].concat();
    let set_mode = |mode| {
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(&path, permissions).unwrap();
    };
    set_mode(0o644);
    fails(78, &check, "").await;
    set_mode(0o600);
    done(&check, "").await;
    let said = fails(78, &with_compat, "").await;
    assert!(said.contains("cannot encrypt"), "{said}");
}

#[tokio::test]
async fn subcommands_read_only_the_secrets_that_they_use() {
    let dir = TempDir::new();
    let (lock, none) = (folder_lock(&dir), "/nonexistent/secret");
    let api = format!("[api]\ntoken-file = '{none}'\n[tls]\ncert = '{none}'\nkey = '{none}'\n");
    let file = dir.write("r.toml", format!("id = 'x'\nlock = '{lock}'\nkey-file = '{none}'\n{api}"));
    let config = ["--config", file.to_str().unwrap()];
    done(&[&["keygen"], &config[..]].concat(), "").await;
    done(&[&["status"], &config[..]].concat(), "").await;
    done(&[&["once", "--fresh", "--at-least", "0s"], &config[..], &["--", "true"]].concat(), "").await;
    let said = fails(78, &[&["send"], &config[..], &["hello"]].concat(), "").await;
    assert!(said.contains("r.toml:3: ") && said.lines().count() == 1, "{said}");
}

#[tokio::test]
async fn the_api_can_ask_for_a_token_and_healthcheck_finds_it() {
    let dir = TempDir::new();
    let token = dir.write("token", "0123456789abcdef");
    let port = testkit::free_port();
    let api = format!("127.0.0.1:{port}");
    let flags = ["--api", api.as_str(), "--api-token-file", token.to_str().unwrap()];
    let mut runner =
        Setup::in_folder(&dir.join("lock")).flags(&flags).shell("exec sleep 100").start("runner");
    let addr = runner.listening("api").await;
    assert_eq!(testkit::http::get(addr, "/status").await.status, 401);
    assert_eq!(testkit::http::get(addr, "/livez").await.status, 200);
    let request = testkit::http::ask("GET", "/status").header("Authorization", "Bearer 0123456789abcdef");
    assert_eq!(request.of(addr).await.status, 200);
    done(&["healthcheck", "--api", &api], "").await;
    runner.stop().await;
    let down = call(&["healthcheck", "--api", &api], "").await;
    assert_eq!(down.status.code(), Some(1));
}

#[tokio::test]
async fn the_unit_runs_the_runner_and_gives_it_time_to_end() {
    let dir = TempDir::new();
    let root = dir.to_str().unwrap();
    let file = dir.write("r.toml", "id = 'x'\nexpiry = '10m'\ngrace = '5m'\ncommand = ['true']\n");
    let config = file.to_str().unwrap();
    let unit =
        |dir: &TempDir| std::fs::read_to_string(dir.join("etc/systemd/system/gone-runner.service")).unwrap();
    let install = ["service", "install", "--root", root, "--config", config, "--user", "www"];
    done(&install, "").await;
    let text = unit(&dir);
    // The grace period from the file, ten seconds of drain, and the margin.
    let start = format!("ExecStart={} run --config {config}", env!("CARGO_BIN_EXE_gone-runner"));
    for line in [start.as_str(), "KillMode=mixed", "User=www", "TimeoutStopSec=340s"] {
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
    done(&[&install[..], &["--grace", "8m", "--drain-timeout", "1m"]].concat(), "").await;
    let text = unit(&dir);
    assert!(text.contains(" --grace=8m") && text.contains("\nTimeoutStopSec=570s\n"), "{text}");
    done(&["service", "install", "--root", root, "--id", "x"], "").await;
    assert!(unit(&dir).contains("\nTimeoutStopSec=90s\n"), "{}", unit(&dir));
}

#[tokio::test]
async fn the_api_speaks_tls_asks_for_certificates_and_rereads_its_own() {
    let dir = TempDir::new();
    let pki = testkit::Pki::new(&dir);
    let [certificate, key, authority] =
        [&pki.certificate, &pki.key, &pki.authority].map(|path| path.to_str().unwrap());
    let flags = ["--tls-cert", certificate, "--tls-key", key, "--tls-client-ca", authority];
    let setup = Setup::in_folder(&dir.join("lock")).flags(&flags).shell("exec sleep 100");
    let mut runner = setup.start("runner");
    let addr = runner.listening("api").await;
    let ask = |path| testkit::http::ask("GET", path);
    let (live, first) = pki.ask(addr, ask("/livez"), false).await.unwrap();
    assert_eq!(live.status, 200, "the admin routes stay open");
    assert_eq!(pki.ask(addr, ask("/status"), false).await.unwrap().0.status, 403);
    let (status, _) = pki.ask(addr, ask("/status"), true).await.unwrap();
    assert_eq!((status.status, &status.json()["id"]), (200, &"job".into()));
    assert!(ask("/livez").try_of(addr).await.is_err(), "plain text to a port with TLS");
    pki.renew();
    runner.hup();
    runner.logs("reloaded").await;
    let (_, second) = pki.ask(addr, ask("/livez"), false).await.unwrap();
    assert_ne!(first, second, "another certificate is shown");
}
