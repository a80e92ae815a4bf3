//! Runs the guide to three machines in namespaces, while a client writes.

use std::path::Path;

use crate::harness::SOON;

const CHECKS: [(&str, &str); 4] = [
    ("Give clients one address", "start_writing"),
    ("Reboot the machines", "lose 10.0.0.1"),
    ("Changes that do not come by HTTP", "on 10.0.0.2 <<<'echo left over >/var/lib/desk/stray'"),
    ("", "stop_writing; each_copy_has_all"),
];

#[tokio::test]
async fn the_guide_to_three_machines_is_true() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(here.join("../../docs/guide/spawn-proxy-machines.md")).unwrap();
    let files = [Path::new(env!("CARGO_BIN_EXE_spawn-proxy")), &here.join("tests/it/machines/desk.py")];
    testkit::run_on_machines(&page, include_str!("machines/setup.sh"), &files, &CHECKS, SOON * 10).await;
}
