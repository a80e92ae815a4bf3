//! `owner`, `group` and `mode` of a rendered file.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use testkit::{Program, eventually, needs};

use crate::harness::{EXE, Folder, SOON, done, registered, serve};

fn config(store: &Folder, settings: &str) -> String {
    let path = store.dir().join("out");
    let text = format!(
        "[[render]]\npath = '{}'\nservices = ['web']\nformat = 'keyrouter'\n{settings}\n",
        path.display()
    );
    store.dir().write("agent.toml", text).display().to_string()
}

fn rights(path: &Path) -> Option<(u32, u32, u32)> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.uid(), found.gid(), found.mode() & 0o7777))
}

#[tokio::test]
async fn the_mode_is_set_and_restored() {
    let store = Folder::new();
    let file = store.dir().join("out");
    let _agent = serve(&store.url(), &["--config", &config(&store, "mode = '0660'")]).await;
    let has_mode = async || (rights(&file)?.2 == 0o660).then_some(());
    eventually("the mode", SOON, has_mode).await;

    std::fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();
    eventually("the mode to be restored", SOON, has_mode).await;
}

#[tokio::test]
async fn as_root_new_rights_apply_although_the_content_stays() {
    needs::root();
    let store = Folder::new();
    let _web = registered(&store.url(), "web", 1, &[]).await;

    for (settings, expected) in [
        ("owner = '12'\ngroup = '34'\nmode = '0640'", (12, 34, 0o640)),
        ("owner = 'root'", (0, 34, 0o640)),
        ("group = '56'\nmode = '0600'\nin_place = true", (0, 56, 0o600)),
    ] {
        done(&store.url(), &["render", "--once", "--config", &config(&store, settings)]).await;
        assert_eq!(rights(&store.dir().join("out")), Some(expected), "{settings}");
    }
}

#[tokio::test]
async fn as_root_without_the_right_to_chown_nothing_is_written() {
    needs::root();
    let store = Folder::new();
    let _web = registered(&store.url(), "web", 1, &[]).await;
    let file = store.dir().write("out", "old");

    let render = ["render", "--once", "--backend", &store.url(), "--config", &config(&store, "owner = '12'")];
    let mut agent = Program::new("setpriv").args(["--bounding-set", "-chown", EXE]).args(render).start();

    assert_eq!(agent.ended(SOON).await.code(), Some(1));
    assert!(agent.log().concat().contains("only root can give a file"), "{:?}", agent.log());
    assert_eq!(std::fs::read_to_string(file).unwrap(), "old");
}

#[tokio::test]
async fn as_root_only_the_readers_of_a_template_can_read_its_file() {
    needs::root();
    let store = Folder::new();
    let _web = registered(&store.url(), "web", 1, &[]).await;
    let (file, template) = (store.dir().join("out"), store.dir().write("t", "secret"));
    let config = store.dir().write(
        "agent.toml",
        format!("[[render]]\npath = {file:?}\nservices = ['web']\ntemplate = {template:?}"),
    );
    std::fs::set_permissions(&template, Permissions::from_mode(0o640)).unwrap();

    for (group, expected) in [(34, (0, 34, 0o640)), (56, (0, 34, 0o600))] {
        std::os::unix::fs::chown(&template, None, Some(group)).unwrap();
        done(&store.url(), &["render", "--once", "--config", config.to_str().unwrap()]).await;
        assert_eq!(rights(&file), Some(expected));
    }
}
