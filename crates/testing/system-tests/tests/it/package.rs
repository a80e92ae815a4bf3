//! The contents of the Debian package.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use system_tests::{DAEMONS, files, read, root};
use testkit::{TempDir, binary};

use crate::links::dead_links;

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Copies the inputs of `scripts/package` to `$0`, without any local secrets in `deploy`.
const SOURCES: &str = "tar -c --exclude=deploy/secrets --exclude=deploy/.env \
                       bins crates deploy docs scripts *.md Cargo.* LICENSE | tar -x -C \"$0\"";

/// Builds the package in a copy of the tree that has secrets in `deploy`, with a relative target directory.
fn package_beside_secrets(tree: &TempDir) -> PathBuf {
    let copied = Command::new("bash").args(["-c", SOURCES]).arg(&**tree).current_dir(root()).status();
    assert!(copied.unwrap().success());
    std::fs::create_dir(tree.join("deploy/secrets")).unwrap();
    tree.write("deploy/secrets/redis-password", "a secret\n");
    tree.write("deploy/.env", "MUSTER_USER=1:1\n");
    let programs = DAEMONS.map(|name| binary(name, name));
    let mut command = Command::new(tree.join("scripts/package"));
    command.env("MUSTER_BIN", programs[0].parent().unwrap()).env("CARGO_TARGET_DIR", "made");
    command.env("DPKG_DEB_COMPRESSOR_TYPE", "gzip").env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// Links between the package's pages work without the source tree.
fn assert_links_lead_somewhere(documents: &Path) {
    let mut pages = files("docs", ".md");
    pages.extend(["README.md", "CONTRIBUTING.md"].map(PathBuf::from));
    let pages: BTreeMap<PathBuf, String> =
        pages.into_iter().map(|page| (page.clone(), text(&documents.join(page)))).collect();
    let dead = dead_links(documents, &pages);
    assert!(dead.is_empty(), "in the package:\n{}", dead.join("\n"));
}

#[test]
fn without_programs_there_is_no_package_and_earlier_ones_stay() {
    let target = TempDir::new();
    std::fs::create_dir(target.join("package")).unwrap();
    let earlier = target.write("package/muster_0.0.1-1_amd64.deb", "for a rollback");
    let mut command = Command::new(root().join("scripts/package"));
    let output = command.env("MUSTER_BIN", &*target).env("CARGO_TARGET_DIR", &*target).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("there is no program spawn-proxy"), "{said}");
    assert!(earlier.exists());
}

#[test]
fn the_package_has_programs_pages_and_completions_but_no_secrets() {
    let sources = TempDir::new();
    std::fs::create_dir_all(sources.join("made/package")).unwrap();
    let earlier = sources.write("made/package/muster_0.0.1-1_amd64.deb", "for a rollback");
    let made = package_beside_secrets(&sources);
    assert!(earlier.exists() && made.exists());
    // Skip the spell check of the binaries, which takes longer than all other checks together.
    let mut lintian = Command::new("lintian");
    lintian.args(["--allow-root", "--fail-on", "error,warning", "--dont-check-part", "binaries/spelling"]);
    let output = lintian.arg(made).output().expect("lintian, which scripts/test --all installs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let tree = sources.join("made/package/muster/usr");
    let share = tree.join("share");
    assert_links_lead_somewhere(&share.join("doc/muster"));
    let examples = share.join("doc/muster/examples");
    assert!(examples.join("docker-compose.yml").exists());
    assert!(!examples.join("secrets").exists() && !examples.join(".env").exists());
    for name in DAEMONS {
        let bill: serde_json::Value =
            serde_json::from_str(&text(&share.join(format!("doc/muster/sbom/{name}.json")))).unwrap();
        let parts = bill["components"].as_array().unwrap();
        let tokio = parts.iter().find(|part| part["name"] == "tokio").unwrap();
        assert!(tokio["purl"].as_str().unwrap().starts_with("pkg:cargo/tokio@1."), "{tokio}");
        assert!(parts.iter().any(|part| part["name"] == "daemon" && part["purl"].is_null()));
        let printed = Command::new(tree.join("bin").join(name)).arg("reference").output().unwrap();
        let flags: Vec<String> = String::from_utf8(printed.stdout)
            .unwrap()
            .lines()
            .filter_map(|row| Some(row.split('|').nth(2)?.trim().trim_matches('`').to_owned()))
            .filter(|flag| flag.starts_with("--") && !flag.starts_with("---") && !flag.contains(' '))
            .collect();
        assert!(flags.len() > 5, "{name}: {flags:?}");
        let page = share.join(format!("man/man1/{name}.1.gz"));
        let page = Command::new("gzip").arg("-dc").arg(page).output().unwrap().stdout;
        let page = String::from_utf8(page).unwrap().replace("\\-", "-");
        assert!(page.contains(&format!(".TH {name} 1")), "{name}: {}", &page[..page.len().min(200)]);
        let missing: Vec<&String> = flags.iter().filter(|flag| !page.contains(*flag)).collect();
        assert!(missing.is_empty() && page.contains("--config"), "{name}: the manual page lacks {missing:?}");
        let bash = share.join("bash-completion/completions").join(name);
        assert!(Command::new("bash").arg("-n").arg(&bash).status().unwrap().success(), "{name}: bash");
        let completions = [
            text(&bash),
            text(&share.join(format!("zsh/vendor-completions/_{name}"))),
            text(&share.join(format!("fish/vendor_completions.d/{name}.fish"))),
        ];
        for (shell, text) in ["bash", "zsh", "fish"].into_iter().zip(completions) {
            let missing: Vec<&String> =
                flags.iter().filter(|flag| !text.contains(flag.trim_start_matches("--"))).collect();
            assert!(missing.is_empty(), "{name}: {shell} lacks {missing:?}");
        }
    }
}

/// Runs `scripts/package` where only keyrouter has been built.
fn package_with_keyrouter_built(target: &TempDir, arguments: &[&str]) -> Output {
    std::os::unix::fs::symlink(binary("keyrouter", "keyrouter"), target.join("keyrouter")).unwrap();

    let mut command = Command::new(root().join("scripts/package"));
    command.args(arguments).env("MUSTER_BIN", &**target).env("CARGO_TARGET_DIR", &**target);
    command.env("DPKG_DEB_COMPRESSOR_TYPE", "none").output().unwrap()
}

#[test]
fn a_mistyped_daemon_is_refused() {
    let output = package_with_keyrouter_built(&TempDir::new(), &["keyrouter", "standby"]);

    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("unknown argument 'standby'"));
}

