//! The example daemon as a process: exit codes, signals, drain, notifications.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;

use crate::example::{Daemon, LIMIT, PROGRAM, call, eventually, outcome};

#[test]
fn exit_codes_and_one_sentence_per_error() {
    let (code, _, error) = outcome(&call(&["--greting", "x"]));
    let sentence = "daemon-example: unexpected argument '--greting' found; did you mean --greeting? (see daemon-example --help)\n";
    assert_eq!((code, error.as_str()), (2, sentence));
    let (code, _, error) = outcome(&call(&["--max-body", "x"]));
    assert_eq!(code, 2);
    assert!(error.starts_with("--max-body: 'x' is not a size"), "{error}");
    let (code, _, error) = outcome(&call(&["--config", "/nonexistent/x.toml"]));
    assert_eq!(
        (code, error.as_str()),
        (78, "/nonexistent/x.toml: cannot be read: No such file or directory\n")
    );
    let (code, _, error) = outcome(&call(&["--upstream", "redis://:pw@h"]));
    assert_eq!(code, 2);
    assert!(!error.contains("pw"), "{error}");
    let (code, _, error) = outcome(&call(&["--listen", "192.0.2.1:1"]));
    let expected = "daemon-example: cannot listen on 192.0.2.1:1: this host does not have the address\n";
    assert_eq!((code, error.as_str()), (1, expected));
    let (code, _, error) = outcome(&call(&["--tls-cert", "/nonexistent/c", "--tls-key", "/nonexistent/k"]));
    assert_eq!(
        (code, error.as_str()),
        (78, "daemon-example: /nonexistent/c: cannot be read: No such file or directory\n")
    );
}

#[test]
fn a_reader_of_stderr_that_hangs_does_not_keep_a_failed_daemon() {
    let (_reader, mut stderr) = UnixStream::pair().unwrap();
    stderr.set_nonblocking(true).unwrap();
    while stderr.write_all(&[0; 1024]).is_ok() {}
    stderr.set_nonblocking(false).unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["--listen", "192.0.2.1:1"]).stderr(std::os::fd::OwnedFd::from(stderr));
    let mut daemon = Daemon { child: command.spawn().unwrap(), log: Arc::default(), reader: None };
    let status = eventually("the end", || daemon.child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
}

#[test]
fn subcommands_have_flags_and_words_of_their_own() {
    let (code, out, error) = outcome(&call(&["greet", "--times", "2", "--greeting", "hi", "you"]));
    assert_eq!((code, out.as_str(), error.as_str()), (0, "hi, you\nhi, you\n", ""));
    let (code, out, _) = outcome(&call(&["--greeting", "hi", "greet", "you"]));
    assert_eq!((code, out.as_str()), (0, "hi, you\n"));
    assert_eq!(outcome(&call(&["greet"])).0, 2);
    let (code, _, error) = outcome(&call(&["greet", "nobody"]));
    assert_eq!((code, error.as_str()), (1, "daemon-example: nobody cannot be greeted\n"));
}

#[test]
fn a_flag_without_effect_is_refused() {
    for words in [["--round-robin", "greet", "you"], ["greet", "you", "--round-robin"]] {
        let (code, out, error) = outcome(&call(&words));

        assert_eq!((code, out.as_str(), error.lines().count()), (2, "", 1), "{error}");
        assert!(error.contains("'greet' cannot be combined with --round-robin: "), "{error}");
    }

    let (code, _, error) = outcome(&call(&["--check-config", "--print-config"]));
    assert!(code == 2 && error.contains("give one at a time"), "{error}");
}

#[test]
fn a_setting_that_is_refused_as_a_flag_may_be_in_the_file_and_the_environment() {
    let (code, out, error) = outcome(&call(&["greet", "you", "--listen", "127.0.0.1:1"]));
    let sentence = "daemon-example: 'greet' cannot be combined with --listen: it greets on standard output\n";
    assert_eq!((code, out.as_str(), error.as_str()), (2, "", sentence));

    let folder = testkit::TempDir::new();
    let file = folder.write("x.toml", "listen = '127.0.0.1:1'\nround-robin = true\n");
    let mut command = Command::new(PROGRAM);
    command.args(["greet", "you", "--config"]).arg(file).env("DAEMON_EXAMPLE_LISTEN", "127.0.0.1:1");

    let (code, _, error) = outcome(&command.output().unwrap());
    assert_eq!((code, error.as_str()), (0, ""));
}

