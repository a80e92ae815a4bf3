//! What a test needs of its machine, beyond what everyone has.
//!
//! A test never skips itself, because it would count as passed. These functions fail it instead, and `scripts/test`
//! decides beforehand which tests to leave out. They also fail a test that was put into a stage for machines without
//! what it needs. CI has everything, and would not notice that otherwise.

use std::fs::File;
use std::process::Command;

/// `nothing` or `fuse` in the stages that anyone can run, and `everything` in the others.
const STAGE_OFFERS: &str = "MUSTER_STAGE_OFFERS";

/// The test mounts FUSE in a way that also works for an ordinary user, through `fusermount3`.
pub fn fuse() {
    assert!(
        !stage_offers_only("nothing"),
        "this test needs FUSE: add it to FUSE in scripts/test.d/stages.py"
    );

    if let Err(error) = File::options().read(true).write(true).open("/dev/fuse") {
        panic!("this test needs FUSE, and cannot open /dev/fuse: {error}");
    }
}

/// The test changes its user, makes namespaces, or mounts file systems of any kind.
pub fn root() {
    extra("root");

    // In a namespace of its own, so that nothing is left behind.
    let may_mount = succeeds("unshare", &["--mount", "mount", "-t", "tmpfs", "probe", "/tmp"]);
    assert!(may_mount, "this test needs root with the right to mount");
}

/// The test starts containers.
pub fn docker() {
    extra("Docker");
    assert!(succeeds("docker", &["info"]), "this test needs a Docker engine, and `docker info` fails");
}

/// The test uses something that only `scripts/test --all` provides, such as a server other than Redis.
pub fn extra(what: &str) {
    assert!(
        !stage_offers_only("nothing") && !stage_offers_only("fuse"),
        "this test needs {what}: add it to NEEDS_MORE in scripts/test.d/stages.py"
    );
}

fn stage_offers_only(what: &str) -> bool {
    std::env::var(STAGE_OFFERS).is_ok_and(|offered| offered == what)
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}
