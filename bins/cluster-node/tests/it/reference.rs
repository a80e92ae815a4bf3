//! Checks that the reference pages match the program.

#[test]
fn the_page_has_every_setting() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cluster-node.md");
    testkit::assert_documents(page, env!("CARGO_BIN_EXE_cluster-node"));
}
