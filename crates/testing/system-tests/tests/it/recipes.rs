//! The manual's commands for copying a node between machines replace the target's data, keep what it had, and report a failure.

use std::fs::{File, create_dir_all, read_to_string, set_permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use system_tests::{code, read};
use testkit::{PostgresServer, TempDir};

/// A machine is a directory beside this script.
const SSH: &str = r#"#!/bin/bash
cd "$(dirname "$0")/$1" && shift && exec sh -c "$(sed 's| /srv| srv|g' <<<"$*")"
"#;

/// Runs the guide's command that has this word, from the host `PREFIXfrom` to `PREFIXto`.
fn clone(word: &str, dir: &TempDir, prefix: &str) -> bool {
    let page = read("docs/guide/spawn-proxy-clone.md");
    let command = page.lines().flat_map(code).find(|code| code.contains(word)).unwrap();
    let command = &command.replace("/var/lib/spawn-proxy", &dir.display().to_string());
    set_permissions(dir.write("ssh", SSH), PermissionsExt::from_mode(0o755)).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).envs([("PGUSER", "shop"), ("PGPASSWORD", "shop")]);
    shell.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()));
    shell
        .env("SPAWN_CLONE_FROM", format!("{prefix}from:8080"))
        .env("SPAWN_CLONE_TO", format!("{prefix}to:8080"));
    shell.status().unwrap().success()
}

/// What a command has kept of the target's data, in this directory.
fn kept_in(dir: &Path) -> PathBuf {
    let mut paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| path.to_string_lossy().contains(".before-")).expect("the old data is kept")
}

#[test]
fn files_are_replaced_although_size_and_time_are_the_same() {
    let dir = TempDir::new();
    for (machine, content) in [("from", "new"), ("to", "old")] {
        create_dir_all(dir.join(machine).join("srv/data")).unwrap();
        let path = dir.write(format!("{machine}/srv/data/item"), content);
        File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    let deleted = dir.write("to/srv/data/deleted", "");
    assert!(clone("rsync", &dir, ""));
    assert_eq!(read_to_string(dir.join("to/srv/data/item")).unwrap(), "new");
    assert!(!deleted.exists());

    let kept = kept_in(&dir.join("to/srv"));
    assert_eq!(read_to_string(kept.join("item")).unwrap(), "old");
    assert!(kept.join("deleted").exists());
}

#[tokio::test]
async fn a_database_is_replaced_and_a_failed_dump_is_no_success() {
    let (dir, from, to) = (TempDir::new(), PostgresServer::start().await, PostgresServer::start().await);
    let query = |machine: &str, statement: &str| {
        let mut psql = Command::new("psql");
        psql.args(["-XqAt", "-U", "shop", "-c", statement, "-h"])
            .arg(dir.join(machine))
            .env("PGPASSWORD", "shop");
        String::from_utf8(psql.output().unwrap().stdout).unwrap()
    };
    for (machine, server) in [("from", &from), ("to", &to)] {
        server.sql("CREATE USER shop SUPERUSER PASSWORD 'shop'");
        server.sql("CREATE DATABASE shop");
        // A host that is a directory lets both servers have the usual port.
        create_dir_all(dir.join(machine)).unwrap();
        let socket = server.folder().join(format!(".s.PGSQL.{}", server.addr().port()));
        symlink(socket, dir.join(machine).join(".s.PGSQL.5432")).unwrap();
        query(machine, &format!("CREATE TABLE items AS SELECT '{machine}' AS name"));
    }
    let prefix = format!("{}/", dir.display());
    assert!(clone("pg_dump", &dir, &prefix));
    assert_eq!(query("to", "TABLE items"), "from\n");

    let kept = Command::new("pg_restore").args(["-f", "-"]).arg(kept_in(&dir.join(""))).output().unwrap();
    assert!(String::from_utf8(kept.stdout).unwrap().contains("\nto\n"));

    drop(from);
    assert!(!clone("pg_dump", &dir, &prefix));
    assert_eq!(query("to", "TABLE items"), "from\n");
}