#[test]
fn flags_count_on_both_sides_of_a_subcommand() {
    let root = testkit::TempDir::new();
    let line = "--method A --greeting early service --method B install --method C --greeting late --root";
    let output = Command::new(PROGRAM).args(line.split(' ')).arg(&*root).output().unwrap();
    assert_eq!(outcome(&output).0, 0);

    let unit = std::fs::read_to_string(root.join("etc/systemd/system/daemon-example.service")).unwrap();
    assert!(unit.contains("--greeting=late --method=A --method=B --method=C"), "{unit}");
    assert!(!unit.contains("--greeting=early"), "{unit}");
}

#[test]
fn healthcheck_refuses_what_it_cannot_follow() {
    for (flag, name) in [("--api=127.0.0.1:x", "--api"), ("-t", "--check-config")] {
        let (code, _, error) = outcome(&call(&["healthcheck", flag]));
        assert!(code == 2 && error.contains(name), "{error}");
    }
}

#[test]
fn help_names_defaults_variables_and_examples() {
    let (code, help, _) = outcome(&call(&["--help"]));
    assert_eq!(code, 0);
    for part in [
        "Listeners:",
        "[default: 10s]",
        "[env: DAEMON_EXAMPLE_CHECK_SEC]",
        "Examples:\n  daemon-example --listen :8080",
    ] {
        assert!(
            help.split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .contains(&part.split_whitespace().collect::<Vec<_>>().join(" ")),
            "{part} in {help}"
        );
    }
    let note = if cfg!(debug_assertions) { " (not optimised)" } else { "" };
    let version = format!("daemon-example {}{note}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(outcome(&call(&["--version"])).1, version);
    for shell in ["bash", "zsh", "fish"] {
        let words = outcome(&call(&["completions", shell])).1;
        assert!(words.contains("greeting") && words.contains("critical"), "{shell}");
    }
    let (code, page, _) = outcome(&call(&["man"]));
    assert!(code == 0 && page.contains(".TH daemon"), "{page}");
}

#[test]
fn reference_and_manual_page_name_the_command_that_has_a_flag() {
    let table = outcome(&call(&["reference"])).1;
    let (general, of_greet) = table.split_once("### Options of `greet`\n").unwrap();
    assert!(general.contains("`--greeting`") && !general.contains("`--times`"), "{table}");
    assert!(of_greet.contains("`--times`"), "{table}");

    let page = outcome(&call(&["man"])).1;
    assert!(page.contains("OPTIONS OF GREET"), "{page}");
}

#[test]
fn check_and_print_start_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.toml");
    let path_text = path.display().to_string();
    std::fs::write(&path, "greeting = \"hi\"\n").unwrap();
    for flag in ["--check-config", "-t", "--test"] {
        let (code, out, _) = outcome(&call(&["--config", &path_text, flag]));
        assert_eq!((code, out), (0, format!("{path_text}: good\n")));
    }
    let (code, out, _) = outcome(&call(&["--config", &path_text, "--print-config"]));
    assert!(code == 0 && out.contains(&format!("greeting = \"hi\"  # {path_text}:1\n")), "{out}");
    std::fs::write(&path, "greting = \"hi\"\napi = 1\n").unwrap();
    let (code, _, error) = outcome(&call(&["--config", &path_text, "-t", "--max-body", "x"]));
    assert_eq!((code, error.lines().count()), (78, 3), "{error}");
}

