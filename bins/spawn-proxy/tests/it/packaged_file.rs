//! The configuration file of the package is as safe as the defaults.

use std::path::Path;

use testkit::{RecorderNode, TempDir};

use crate::harness::Flags;

const PACKAGED: &str = include_str!("../../../../deploy/etc/spawn-proxy.toml");

#[test]
fn lists_three_nodes_and_leaves_the_mode_alone() {
    let settings: toml::Table = PACKAGED.parse().unwrap();

    assert_eq!(settings["nodes"].as_array().unwrap().len(), 3);
    assert!(!settings.contains_key("mode"));
}

#[test]
fn no_shipped_configuration_spreads_reads() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let deployed = std::fs::read_dir(root.join("deploy")).unwrap().map(|entry| entry.unwrap().path());

    for file in deployed.filter(|path| path.is_file()).chain([root.join("scripts/run")]) {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains("ROUND_ROBIN") && !text.contains("round-robin"), "{}", file.display());
    }
}

/// A logout by GET reaches one node, so the session lives on at the others.
#[tokio::test]
async fn reads_stay_on_one_node() {
    let nodes = RecorderNode::start_many(3);
    let dir = TempDir::new();
    // The flags replace the nodes of the file.
    let proxy = Flags::new().settings(&dir, PACKAGED).nodes(&nodes).start_in(dir).await;
    for node in &nodes {
        proxy.healthy(node.addr(), true).await;
    }

    let logout = proxy.get("/logout").await;
    assert!(logout.header("spawn-node").is_some());
    for _ in 0..6 {
        assert_eq!(proxy.get("/account").await.header("spawn-node"), logout.header("spawn-node"));
    }
}
