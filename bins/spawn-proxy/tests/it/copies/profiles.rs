//! Profiles, and rules with patterns.

use std::process::Command;
use std::time::Duration;

use daemon::settings::{Environment, Flags as CommandLine, Loaded};
use http::Method;
use spawn_proxy::config::rules::Class;
use spawn_proxy::config::{Config, Mode};
use spawn_proxy::settings::{PROGRAM, profiles};
use testkit::http::ask;
use testkit::{TempDir, eventually};

use super::service::Fault;
use super::{in_front_of, three};
use crate::harness::SOON;

fn load(settings: &str) -> Result<Config, String> {
    load_with_warnings(settings).map(|(config, _)| config)
}

fn load_with_warnings(settings: &str) -> Result<(Config, Vec<String>), String> {
    let dir = TempDir::new();
    let flags = CommandLine {
        config: Some(dir.write("settings.toml", settings).display().to_string()),
        ..CommandLine::default()
    };
    Loaded::load(&PROGRAM, None, flags, Environment::new())
        .map(|(loaded, config)| (config, loaded.warnings().to_vec()))
        .map_err(|problems| problems.to_string())
}

fn class(settings: &str, request: &str) -> Option<Class> {
    let (method, target) = request.split_once(' ').unwrap();
    load(settings).unwrap().reloadable.rules.classify(&method.parse::<Method>().unwrap(), target)
}

#[test]
fn every_profile_can_be_printed_and_used_as_a_settings_file() {
    for (name, text) in profiles::FILES {
        let printed =
            Command::new(env!("CARGO_BIN_EXE_spawn-proxy")).args(["profile", name]).output().unwrap();
        assert_eq!(String::from_utf8(printed.stdout).unwrap(), *text);
        for settings in
            [(*text).to_owned(), format!("profile = '{name}'"), format!("profile = '{name}'\n{text}")]
        {
            assert_eq!(load(&settings).unwrap().reloadable.mode, Mode::Primary, "{name}");
        }
    }
    assert!(load("profile = 'couch'").unwrap_err().contains("couchdb"));
}

#[test]
fn no_spelling_takes_a_write_around_the_log() {
    for (profile, reads, writes) in [
        (
            "git",
            &["POST /a/b.git/git-upload-pack"][..],
            &["POST /a.git/git-receive-pack?x=/git-upload-pack"][..],
        ),
        (
            "meilisearch",
            &["POST /indexes/a/search", "POST /multi-search"],
            &["POST /indexes/search/documents"],
        ),
        (
            "couchdb",
            &["POST /db/_find", "POST /db/_design/d/_view/v"],
            &["POST /db/_bulk_docs", "PUT /db/_find"],
        ),
        (
            "influxdb",
            &["GET /query?db=d&q=SELECT+*+FROM+m", "GET /query?q=show+databases;select+v+from+m;"],
            &[
                "GET /query?q=SELECT+*+INTO+n+FROM+m",
                "GET /query?q=SHOW+USERS;DROP+USER+u",
                "GET /query?q=SHOW+USERS&q=DROP+USER+u",
                "POST /query?q=SHOW+USERS",
                "GET /query?q=select+v*1.0into+b+from+m",
                "GET /query?q=select+v/**/InTo%22b%22from+m",
                "GET /query?q=explain+analyze+select+*into%0Ab+from+m",
                "POST /api/v2/query",
            ],
        ),
        ("webdav", &["PROPFIND /", "REPORT /"], &["MKCOL /a", "MOVE /a", "LOCK /a"]),
    ] {
        for (requests, expected) in [(reads, Class::Read), (writes, Class::Write)] {
            for request in requests {
                assert_eq!(class(&format!("profile = '{profile}'"), request), Some(expected), "{request}");
            }
        }
    }
}

#[test]
fn every_step_of_an_upload_to_a_registry_may_be_repeated() {
    let config = load("profile = 'registry'").unwrap();
    let may_repeat = |method, target| config.reloadable.rules.is_idempotent(&method, target);

    assert!(may_repeat(Method::POST, "/v2/team/app/blobs/uploads/"));
    assert!(may_repeat(Method::PATCH, "/v2/team/app/blobs/uploads/17d88a63?_state=OCO1"));
    assert!(!may_repeat(Method::PATCH, "/v2/team/app/manifests/1"));
}

#[test]
fn the_settings_of_the_user_win() {
    let own = "profile = 'git'\nmax-body = '1MiB'\n[[updates.match]]\npath = '/special'";
    assert_eq!(load(own).unwrap().reloadable.max_body, 1 << 20);
    assert_eq!(
        (class(own, "POST /special/git-upload-pack"), class(own, "POST /a/git-upload-pack")),
        (Some(Class::Write), Some(Class::Read))
    );
    assert_eq!(class("updates.methods = ['REPORT']", "REPORT /"), Some(Class::Write));
    assert_eq!(class("reads.methods = ['LOCK']", "LOCK /"), Some(Class::Read));
}

#[test]
fn settings_that_cannot_work_are_refused() {
    for (settings, says) in [
        ("heal = true", "clone-command"),
        ("[[reads.match]]\nquery = 'select'", "NAME=PATTERN"),
        ("[[reads.match]]\npattern = '('", "unclosed"),
    ] {
        let error = load(settings).unwrap_err();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn settings_that_select_nothing_get_a_warning() {
    let warnings = |settings: &str| load_with_warnings(settings).unwrap().1.len();
    for list in ["reads.match", "updates.match", "updates.order", "translate.stored"] {
        for (key, expected, texts) in [
            ("path", 1, &["/a/*", "/a?b=c", "/a ", "/a#b", "/a/{id}", "/a/:id"][..]),
            ("path", 0, &["/", "/a/", "/a%20b", "/$batch", "/v1/a:search", "/.well-known"]),
            ("path", usize::from(list != "updates.order"), &["/a b", "/é", "/a//b"]),
            ("pattern", 1, &["", "a/.*", "^/a/$", "/a/*", r"/a\?b=c"]),
            ("pattern", 0, &["/", "^/a/?$", "(?i)/a", ".*/a", "/a|/"]),
        ] {
            for text in texts {
                assert_eq!(warnings(&format!("[[{list}]]\n{key} = '{text}'")), expected, "{list} {text}");
            }
        }
    }
    for settings in
        ["reads.verify-except = ['/a/*']", "reads.methods = ['get']", "[[reads.match]]\nmethod = '*'"]
    {
        assert_eq!(warnings(settings), 1, "{settings}");
    }
    assert!(profiles::FILES.iter().all(|(_, text)| warnings(text) == 0));
}

#[tokio::test]
async fn a_slow_write_holds_up_only_its_own_capture_and_its_destination() {
    let (copies, dir) = (three(false), TempDir::new());
    copies[0].fail(Fault::Lingers(Duration::from_secs(3)));
    let flags = in_front_of(&copies[..1]).settings(&dir, "[[updates.order]]\npattern = '/items/([^/]+)/.*'");
    let proxy = flags.start().await;
    let slow = tokio::spawn(ask("PUT", "/items/a/1").of(proxy.addr));
    eventually("the write to arrive", SOON, async || (copies[0].writes() == 1).then_some(())).await;
    assert_eq!(proxy.put("/items/b/1", "").await.status, 200);
    assert!(!slow.is_finished());
    ask("MOVE", "/items/b/1").header("Destination", "http://h/items/a/1").of(proxy.addr).await;
    assert_eq!(
        proxy.results("/updates/1").await[0]["nodes"][copies[0].addr.to_string()]["state"],
        "delivered"
    );
}