#[test]
fn a_configuration_from_a_pipe_is_checked() {
    let mut command = Command::new(PROGRAM);
    command.args(["-t", "--config", "/dev/stdin"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut check = command.spawn().unwrap();
    check.stdin.take().unwrap().write_all(b"greting = 1\n").unwrap();
    let (code, _, error) = outcome(&check.wait_with_output().unwrap());
    assert!(code == 78 && error.starts_with("/dev/stdin:1: unknown key 'greting'"), "{code}: {error}");
}

#[test]
fn a_variable_that_is_not_utf_8_is_refused() {
    use std::os::unix::ffi::OsStrExt as _;
    let greeting = std::ffi::OsStr::from_bytes(b"caf\xe9");
    let mut command = Command::new(PROGRAM);
    let (code, _, error) =
        outcome(&command.arg("-t").env("DAEMON_EXAMPLE_GREETING", greeting).output().unwrap());
    assert_eq!((code, error.as_str()), (78, "DAEMON_EXAMPLE_GREETING: must be UTF-8 text\n"));
}

#[test]
fn the_unit_is_written_under_a_root() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().display().to_string();
    for words in [&["service", "install"][..], &["install"]] {
        let (code, out, _) = outcome(&call(&[words, &["--root", &root]].concat()));
        assert_eq!(code, 0);
        assert!(out.ends_with("/etc/systemd/system/daemon-example.service written\n"), "{out}");
        for flag in ["-t", "--print-config"] {
            let (code, _, error) = outcome(&call(&["remove", "--root", &root, flag]));
            assert!(code == 2 && error.contains("'remove' cannot be combined with"), "{error}");
        }
        assert_eq!(outcome(&call(&["remove", "--root", &root])).0, 0);
    }
}

#[test]
fn healthcheck_finds_the_daemon_by_its_settings() {
    let daemon = Daemon::start(&[], &[]);
    daemon.ready();
    let api = daemon.addr("api").to_string();
    let (code, out, _) = outcome(&call(&["healthcheck", "--api", &api]));
    assert_eq!((code, out.as_str()), (0, "ready\n"));
    // A half-edited file must not affect the health check of the running daemon.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.toml");
    std::fs::write(&path, format!("api = \"{api}\"\ngreting = 1\n")).unwrap();
    let (code, out, _) = outcome(&call(&["healthcheck", "--config", path.to_str().unwrap()]));
    assert_eq!((code, out.as_str()), (0, "ready\n"));
    let (code, _, error) = outcome(&call(&["healthcheck", "--api", "127.0.0.1:1"]));
    assert!(code == 1 && error.contains("127.0.0.1:1 does not respond"), "{error}");
}

#[test]
fn sighup_applies_a_good_file_and_survives_a_bad_one() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.toml");
    std::fs::write(&path, "greeting = \"one\"\n").unwrap();
    let daemon = Daemon::start(&["--config", path.to_str().unwrap()], &[]);
    daemon.ready();
    assert!(daemon.get("app", "/").ends_with("one"));
    std::fs::write(&path, "greeting = \"two\"\nlog-level = \"debug\"\n").unwrap();
    daemon.signal(Signal::HUP);
    eventually("the new greeting", || daemon.get("app", "/").ends_with("two").then_some(()));
    std::fs::write(&path, "\ngreting = \"three\"\n").unwrap();
    daemon.signal(Signal::HUP);
    daemon.logged("x.toml:2: unknown key 'greting': did you mean 'greeting'?");
    assert!(daemon.get("app", "/").ends_with("two"));
    let ready = daemon.get("api", "/readyz");
    assert!(ready.starts_with("HTTP/1.0 200") && ready.contains("x.toml:2: unknown key"), "{ready}");
    let metrics = daemon.get("api", "/metrics");
    for line in ["config_last_reload_ok 0", "config_reloads_total 2", "config_reload_failures_total 1"] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    std::fs::write(&path, "greeting = \"four\"\n").unwrap();
    daemon.signal(Signal::HUP);
    eventually("the next good one", || daemon.get("app", "/").ends_with("four").then_some(()));
    eventually("the reload to be counted", || {
        daemon.get("api", "/metrics").contains("config_last_reload_ok 1").then_some(())
    });
    std::fs::write(&path, "greeting = \"four\"\nlisten = \":1\"\n").unwrap();
    daemon.signal(Signal::HUP);
    daemon.logged("'listen' was changed: it takes effect after a restart");
}

#[test]
fn sighup_refuses_an_emptied_file_and_warns_of_a_removed_protection() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.toml");
    std::fs::write(&path, "greeting = \"one\"\n").unwrap();
    let daemon = Daemon::start(&["--config", path.to_str().unwrap()], &[]);
    daemon.ready();
    std::fs::write(&path, "").unwrap();
    daemon.signal(Signal::HUP);
    daemon.logged("x.toml: the file has no settings any more");
    assert!(daemon.get("app", "/").ends_with("one"));
    assert!(daemon.get("api", "/readyz").contains("the file has no settings any more"));
    assert!(daemon.get("api", "/metrics").contains("config_last_reload_ok 0"));
    assert!(!daemon.log().contains("the reload removed"));
    std::fs::write(&path, "log-level = \"error\"\n").unwrap();
    daemon.signal(Signal::HUP);
    daemon.logged("the reload removed 'greeting': callers are greeted with hello");
    assert!(daemon.get("app", "/").ends_with("hello"));
}

