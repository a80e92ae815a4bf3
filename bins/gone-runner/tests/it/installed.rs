//! What needs neither systemd nor Docker. `crates/testing/system-tests/tests/installed` has the rest.

use testkit::TempDir;

use crate::harness::{SOON, Setup, call, done, fails, folder_lock, status};

#[tokio::test]
async fn a_container_in_a_shell_line_is_refused_or_else_reported() {
    let dir = TempDir::new();
    let line = "sleep 600; docker run job";
    let setup = Setup::in_folder(&dir).shell(line);
    let mut refused = setup.start("refused");
    refused.logs("or accept that with --ignore-fencing").await;
    assert_eq!(refused.ended(SOON).await.code(), Some(78));

    let mut runner = setup.flags(&["--ignore-fencing"]).start("runner");
    runner.logs("may run twice: use the setting `compose`").await;
    assert!(status(&mut runner).await["warnings"][0].as_str().unwrap().contains("may run twice"));

    let settings = format!("id = 'job'\nlock = '{}'\ncommand = ['sh', '-c', '{line}']", folder_lock(&dir));
    let settings = dir.write("job.toml", settings);
    fails(78, &["run", "-t", "--config", settings.to_str().unwrap()], "").await;
    let said = call(&["status", "--config", settings.to_str().unwrap()], "").await;
    assert!(said.status.success() && String::from_utf8_lossy(&said.stderr).contains("may run twice"));
}

#[tokio::test]
async fn once_refuses_a_container_in_a_shell_line_but_not_a_unit() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let once = |flags: &[&'static str], line: &'static str| {
        let common = ["once", "--id", "job", "--lock", &lock, "--fresh", "--at-least", "0s"];
        [&common, flags, &["--", "sh", "-c", line]].concat()
    };

    let said = fails(78, &once(&[], "true || docker run job"), "").await;
    assert!(said.contains("make `docker run` itself the command"), "{said}");

    done(&once(&["--ignore-fencing"], "true || docker run job"), "").await;
    done(&once(&[], "true || systemctl restart nginx"), "").await;
}

#[tokio::test]
async fn a_job_is_one_of_command_units_and_project() {
    for (flags, problem) in [
        ("--unit a -- true", "take its place"),
        ("--unit a --compose b.yml", "either `unit` or `compose`"),
        ("--unit a --stdin json", "cannot get messages"),
    ] {
        let line = format!("run -t --id job --lock file:locks {flags}");
        let said = call(&line.split(' ').collect::<Vec<_>>(), "").await;
        assert!(
            !said.status.success() && String::from_utf8_lossy(&said.stderr).contains(problem),
            "{flags}: {said:?}"
        );
    }
}
