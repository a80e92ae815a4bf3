//! Our crates build outside this tree: with `cargo install --git`, or as dependencies of another program.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

use std::path::{Path, PathBuf};
use std::process::Command;

use system_tests::{DAEMONS, build_image, code, read, root};
use testkit::{TempDir, binary, free_port};

const MANIFEST: &str = r#"[package]
name = "users-program"
edition = "2024"

[dependencies]
cluster = { git = "URL" }
gone = { git = "URL" }
reception = { git = "URL" }
tokio = { version = "1", features = ["macros", "rt", "time"] }
"#;
const PROGRAM: &str = r#"
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::args().nth(1).ok_or("a folder")?;
    let manager = cluster::Manager::new("n1", "a secret of more than sixteen bytes")?;
    println!("cluster {}", manager.listen("tcp://127.0.0.1:0").await?);

    let lock = gone::lock::dial(&format!("file:{folder}/locks"))?;
    let settings = gone::node::Settings::new(gone::message::Encryption::PlainText);
    let gone = gone::Gone::with("tcp://127.0.0.1:0", lock, settings).await?;
    let (told, mut turn) = tokio::sync::mpsc::channel(1);
    let _running = gone.run_one("job", move |runner: gone::Runner| {
        let told = told.clone();
        async move { drop(told.send(runner.token).await) }
    })?;
    println!("gone {:?}", turn.recv().await);

    let client = reception::dial(&format!("file:{folder}/members"), reception::Options::default())?;
    let registration = client.register(reception::Service::new("web", "127.0.0.1", 8080)?);
    registration.registered().await;
    println!("reception registered");
    Ok(())
}
"#;

#[test]
fn no_cargo_configuration_changes_the_build() {
    // Cargo reads it only inside this tree, so builds elsewhere would lack its settings.
    for name in [".cargo/config.toml", ".cargo/config"] {
        assert!(!root().join(name).exists(), "{name}: say it in a manifest or a build script");
    }
}

/// Commits the build inputs to a new repository, since this checkout may be shallow or another user's.
/// Returns its URL.
fn repository(folder: &TempDir) -> String {
    let sources = folder.join("sources");
    std::fs::create_dir(&sources).expect("a new folder");
    let run = |program: &str, args: &[&str]| {
        let status = Command::new(program).args(args).current_dir(&sources).status();
        assert!(status.is_ok_and(|status| status.success()), "{program} {args:?}");
    };
    for part in ["Cargo.toml", "Cargo.lock", "crates", "bins"] {
        run("cp", &["-r", &root().join(part).display().to_string(), "."]);
    }
    run("git", &["init", "--quiet"]);
    run("git", &["add", "--all"]);
    let somebody = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"];
    run("git", &[&somebody[..], &["commit", "--quiet", "--message", "sources"]].concat());
    format!("file://{}", sources.display())
}

/// The daemon to install: it needs libzmq and the TLS library's C code. Each daemon enables other features, so
/// each installation builds most dependencies again; `MUSTER_INSTALL` names more.
const INSTALL: &str = "cluster-node";

/// Installs daemons, checks that the others compile with only their own features, starts them all, and runs
/// `PROGRAM`.
const SCRIPT: &str = r#"set -euo pipefail
# What was built of others' crates is used again. Ours are not: cargo takes a checkout for the same as an earlier one.
rm -rf "$CARGO_TARGET_DIR"
mkdir "$CARGO_TARGET_DIR"
cp -r --link "$BUILT" "$CARGO_TARGET_DIR/debug"
rm -rf "$CARGO_TARGET_DIR"/debug/{.cargo-*lock,incremental}
for part in "$ROOT"/{bins,crates/*}/*; do
    rm -rf "$CARGO_TARGET_DIR/debug/build/${part##*/}"
done
cargo() { command cargo "$1" --quiet --config profile.dev.package.tokio.opt-level=0 "${@:2}"; }
cargo install --locked --debug --git "$URL" --root installed $INSTALL
export MUSTER_BIN=$PWD/installed/bin
cp "$BUILT/demo" "$MUSTER_BIN"
for name in $DAEMONS; do
    [ ! -e "$MUSTER_BIN/$name" ] || continue
    cargo check --locked --manifest-path sources/Cargo.toml --package "$name"
    cp "$BUILT/$name" "$MUSTER_BIN"
