//! Tests of `service install` with `--root`, and of the input that it rejects.
use super::*;
use crate::settings::{Setting, Unit};

const RENDER: &[Setting] = &[Setting::new("path", Kind::Path, "A file")];

static PROGRAM: Program = Program {
    settings: &[
        Setting::new("file", Kind::Path, "A file").flag("file"),
        Setting::new("on", Kind::Switch, "A switch").flag("on"),
        Setting::new("store", Kind::Url, "An address").flag("store"),
        Setting::new("command", Kind::Texts, "A command"),
        Setting::new("render", Kind::Tables(RENDER), "Files"),
    ],
    ..Program::new("demo", "Shows it", "1.0.0")
};

fn request(verb: Verb, root: &Path) -> Request {
    Request {
        verb,
        root: root.to_owned(),
        name: None,
        user: None,
        executable: Some("/usr/bin/demo".to_owned()),
    }
}

#[test]
fn installs_and_removes_under_a_root() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let unit = root.join("etc/systemd/system/demo.service");
    let status = |root| perform(&PROGRAM, &request(Verb::Status, root), &Flags::default()).unwrap();
    assert_eq!(status(root), "demo: not installed\n");
    let texts = [("file", vec!["/srv/a".to_owned()]), ("on", vec!["true".to_owned()])];
    let flags = Flags { config: Some("/etc/demo.toml".to_owned()), texts: texts.into() };
    perform(&PROGRAM, &request(Verb::Install, root), &flags).unwrap();
    let text = std::fs::read_to_string(&unit).unwrap();
    assert!(text.contains("=/usr/bin/demo --config /etc/demo.toml --file=/srv/a --on=true\n"), "{text}");
    assert_eq!(status(root), "demo: installed\n");
    perform(&PROGRAM, &request(Verb::Remove, root), &Flags::default()).unwrap();
    assert!(!unit.exists());
    let again = perform(&PROGRAM, &request(Verb::Remove, root), &Flags::default()).unwrap_err();
    assert!(again.to_string().contains("not installed"));
    assert_eq!(perform(&PROGRAM, &request(Verb::Start, root), &Flags::default()).unwrap_err().exit_code(), 2);
}

#[test]
fn install_refuses_files_hidden_by_the_sandbox() {
    let folder = tempfile::tempdir().unwrap();
    let service = Service { name: "demo".to_owned(), unit: folder.path().join("demo.service"), live: true };
    let with_executable = |executable: &str| Request {
        executable: Some(executable.to_owned()),
        ..request(Verb::Install, folder.path())
    };
    let config = Flags { config: Some("/root/demo.toml".to_owned()), ..Flags::default() };
    for (executable, flags, said) in [
        ("/home/me/demo/target/release/demo", &Flags::default(), "/home is hidden"),
        ("/usr/bin/demo", &config, "/root/demo.toml"),
    ] {
        let refused = service.install(&PROGRAM, &with_executable(executable), flags).unwrap_err().to_string();
        assert!(refused.contains(said) && refused.contains("/usr/local/bin"), "{refused}");
    }
    assert!(!service.unit.exists());
}

#[test]
fn files_that_a_drop_in_may_show_are_only_reported() {
    let folder = tempfile::tempdir().unwrap();
    let text = "file = '/home/me/file'\ncommand = ['/root/job', '/tmp/x']\n[[render]]\npath = '/tmp/list'\n";
    std::fs::create_dir(folder.path().join("etc")).unwrap();
    std::fs::write(folder.path().join("etc/demo.toml"), text).unwrap();
    let config = Flags { config: Some("/etc/demo.toml".to_owned()), ..Flags::default() };
    let said = perform(&PROGRAM, &request(Verb::Install, folder.path()), &config).unwrap();
    let hidden: Vec<&str> =
        said.lines().filter_map(|line| line.split_once(" is hidden")).map(|(path, _)| path).collect();
    assert_eq!(hidden, ["/home/me/file", "/root/job", "/tmp/list"], "{said}");
}

