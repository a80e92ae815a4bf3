//! A service has put a link where a command of root is about to read or write.

use std::fs;
use std::os::unix::fs::{chown, lchown, symlink};
use std::path::Path;
use std::process::Command;

use testkit::{Program, snapshot};

use crate::harness::{Group, RUNNER, ending};

const SERVICE_USER: u32 = 54_101;

#[tokio::test]
async fn no_command_goes_through_a_link_in_a_directory_of_the_service() {
    testkit::needs::root();
    let group = Group::new();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/backup-1.tar");
    assert!(Command::new("tar").arg("-xf").arg(sample).current_dir(&*group.dir).status().unwrap().success());

    let [home, of_root] = ["home", "of-root"].map(|name| group.dir.join(name));
    [&home, &of_root].iter().for_each(|directory| fs::create_dir(directory).unwrap());
    symlink(&of_root, home.join("link")).unwrap();
    lchown(home.join("link"), Some(SERVICE_USER), None).unwrap();
    chown(&home, Some(SERVICE_USER), None).unwrap();
    let before = snapshot(&of_root);

    for target in ["home/link", "home/link/inner"] {
        let restore =
            Program::new(RUNNER).folder(&*group.dir).args(["restore", "--from", "backup", "--into", target]);
        let (code, said) = ending(&mut restore.start()).await;
        assert!(code == 1 && said.contains("root does not follow"), "{said}");
    }
    group.says("init --state-dir state0 --from home/link", 1, "root does not follow").await;

    let group = group.up().await;
    group.says("backup home/link/inner", 1, "root does not follow").await;
    symlink(of_root.join("file"), home.join(".standby-runner-backups.json.new")).unwrap();
    group.done("backup home/monday").await;

    assert_eq!(snapshot(&of_root), before);
}
