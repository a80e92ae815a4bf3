use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};
use std::{assert_matches, fs};

use common::ring::Algorithm;
use testkit::TempDir;

use super::*;
use crate::services::watch::Watcher;

const OPTIONS: LoadOptions = LoadOptions { algorithm: Algorithm::Ring, hold_empty: false, max_size: 1 << 20 };
const HOLDING: LoadOptions = LoadOptions { hold_empty: true, ..OPTIONS };
const ONE: &str = "[[Services]]\nName = 'one'\nNodes = ['a:1', 'b:1']\n";
const TWO: &str = "[[Services]]\nName = 'two'\nNodes = ['c:1']\n";
const EMPTY: &str = "[[Services]]\nName = 'one'\nNodes = []\n";

fn now() -> Timestamp {
    Timestamp::from_second(1_700_000_000).unwrap()
}

/// The loaded service names, or `-` if there is no catalog.
fn names(reloader: &ServicesReloader) -> String {
    reloader.published().load().as_ref().map_or_else(
        || "-".to_owned(),
        |catalog| catalog.services().iter().map(|service| &*service.name).collect::<Vec<_>>().join(" "),
    )
}

fn failure(outcome: &ReloadOutcome) -> String {
    match outcome {
        ReloadOutcome::Failed(problems) => problems.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_last_good_catalog_stays_whatever_the_file_becomes() {
    let dir = TempDir::new();
    let path = dir.join("services.toml");
    let mut reloader = ServicesReloader::new(&path);
    assert!(
        failure(&reloader.reload(&OPTIONS, now())).contains("services.toml: cannot be read: No such file")
    );
    assert_eq!((names(&reloader), reloader.status().load), ("-".to_owned(), 0));
    assert!(reloader.status().to_string().starts_with("no valid file yet: "), "{}", reloader.status());

    fs::write(&path, ONE).unwrap();
    let ReloadOutcome::Applied(applied) = reloader.reload(&OPTIONS, now()) else { panic!("a good file") };
    assert_eq!(applied.to_string(), "1 service, 2 nodes (load 1): added \"one\"");
    let good = reloader.published().load_full().unwrap();

    let bad: &[(&dyn Fn(), &str)] = &[
        (
            &|| fs::write(&path, "[[Services]]\nName = 'one'\nNodes = ['a:1', 'b").unwrap(),
            "services.toml:3: ",
        ),
        (&|| fs::write(&path, b"[[Services]]\nName = '\xff'").unwrap(), "services.toml:2: byte 0xff"),
        (&|| fs::remove_file(&path).unwrap(), "cannot be read: No such file"),
        (&|| fs::create_dir(&path).unwrap(), "is a directory, not a file"),
        (&|| fs::remove_dir(&path).unwrap(), "cannot be read"),
        (&|| fs::File::create(&path).unwrap().set_len(1 << 30).unwrap(), "has 1073741824 bytes"),
        (&|| fs::remove_file(&path).unwrap(), "cannot be read"),
        (
            &|| rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap(),
            "is a pipe, not a file",
        ),
    ];
    for (make, expected) in bad {
        make();
        let told = failure(&reloader.reload(&OPTIONS, now()));
        assert!(told.contains(expected), "{told}");
        let status = reloader.status();
        assert!(status.problem.as_ref().is_some_and(|problem| problem.contains(expected)), "{status}");
        assert_eq!((status.load, status.services, status.nodes), (1, 1, 2));
        assert!(Arc::ptr_eq(&reloader.published().load_full().unwrap(), &good));
    }
    fs::remove_file(&path).unwrap();
    fs::write(&path, TWO).unwrap();
    let ReloadOutcome::Applied(applied) = reloader.reload(&OPTIONS, now()) else { panic!("a good file") };
    assert_eq!(applied.to_string(), "1 service, 1 node (load 2): added \"two\"; removed \"one\"");
    assert_eq!(reloader.status().problem, None);
}

#[test]
fn equal_content_is_not_a_new_load() {
    let dir = TempDir::new();
    let path = dir.write("f", ONE);
    let mut reloader = ServicesReloader::new(&path);
    reloader.reload(&OPTIONS, now());
    let content = reloader.status().content.clone();
    fs::write(&path, format!("# a comment\n{}", ONE.replace("'b:1'", "'b:1', 'a:1'"))).unwrap();
    let ReloadOutcome::Unchanged { warnings } = reloader.reload(&OPTIONS, now()) else { panic!("unchanged") };
    assert_eq!(warnings.len(), 1);
    assert_eq!(reloader.status().load, 1);
    assert_ne!(reloader.status().content, content);
    // A new default algorithm is a change even if the file is the same.
    let options = LoadOptions { algorithm: Algorithm::Rendezvous, ..OPTIONS };
    assert!(matches!(reloader.reload(&options, now()), ReloadOutcome::Applied(_)));
    assert_eq!(reloader.status().load, 2);
}

#[test]
fn a_link_is_followed_as_kubernetes_swaps_it() {
    let dir = TempDir::new();
    for (version, content) in [("v1", ONE), ("v2", TWO)] {
        fs::create_dir(dir.join(version)).unwrap();
        dir.write(format!("{version}/services.toml"), content);
    }
    symlink("v1", dir.join("..data")).unwrap();
    symlink("..data/services.toml", dir.join("services.toml")).unwrap();
    let mut reloader = ServicesReloader::new(dir.join("services.toml"));
    reloader.reload(&OPTIONS, now());
    assert_eq!(names(&reloader), "one");
    symlink("v2", dir.join("..tmp")).unwrap();
    fs::rename(dir.join("..tmp"), dir.join("..data")).unwrap();
    reloader.reload(&OPTIONS, now());
    assert_eq!(names(&reloader), "two");
}

#[test]
fn nodes_are_held_until_others_come_or_confirm_empty() {
    let dir = TempDir::new();
    let path = dir.join("f");
    let mut reloader = ServicesReloader::new(&path);
    let step = |reloader: &mut ServicesReloader, content: &str, options: &LoadOptions| {
        fs::write(&path, content).unwrap();
        reloader.reload(options, now());
        let nodes = reloader.published().load().as_ref().map_or(0, |catalog| catalog.node_count());
        (nodes, reloader.status().held.join(" "))
    };
    let held = |nodes: usize, names: &str| (nodes, names.to_owned());
    assert_eq!(step(&mut reloader, EMPTY, &HOLDING), held(0, ""), "at the start nothing is held");
    assert_eq!(step(&mut reloader, ONE, &HOLDING), held(2, ""));
    for content in [EMPTY, "", "# another version", EMPTY, "Name = "] {
        assert_eq!(step(&mut reloader, content, &HOLDING), held(2, "one"), "{content}");
    }
    assert!(reloader.status().problem.is_some(), "of the last one");
    assert_eq!(step(&mut reloader, TWO, &HOLDING), held(3, "one"), "the others follow the file");
    assert_eq!(step(&mut reloader, ONE, &HOLDING), held(3, "two"));
    assert!(reloader.confirm("one", &HOLDING, now()).is_none(), "it has nodes");
    assert!(matches!(reloader.confirm("two", &HOLDING, now()), Some(ReloadOutcome::Applied(_))));
    assert_eq!(names(&reloader), "one");
    assert_eq!(step(&mut reloader, EMPTY, &HOLDING), held(2, "one"));
    assert!(matches!(reloader.confirm("one", &HOLDING, now()), Some(ReloadOutcome::Applied(_))));
    assert_eq!(step(&mut reloader, EMPTY, &HOLDING), held(0, ""));
    step(&mut reloader, TWO, &HOLDING);
    assert_eq!(step(&mut reloader, EMPTY, &OPTIONS), held(0, ""), "nothing is held unless asked for");
}

/// The change that the watcher would report for the file now.
fn change(reloader: &ServicesReloader) -> Change {
    Change { read: reloader.source().read(1 << 20), after: reloader.last_read().get().number }
}

#[test]
fn stale_change_does_not_replace_a_newer_reload() {
    let dir = TempDir::new();
    let path = dir.write("f", ONE);
    let mut reloader = ServicesReloader::new(&path);
    reloader.reload(&OPTIONS, now());
    fs::write(&path, ONE.replace("a:1", "old:1")).unwrap();
    let stale = change(&reloader);
    fs::write(&path, TWO).unwrap();
    reloader.reload(&OPTIONS, now());
    let before = (reloader.status().clone(), reloader.last_read().get());
    assert!(reloader.take(stale, &OPTIONS, now()).is_none());
    assert_eq!((reloader.status().clone(), reloader.last_read().get()), before);
    assert_eq!(names(&reloader), "two");
    // And the watcher finds nothing more to report.
    let (mut watcher, known) = (Watcher::default(), reloader.last_read().get());
    assert!((0..5).all(|_| watcher.check_file(reloader.source(), 1 << 20, known, Instant::now()).is_none()));
    fs::write(&path, ONE).unwrap();
    let fresh = change(&reloader);
    assert!(matches!(reloader.take(fresh, &OPTIONS, now()), Some(ReloadOutcome::Applied(_))));
}

#[test]
fn file_that_stops_early_is_refused_unless_it_says_that_there_is_nothing() {
    let dir = TempDir::new();
    let path = dir.write("f", format!("{ONE}{TWO}"));
    let mut reloader = ServicesReloader::new(&path);
    reloader.reload(&OPTIONS, now());

    for (cut, expected) in [
        ("", "lists no services"),
        ("\u{feff}\r\n", "lists no services"),
        ("# Generated\nAlgorithm = 'ring'\n", "lists no services"),
        ("[[Services]]\nName = 'one'", "ends before the nodes of \"one\""),
    ] {
        fs::write(&path, cut).unwrap();
        assert!(failure(&reloader.reload(&OPTIONS, now())).contains(expected), "{cut}");
        assert_eq!(names(&reloader), "one two");
    }

    let with_new_service = format!("{ONE}[[Services]]\nName = 'new'\n");
    for (whole, expected) in [(&*with_new_service, "one new"), (EMPTY, "one"), ("Services = []", "")] {
        fs::write(&path, whole).unwrap();
        assert_matches!(reloader.reload(&OPTIONS, now()), ReloadOutcome::Applied(_), "{whole}");
        assert_eq!(names(&reloader), expected);
    }
}

#[test]
fn lookups_go_on_with_whole_catalogs_while_files_are_swapped() {
    let dir = TempDir::new();
    let path = dir.write("f", ONE);
    let mut reloader = ServicesReloader::new(&path);
    reloader.reload(&OPTIONS, now());
    let published = reloader.published();
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(std::sync::atomic::Ordering::Relaxed) {
                let catalog = published.load_full().expect("there is always one");
                let nodes = if catalog.service("one").is_some() { 2 } else { 1 };
                assert_eq!((catalog.services().len(), catalog.node_count()), (1, nodes));
            }
        });
        let until = Instant::now() + Duration::from_millis(300);
        let mut round = 0;
        while Instant::now() < until {
            round += 1;
            let next = dir.write("next", if round % 2 == 0 { ONE } else { TWO });
            fs::rename(next, &path).unwrap();
            assert!(matches!(reloader.reload(&OPTIONS, now()), ReloadOutcome::Applied(_)));
        }
        done.store(true, std::sync::atomic::Ordering::Relaxed);
    });
}
