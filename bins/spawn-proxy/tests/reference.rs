//! Checks the reference page against the program's settings.

#[test]
fn the_page_has_every_setting() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/spawn-proxy.md");
    testkit::assert_documents(page, env!("CARGO_BIN_EXE_spawn-proxy"));
}
