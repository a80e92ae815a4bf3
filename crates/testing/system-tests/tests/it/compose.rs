//! The compose setup's secrets, and settings that must be consistent with each other.

use std::os::unix::fs::symlink;
use std::process::Command;

use serde_yaml_ng::Value;
use system_tests::{read, root};
use testkit::{TempDir, binary};

#[test]
fn secrets_are_not_complete_without_gone_runner() {
    let folder = TempDir::new();
    // A failing `docker`, so that the script cannot fall back to a gone-runner image.
    symlink("/bin/false", folder.join("docker")).unwrap();
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    let make = || {
        let mut secrets = Command::new(root().join("scripts/secrets"));
        secrets.arg(folder.join("secrets")).env("ENV_FILE", folder.join("env"));
        secrets.env("CARGO_TARGET_DIR", &*folder).env("PATH", &path).output().unwrap()
    };
    let (refused, key) = (make(), folder.join("secrets/gone-key"));
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("there is no gone-runner"), "{said}");
    assert!(!key.exists());
    symlink(binary("gone-runner", "gone-runner").parent().unwrap(), folder.join("debug")).unwrap();
    // An empty key file counts as missing.
    std::fs::write(&key, "\n").unwrap();
    let made = make();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    assert!(!std::fs::read_to_string(key).unwrap().trim().is_empty());
}

#[test]
fn secrets_for_another_project_go_into_that_project() {
    let project = TempDir::new();
    let env_file = project.write(".env", "OWN=setting");
    symlink(binary("gone-runner", "gone-runner").parent().unwrap(), project.join("programs")).unwrap();

    let mut secrets = Command::new(root().join("scripts/secrets"));
    secrets.arg("./own-secrets").current_dir(&*project);
    secrets.env("MUSTER_BIN", "programs").env("CARGO_TARGET_DIR", &*project);
    let made = secrets.output().unwrap();

    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    assert!(project.join("own-secrets/gone-key").is_file() && !root().join("own-secrets").exists());
    let settings = std::fs::read_to_string(env_file).unwrap();
    assert!(settings.starts_with("OWN=setting\nMUSTER_USER="), "{settings}");
}

#[test]
fn the_log_of_several_proxies_fits_into_redis() {
    let proxies: Value = serde_yaml_ng::from_str(&read("deploy/docker-compose.proxies.yml")).unwrap();
    let mebibytes = |value: &Value| -> u32 {
        let text = value.as_str().unwrap();
        text.trim_end_matches("MiB").trim_end_matches("mb").parse().unwrap()
    };
    let needed = mebibytes(&proxies["x-log"]["SPAWN_PROXY_MAX_PENDING_BYTES"])
        + mebibytes(&proxies["x-log"]["SPAWN_PROXY_UPDATES_RETAIN_BYTES"]);
    let redis = proxies["x-redis"]["command"].as_sequence().unwrap();
    let at = redis.iter().position(|word| word.as_str() == Some("--maxmemory")).unwrap();
    // Redis needs more memory for a write than the write's size.
    assert!(3 * needed <= mebibytes(&redis[at + 1]), "{needed} MiB");
}