done
cp -r "$ROOT"/{scripts,README.md} .
scripts/run --detach >run.log
. target/demo/env
curl -fsS -X PUT -d hello "$proxy/kv/greeting"
curl -fsS "$keyrouter/batch/demo" -d "$keys"
scripts/run --stop
cargo run -- "$PWD"
"#;

/// A shell in a bare Debian container with only the documented packages and no network.
/// It has this Rust toolchain and the tests' third-party crates, as sources and prebuilt.
fn shell(folder: &TempDir) -> Command {
    let rustc = Command::new("rustc").args(["--print", "sysroot"]).output().unwrap().stdout;
    let sysroot = PathBuf::from(String::from_utf8(rustc).unwrap().trim());
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    let cargo_home = std::env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    for name in DAEMONS {
        binary(name, name);
    }
    let demo = binary("demo", "demo");
    let (built, target) = (demo.parent().unwrap(), demo.ancestors().nth(2).unwrap());
    let variables = [
        ("PATH", format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", sysroot.display())),
        ("CARGO_HOME", cargo_home.display().to_string()),
        ("CARGO_TARGET_DIR", target.join("outside").display().to_string()),
        ("BUILT", built.display().to_string()),
        ("CARGO_INCREMENTAL", "0".to_owned()),
        ("CARGO_PROFILE_DEV_DEBUG", "false".to_owned()),
        ("CARGO_NET_OFFLINE", "true".to_owned()),
        ("ROOT", root().display().to_string()),
        ("DAEMONS", DAEMONS.join(" ")),
        ("INSTALL", std::env::var("MUSTER_INSTALL").unwrap_or_else(|_| INSTALL.to_owned())),
        ("MUSTER_RUN_PORTS", (0..30).map(|_| format!("{} ", free_port())).collect()),
    ];
    let image = image();
    let mut docker = Command::new("docker");
    let user = format!("{}:{}", rustix::process::getuid(), rustix::process::getgid());
    // Low CPU priority, so that other tests go first.
    docker.args(["run", "--rm", "--init", "--network", "none", "--cpu-shares", "2", "--user", &user]);
    docker.arg("--workdir").arg(&**folder);
    for path in [&**folder, &cargo_home, target] {
        docker.arg("--volume").arg(format!("{0}:{0}", path.display()));
    }
    for path in [&sysroot, root()] as [&Path; 2] {
        docker.arg("--volume").arg(format!("{0}:{0}:ro", path.display()));
    }
    for (name, value) in variables {
        docker.arg("--env").arg(format!("{name}={value}"));
    }
    docker.args([image, "bash"]);
    docker
}

/// Builds an image from the documented `apt install` line.
fn image() -> &'static str {
    let page = read("docs/operations/system.md");
    let install = code(&page).find_map(|text| text.strip_prefix("apt install build-essential")).unwrap();
    let install = format!("apt-get install -y --no-install-recommends curl build-essential{install}");

    let image = "muster/build-test";
    build_image(image, &format!("ARG BASE\nFROM $BASE\nRUN apt-get update && {install}\n"));
    image
}

#[test]
fn daemons_and_libraries_build_from_the_sources_alone_and_work() {
    testkit::needs::docker();
    let folder = TempDir::new();
    let url = repository(&folder);
    // With our profiles, the build can reuse the tests' artifacts.
    let workspace = read("Cargo.toml");
    let (_, profiles) = workspace.split_once("\n[profile.dev]").unwrap();
    folder.write("Cargo.toml", MANIFEST.replace("URL", &url) + "\n[profile.dev]" + profiles);
    std::fs::create_dir(folder.join("src")).unwrap();
    folder.write("src/main.rs", PROGRAM);
    std::fs::copy(root().join("Cargo.lock"), folder.join("Cargo.lock")).unwrap();
    // Fetch all dependencies now, including our repository: the build runs offline.
    assert!(
        Command::new("cargo").args(["fetch", "--quiet"]).current_dir(&*folder).status().unwrap().success()
    );
    let script = format!("URL={url}\n{SCRIPT}");
    let output = shell(&folder).args(["-c", &script]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    for line in ["created", "\"hal\":", "cluster tcp://127.0.0.1:", "gone Some(", "reception registered"] {
        assert!(said.contains(line), "{line}: {said}");
    }
}