#[test]
fn healthcheck_fails_at_another_daemon() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty);
            let body = r#"{"name":"keyrouter","ready":true,"conditions":[]}"#;
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap();
        }
    });
    let (code, _, error) = outcome(&call(&["healthcheck", "--api", &address]));
    assert!(code == 1 && error.contains("does not respond as the API of daemon-example"), "{error}");
}

/// A FIFO as the configuration file blocks startup at a point where nothing can be reloaded yet.
#[test]
fn sighups_during_the_start_are_one_reload() {
    let folder = tempfile::tempdir().unwrap();
    let (path, next) = (folder.path().join("x.toml"), folder.path().join("next"));
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    let daemon = Daemon::start(&["--config", path.to_str().unwrap()], &[]);
    // Blocks until the daemon opens the FIFO.
    let mut pipe = std::fs::File::options().write(true).open(&path).unwrap();
    for _ in 0..3 {
        daemon.signal(Signal::HUP);
    }
    std::fs::write(&next, "greeting = \"two\"\n").unwrap();
    std::fs::rename(&next, &path).unwrap();
    pipe.write_all(b"greeting = \"one\"\n").unwrap();
    drop(pipe);
    eventually("the reload", || daemon.get("app", "/").ends_with("two").then_some(()));
    daemon.logged("\"reloaded\"");
    let metrics = daemon.get("api", "/metrics");
    assert!(metrics.contains("config_reloads_total 1"), "{metrics}");
}

/// Simulates a closed terminal. The subcommand writes more than the pipe holds, so it is still running.
#[test]
fn sighup_ends_a_subcommand_that_is_no_daemon() {
    let mut command = Command::new(PROGRAM);
    command.args(["greet", "--times", "1000000", "Ann"]).stdout(Stdio::piped());
    let mut daemon = Daemon::spawn(&mut command);
    daemon.child.stdout.as_mut().unwrap().read_exact(&mut [0; 10]).unwrap();
    daemon.signal(Signal::HUP);
    let status = eventually("the end", || daemon.child.try_wait().unwrap());
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(1));
}

#[test]
fn a_request_in_flight_is_finished_before_the_end() {
    let mut daemon = Daemon::start(&["--drain-delay", "2500ms"], &[]);
    daemon.ready();
    let mut stream = TcpStream::connect(daemon.addr("app")).unwrap();
    // The first response shows that the connection is being served.
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    write!(stream, "GET / HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    read_answer(&mut reader);
    write!(stream, "GET /slow/8000 HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    daemon.signal(Signal::TERM);
    daemon.logged("draining");
    // Readiness fails first, while the listeners are still open.
    let ready = daemon.get("api", "/readyz");
    assert!(ready.starts_with("HTTP/1.0 503") && ready.contains("not-draining"), "{ready}");
    daemon.signal(Signal::HUP);
    daemon.logged("SIGHUP ignored");
    let answer = read_answer(&mut reader);
    assert!(answer.contains("connection: close"), "{answer}");
    assert_eq!(daemon.ended(), 0);
}

fn read_answer(reader: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
    }
    reader.read_exact(&mut [0; 5]).unwrap();
    head.to_lowercase()
}

#[test]
fn what_outlasts_the_drain_is_dropped() {
    let mut daemon = Daemon::start(&["--drain-timeout", "50ms"], &[]);
    daemon.ready();
    let mut stream = TcpStream::connect(daemon.addr("app")).unwrap();
    write!(stream, "GET /slow/60000 HTTP/1.1\r\nHost: x\r\n\r\nGET").unwrap();
    // A response on a later connection in the same backlog proves that the first is being served.
    daemon.get("app", "/");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.ended(), 0);
    daemon.logged("drain timed out");
}

