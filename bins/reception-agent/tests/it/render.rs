//! `[[render]]` for operators: checks before the start, `render --dry-run`, and error messages.

use testkit::eventually;
use testkit::http::get;

use crate::harness::{Folder, SOON, agent, call, done, fails, send, serve, spawn_serve};

/// Writes a configuration file, replacing `HERE` with the test's directory.
fn config(store: &Folder, text: &str) -> String {
    let here = store.dir().join("").display().to_string();
    let text = text.replace("HERE", here.trim_end_matches('/'));
    store.dir().write("agent.toml", text).display().to_string()
}

#[tokio::test]
async fn a_check_without_a_subcommand_checks_what_serve_needs() {
    let store = Folder::new();
    let text = "[[render]]\npath = 'HERE/web'\nservices = ['web']\nformat = 'keyrouter'\ndebounce = 'soon'\n";
    let file = config(&store, text);
    let said = fails(78, &store.url(), &["--check-config", "--config", &file]).await;
    assert!(said.contains("agent.toml:5: debounce: 'soon' is not a duration"), "{said}");
}

#[tokio::test]
async fn a_misspelt_field_of_a_template_is_found_before_the_start() {
    let store = Folder::new();
    store.dir().write("t.j2", "{% for i in services.web %}\n{{ i.adress }}\n{% endfor %}\n");
    let file = config(&store, "[[render]]\npath = 'HERE/web'\nservices = ['web']\ntemplate = 'HERE/t.j2'\n");
    let said = fails(78, &store.url(), &["--check-config", "--config", &file]).await;
    assert!(said.contains("t.j2:2: an instance has no \"adress\": did you mean \"address\"?"), "{said}");
}

#[tokio::test]
async fn every_subcommand_takes_its_settings_from_the_file() {
    let store = Folder::new();
    let file = config(&store, "id = 'x'\ngrace = '1s'\naddress = 'h'\nport = 1\n");
    for subcommand in ["register", "elect"] {
        let said = done(&store.url(), &[subcommand, "web", "--print-config", "--config", &file]).await;
        assert!(said.contains("id = \"x\"") && said.contains("grace = \"1s\""), "{subcommand}: {said}");
    }
}

#[tokio::test]
async fn a_dry_run_shows_the_file_and_what_would_change() {
    let store = Folder::new();
    store.dir().write("t.j2", "{% for i in services.web %}\n{{ i.authority }}\n{% endfor %}\n");
    let file = config(&store, "[[render]]\npath = 'HERE/web'\nservices = ['web']\ntemplate = 'HERE/t.j2'\n");
    let web = agent(&store.url(), &["register", "web", "--id", "a", "--address", "10.0.0.7", "--port", "80"])
        .start();
    eventually("it to be registered", SOON, async || (!web.stdout().is_empty()).then_some(())).await;
    let path = store.dir().join("web");
    let at = path.display().to_string();
    assert_eq!(done(&store.url(), &["render", "--dry-run", "--config", &file, &at]).await, "10.0.0.7:80\n");
    assert!(!path.exists());
    std::fs::write(&path, "10.0.0.6:80\n").unwrap();
    let said = done(&store.url(), &["render", "--dry-run", "--diff", "--config", &file]).await;
    assert!(said.ends_with("-10.0.0.6:80\n+10.0.0.7:80\n"), "{said}");
    let said = fails(2, &store.url(), &["render", "--dry-run", "--config", &file, "/other"]).await;
    assert!(said.contains(&at), "{said}");
}

#[tokio::test]
async fn an_installed_agent_may_write_its_files_and_others_may_read_them() {
    let store = Folder::new();
    let root = store.dir().join("root");
    std::fs::create_dir_all(root.join("etc")).unwrap();
    // systemd makes the second directory for the agent.
    let text = ["/etc/keyrouter", "/run/reception-agent-files"].map(|folder| {
        format!("[[render]]\npath = '{folder}/a'\nservices = ['cache']\nformat = 'keyrouter'\n")
    });
    std::fs::write(root.join("etc/agent.toml"), text.concat()).unwrap();
    let root_path = root.display().to_string();
    let install = [
        "service",
        "install",
        "--root",
        &root_path,
        "--config",
        "/etc/agent.toml",
        "--executable",
        "/usr/bin/reception-agent",
    ];
    let said = done("etcd://127.0.0.1", &install).await;
    assert!(said.contains("/etc/keyrouter only as the owner"), "{said}");
    let unit = std::fs::read_to_string(root.join("etc/systemd/system/reception-agent.service")).unwrap();
    for line in ["ReadWritePaths=\"-/etc/keyrouter\"", "UMask=0022"] {
        assert!(unit.lines().any(|found| found == line), "{line} in {unit}");
    }
    assert_eq!(unit.matches("UMask=").count(), 1, "{unit}");
}

#[tokio::test]
async fn an_empty_list_has_a_reason() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    let body = r#"{"address":"10.0.0.7","port":80,"ttl":"60s"}"#;
    assert!(send(api, "PUT", "/v1/services/web/a", body).await.status < 300);
    let output = call(&store.url(), &["list", "wbe"]).await;
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.success() && output.stdout.is_empty() && said.contains("did you mean web?"),
        "{said}"
    );
}