#[test]
fn a_package_of_one_daemon_leaves_the_others_alone() {
    let target = TempDir::new();
    let output = package_with_keyrouter_built(&target, &["keyrouter"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = target.join("package/muster");
    let names_in = |directory: &str| -> Vec<_> {
        std::fs::read_dir(tree.join(directory)).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    };
    assert_eq!(names_in("usr/bin"), ["keyrouter"]);
    assert_eq!(names_in("usr/lib/systemd/system"), ["keyrouter.service"]);
    assert_eq!(names_in("usr/share/muster"), ["keyrouter"]);
    for script in ["postinst", "prerm", "postrm"] {
        assert!(text(&tree.join("DEBIAN").join(script)).contains("\ndaemons='keyrouter'\n"), "{script}");
    }

    let machine = TempDir::new();
    let enabled = machine.join("etc/systemd/system/multi-user.target.wants");
    std::fs::create_dir_all(&enabled).unwrap();
    let upgrade = || {
        let mut preinst = Command::new(tree.join("DEBIAN/preinst"));
        preinst.args(["upgrade", "0.4.0-1"]).env("DPKG_ROOT", &*machine).output().unwrap()
    };

    std::fs::write(enabled.join("keyrouter.service"), read("deploy/systemd/keyrouter.service")).unwrap();
    assert!(upgrade().status.success());

    let group = read("deploy/systemd/standby-runner@.service");
    std::fs::write(enabled.join("standby-runner@wiki.service"), group).unwrap();
    let refused = upgrade();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("standby-runner@wiki.service"), "{said}");
}

#[test]
fn a_program_that_needs_more_than_the_manual_says_fails_the_check() {
    let tree = TempDir::new();
    std::os::unix::fs::symlink(root().join("scripts"), tree.join("scripts")).unwrap();
    std::fs::create_dir_all(tree.join("docs/operations")).unwrap();
    let complaints = |page: &str, daemon: &str| {
        tree.write("docs/operations/system.md", page);
        let output =
            Command::new(tree.join("scripts/portability")).arg(binary(daemon, daemon)).output().unwrap();

        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), said.is_empty(), "{said}");
        said
    };

    // Programs that are linked on a later system may need its glibc.
    let page = read("docs/operations/system.md");
    let is_linked_on_debian_12 = read("/etc/os-release").contains("bookworm");
    let true_page =
        if is_linked_on_debian_12 { page.clone() } else { page.replace("glibc 2.34", "glibc 9.0") };
    for daemon in DAEMONS {
        assert_eq!(complaints(&true_page, daemon), "");
    }

    assert!(
        complaints(&page.replace("glibc 2.34", "glibc 2.9"), "keyrouter")
            .contains("keyrouter needs glibc 2.")
    );
    let for_another = true_page.replace("| gone-runner, cluster-node |", "| gone-runner |");
    assert!(complaints(&for_another, "cluster-node").contains("cluster-node needs libzmq.so.5"));
}

#[test]
fn the_example_configurations_are_good() {
    let folder = TempDir::new();
    for name in DAEMONS.iter().chain(&["credstore"]) {
        std::fs::create_dir(folder.join(name)).unwrap();
    }
    for file in ["credstore/cluster-node.secret", "standby-runner/wiki.secret"] {
        let secret = folder.write(file, "a secret of more than sixteen bytes\n");
        std::fs::set_permissions(secret, Permissions::from_mode(0o600)).unwrap();
    }
    folder.write("keyrouter/services.toml", read("deploy/etc/services.toml"));
    for name in DAEMONS {
        let example = read(format!("deploy/etc/{name}.toml"));
        // The unit's user can read only the secrets that systemd passes as credentials. standby-runner is root.
        let handed_over = format!("-file = \"/run/credentials/{name}.service/{name}.");
        if name != "standby-runner" {
            assert_eq!(example.matches("-file = ").count(), example.matches(&handed_over).count(), "{name}");
        }
        let own = format!("{}/", folder.display());
        // Substitute a job that exists on this host.
        let adapted = example.replace("/etc/", &own).replace("/usr/local/bin/nightly-job", "/bin/true");
        let file = example.strip_prefix("# /etc/").and_then(|rest| rest.split([':', ',']).next());
        let config = folder
            .write(file.expect("it names its place"), adapted.replace("/usr/local/bin/wiki", "/bin/true"));
        // Run the check command that the example itself gives.
        let check = example.lines().find_map(|line| line.strip_prefix("# Check it:  ")).expect("it says how");
        let mut command = Command::new(binary(name, name));
        command.args(check.split_whitespace().skip(1).map(|word| word.replace("/etc/", &own)));
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{}: {said}", config.display());
        assert!(!said.contains("warning"), "{}: {said}", config.display());
    }
}