#[test]
fn a_second_signal_ends_at_once() {
    let mut daemon = Daemon::start(&["--drain-timeout", "1h"], &[]);
    daemon.ready();
    let mut stream = TcpStream::connect(daemon.addr("app")).unwrap();
    write!(stream, "GET /slow/60000 HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    daemon.get("app", "/");
    daemon.signal(Signal::TERM);
    daemon.logged("draining");
    // Signals in quick succession count as one, as when both the process and its group get it.
    daemon.signal(Signal::TERM);
    std::thread::sleep(Duration::from_millis(300));
    daemon.signal(Signal::INT);
    assert_eq!(daemon.ended(), 1);
    daemon.logged("second signal: exiting immediately");
}

fn received(socket: &UnixDatagram) -> String {
    let mut buffer = [0; 256];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[test]
fn systemd_is_notified_of_start_reload_and_end() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let next = || received(&socket);
    // Notifications are dropped when the socket is full, and it may hold only ten.
    let watchdog = Path::new("2000000");
    let mut daemon = Daemon::start(&[], &[("NOTIFY_SOCKET", &path), ("WATCHDOG_USEC", watchdog)]);
    assert_eq!(next(), "READY=1");
    assert_eq!(next(), "WATCHDOG=1");
    daemon.signal(Signal::HUP);
    let other = || std::iter::repeat_with(next).find(|state| state != "WATCHDOG=1").unwrap();
    let reloading = other();
    assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
    assert_eq!(other(), "READY=1");
    daemon.signal(Signal::TERM);
    assert!(other().starts_with("STOPPING=1\nEXTEND_TIMEOUT_USEC="));
    assert_eq!(daemon.ended(), 0);
}

#[test]
fn the_end_comes_before_reloads_that_wait_and_the_watchdog_is_fed_meanwhile() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let next = || received(&socket);
    let environment = [("NOTIFY_SOCKET", path.as_path()), ("WATCHDOG_USEC", Path::new("600000"))];
    let mut daemon = Daemon::start(&["--reload-pause", "3s"], &environment);
    let reloading = || while !next().starts_with("RELOADING=1") {};
    let signal_often = || {
        for _ in 0..50 {
            daemon.signal(Signal::HUP);
            std::thread::sleep(Duration::from_millis(2));
        }
    };
    daemon.ready();
    daemon.signal(Signal::HUP);
    reloading();
    signal_often();
    let fed = std::iter::repeat_with(next).take_while(|state| state != "READY=1").count();
    assert!(fed >= 3, "{fed}");
    reloading();
    signal_often();
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.ended(), 0);
    assert_eq!(daemon.log().matches("\"reloaded\"").count(), 2, "100 signals were two reloads");
}

#[test]
fn healthcheck_goes_through_tls_whatever_the_files_say_by_now() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let ours = rcgen::generate_simple_self_signed(["example.org".to_owned()]).unwrap();
    let (cert, key) = (write("cert", ours.cert.pem()), write("key", ours.signing_key.serialize_pem()));
    let daemon = Daemon::start(&["--tls-cert", &cert, "--tls-key", &key], &[]);
    let api = daemon.addr("api").to_string();
    eventually("ready", || {
        (outcome(&call(&["healthcheck", "--api", &api, "--tls-cert", &cert])).0 == 0).then_some(())
    });
    // A certificate that was replaced but not reloaded must not affect the health check.
    write("cert", "no certificate".to_owned());
    let (code, out, error) = outcome(&call(&["healthcheck", "--api", &api, "--tls-cert", &cert]));
    assert_eq!((code, out.as_str()), (0, "ready\n"), "{error}");
    assert_eq!(outcome(&call(&["healthcheck", "--api", &api])).0, 1, "without TLS there is no answer");
}

#[test]
fn running_out_of_files_is_survived() {
    // 24 descriptors: enough to start, not enough for twenty clients.
    let script = format!("ulimit -n 24; exec {PROGRAM} --log-format json");
    let mut command = Command::new("sh");
    let mut daemon = Daemon::spawn(command.args(["-c", &script]));
    daemon.ready();
    let clients: Vec<_> = (0..20).map(|_| TcpStream::connect(daemon.addr("app")).unwrap()).collect();
    daemon.logged("cannot accept connections");
    drop(clients);
    eventually("an answer", || daemon.get("app", "/").ends_with("hello").then_some(()));
    let errors = daemon.log().matches("cannot accept connections").count();
    assert!(errors < 20, "{errors} times");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.ended(), 0);
}