#[tokio::test]
async fn a_file_that_fails_its_check_stays_and_readyz_says_why() {
    let store = Folder::new();
    store.dir().write("t.j2", "{{ services.web | length }}\n");
    let text = "[[render]]\npath = 'HERE/web'\nservices = ['web']\ntemplate = 'HERE/t.j2'\n\
                check = 'grep -q 1 %s'\n";
    let file = config(&store, text);
    let (_agent, api) = spawn_serve(&store.url(), &["--config", &file]).await;
    let path = store.dir().join("web");
    let holds = async || (std::fs::read_to_string(&path).ok()? == "1\n").then_some(());
    let put = async |id: &str| {
        let body = r#"{"address":"10.0.0.7","port":80,"ttl":"60s"}"#;
        assert!(send(api, "PUT", &format!("/v1/services/web/{id}"), body).await.status < 300);
    };
    put("a").await;
    eventually("the file", SOON, holds).await;
    put("b").await;
    eventually("the reason in /readyz", SOON, async || {
        let ready = get(api, "/readyz").await;
        assert_eq!(ready.status, 200);
        ready.text().contains("the check exited with code 1").then_some(())
    })
    .await;
    eventually("the file to count as behind", SOON, async || {
        let metrics = get(api, "/metrics").await.text();
        let behind = metrics.lines().find(|line| line.starts_with("reception_agent_render_behind{"))?;
        behind.ends_with(" 1").then_some(())
    })
    .await;
    holds().await.expect("the good file stays");
    assert!(send(api, "DELETE", "/v1/services/web/b", "").await.status < 300);
    eventually("it to be well", SOON, async || {
        get(api, "/readyz").await.text().contains("all files are up to date").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_file_without_its_service_is_not_called_done_and_an_entry_point_waits_for_it() {
    let store = Folder::new();
    store.dir().write("t.j2", "{{ services.web | length }}\n");
    let text =
        "[[render]]\npath = 'HERE/web'\nservices = ['web']\ntemplate = 'HERE/t.j2'\nmin_instances = 1\n";
    let (url, file, path) = (store.url(), config(&store, text), store.dir().join("web"));
    let (mut agent, api) = spawn_serve(&url, &["--config", &file]).await;
    assert!(get(api, "/readyz").await.text().contains("has not written it yet"));
    agent.stop().await;
    for how in [&["--dry-run"][..], &["--once", "--wait", "0s"]] {
        let said = fails(1, &url, &[&["render", "--config", &file], how].concat()).await;
        assert!(said.contains("there is no good list of web") && !path.exists(), "{said}");
    }
    let mut once = self::agent(&url, &["render", "--once", "--config", &file]).start();
    let _web = self::agent(&url, &["register", "web", "--address", "10.0.0.7", "--port", "80"]).start();
    assert!(once.ended(SOON).await.success());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "1\n");
    std::fs::remove_file(&path).unwrap();
    let file = config(&store, &format!("{text}check = 'grep 2 %s'\n"));
    let said = fails(1, &url, &["render", "--once", "--config", &file]).await;
    assert!(said.contains("was not written: the check") && !path.exists(), "{said}");
}

#[tokio::test]
async fn an_entry_point_never_succeeds_with_the_instances_of_an_earlier_run() {
    let store = Folder::new();
    store.dir().write("t.j2", "{{ services.web | length }}\n");
    let text = "[[render]]\npath = 'HERE/web'\nservices = ['web']\ntemplate = 'HERE/t.j2'\n";
    let (url, path) = (store.url(), store.dir().join("web"));
    let once = async |more: &str, wait| {
        let file = config(&store, &format!("{text}{more}\n"));
        let mut once = self::agent(&url, &["render", "--once", "--wait", wait, "--config", &file]).start();
        (once.ended(SOON).await.success(), std::fs::read_to_string(&path).unwrap(), once.log().concat())
    };
    let mut web = self::agent(&url, &["register", "web", "--address", "10.0.0.7", "--port", "80"]).start();
    assert!(once("min_instances = 1", "30s").await.0);
    web.stop().await;
    for setting in ["min_instances = 1", "empty_grace = '1h'"] {
        let (succeeded, file, said) = once(setting, "0s").await;
        assert!(
            !succeeded && file == "1\n" && said.contains("may name instances that are gone: web has"),
            "{said}"
        );
    }
    let (succeeded, file, _) = once("empty_grace = '1s'", "1s").await;
    assert!(succeeded && file == "0\n");
}

#[tokio::test]
async fn two_files_with_one_command_reload_once_after_both_are_written() {
    let store = Folder::new();
    store.dir().write("t.j2", "{{ services.web | length }}\n");
    let table = |name: &str| {
        format!(
            "[[render]]\npath = 'HERE/{name}'\nservices = ['web']\ntemplate = 'HERE/t.j2'\nmin_instances = 1\n\
             on_change = 'command'\ncommand = ['sh', '-c', 'echo $(cat HERE/map HERE/main) >>HERE/reloads']\n"
        )
    };
    let file = config(&store, &format!("{}{}check = 'sleep 0.5; test -s %s'\n", table("map"), table("main")));
    let (_agent, api) = spawn_serve(&store.url(), &["--config", &file]).await;
    let reloads = || std::fs::read_to_string(store.dir().join("reloads")).unwrap_or_default();
    for count in 1..=3 {
        let body = r#"{"address":"10.0.0.7","port":80,"ttl":"60s"}"#;
        assert!(send(api, "PUT", &format!("/v1/services/web/{count}"), body).await.status < 300);
        let both = format!("{count} {count}\n");
        eventually("the reload", SOON, async || reloads().ends_with(&both).then_some(())).await;
    }
    assert_eq!(reloads(), "1 1\n2 2\n3 3\n");
}