#[test]
fn state_stays_where_flags_or_file_say() {
    static WITH_STATE: Program = Program {
        settings: &[Setting::new("data-dir", Kind::Path, "State").flag("data-dir").default("data")],
        unit: Unit { state_flag: Some("data-dir"), ..Unit::DEFAULT },
        ..Program::new("demo", "Shows it", "1.0.0")
    };
    let folder = tempfile::tempdir().unwrap();
    let unit = |flags: &Flags| {
        perform(&WITH_STATE, &request(Verb::Install, folder.path()), flags).unwrap();
        std::fs::read_to_string(folder.path().join("etc/systemd/system/demo.service")).unwrap()
    };
    let file = |dir: &str| {
        let path = folder.path().join(dir.replace('/', "_"));
        std::fs::write(&path, format!("data-dir = {dir:?}\n")).unwrap();
        Flags { config: Some(path.display().to_string()), ..Flags::default() }
    };
    let own = "--data-dir %S/demo\n";
    for (flags, expected) in [
        (Flags::default(), None),
        (file("data"), None),
        (file("/srv/a b"), Some("ReadWritePaths=\"-/srv/a b\"\n")),
        (
            Flags { texts: [("data-dir", vec!["/srv/d".to_owned()])].into(), ..Flags::default() },
            Some("ReadWritePaths=\"-/srv/d\"\n"),
        ),
    ] {
        let text = unit(&flags);
        assert_eq!(text.contains(own), expected.is_none(), "{text}");
        assert!(expected.is_none_or(|line| text.contains(line)), "{text}");
    }
}

#[test]
fn unusable_values_are_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let good = || request(Verb::Install, folder.path());
    let no_user = Request { user: Some(String::new()), ..good() };
    let no_root = Request { root: PathBuf::new(), ..good() };
    let no_file = Flags { config: Some(String::new()), ..Flags::default() };
    let texts = [("on", vec!["maybe".to_owned()]), ("store", vec!["redis://:pw@h".to_owned()])];
    let bad = Flags { texts: texts.into(), ..Flags::default() };
    for (install, flags, said) in [
        (no_user, Flags::default(), "would run as root"),
        (no_root, Flags::default(), "--root is empty"),
        (good(), no_file, "is not a path"),
        (good(), bad, "--on: 'maybe' is neither true nor false; --store: contains a password"),
    ] {
        let refused = perform(&PROGRAM, &install, &flags).unwrap_err();
        assert!(refused.exit_code() == 2 && refused.to_string().contains(said), "{refused}");
        assert!(!refused.to_string().contains("pw"), "{refused}");
    }
    assert!(!folder.path().join("etc").exists());
}

#[test]
fn each_job_of_a_host_has_a_unit_of_its_own() {
    static JOBS: Program = Program {
        settings: &[
            Setting::new("id", Kind::Text, "The job").flag("id"),
            Setting::new("lock", Kind::Url, "Where jobs meet").flag("lock"),
        ],
        unit: Unit { job: Some("id"), ..Unit::DEFAULT },
        ..Program::new("demo", "Shows it", "1.0.0")
    };
    let folder = tempfile::tempdir().unwrap();
    let units = folder.path().join("etc/systemd/system");
    let install = |name: Option<&str>, config: &str, texts: &[(&'static str, &str)]| {
        let named = Request { name: name.map(str::to_owned), ..request(Verb::Install, folder.path()) };
        let texts = texts.iter().map(|(key, text)| (*key, vec![(*text).to_owned()])).collect();
        perform(&JOBS, &named, &Flags { config: Some(config.to_owned()), texts })
    };
    install(None, "/etc/demo/a b.toml", &[]).unwrap();
    install(None, "/etc/demo/a b.toml", &[]).unwrap();
    let refused = install(None, "/etc/demo/b.toml", &[]).unwrap_err().to_string();
    assert!(refused.contains("runs /etc/demo/a b.toml: ") && refused.contains("--name NAME"), "{refused}");
    install(Some("b"), "/etc/demo/b.toml", &[("id", "b 1")]).unwrap();
    install(Some("b"), "/etc/demo/c.toml", &[("id", "b 1")]).unwrap();
    assert!(
        install(Some("b"), "/etc/demo/c.toml", &[("id", "c")]).unwrap_err().to_string().contains("runs b 1")
    );
    let text = std::fs::read_to_string(units.join("demo-b.service")).unwrap();
    for line in ["Description=demo-b: Shows it", "StateDirectory=demo-b", "ConfigurationDirectory=demo"] {
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
    assert_eq!(std::fs::read_dir(&units).unwrap().count(), 2);
    for name in ["", "a/b", "a b"] {
        assert!(
            install(Some(name), "/etc/demo/b.toml", &[])
                .unwrap_err()
                .to_string()
                .contains("not a valid unit name")
        );
    }
    for lock in ["file:/tmp/locks", "file:locks"] {
        let hidden = install(Some("c"), "/etc/demo/c.toml", &[("lock", lock)]).unwrap_err().to_string();
        assert!(hidden.contains("no other would see its lock"), "{hidden}");
    }
    install(Some("c"), "/etc/demo/c.toml", &[("lock", "file:/srv/locks")]).unwrap();
    let text = std::fs::read_to_string(units.join("demo-c.service")).unwrap();
    assert!(text.contains("ReadWritePaths=\"-/srv/locks\"\n"), "{text}");
}
