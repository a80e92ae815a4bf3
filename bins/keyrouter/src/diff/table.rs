//! Renders the diff report as text.

use std::fmt::Write as _;

use super::{NodeShares, Report, ServiceDiff, Status};

/// Renders a table for each changed service, and one line for each other service.
pub(super) fn render(report: &Report) -> String {
    let mut text = String::new();
    for service in &report.services {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "service {:?}: {}", service.name, headline(service, report.keys));
        remarks(service, &mut text);
        nodes(&service.nodes, &mut text);
    }
    if report.services.is_empty() {
        text.push_str("neither file has a service\n");
    }
    text
}

fn headline(service: &ServiceDiff, keys: u64) -> String {
    let side = |algorithm: Option<&str>, count: Option<usize>| {
        format!("{}, {}", algorithm.unwrap_or_default(), plural(count.unwrap_or_default()))
    };
    let before = side(service.algorithm_before, service.nodes_before);
    let after = side(service.algorithm_after, service.nodes_after);
    match service.status {
        Status::Unchanged => format!("unchanged ({after})"),
        Status::Added => format!("added ({after})"),
        Status::Removed => format!("removed ({before})"),
        Status::Changed => format!(
            "{} of {keys} {} move, {} have to ({before} -> {after})",
            percent(service.moved.unwrap_or_default()),
            if service.has_tagged_sample { "keys with a tag" } else { "keys" },
            percent(service.needed.unwrap_or_default())
        ),
    }
}

/// Explains the changes that the table of nodes does not show.
fn remarks(service: &ServiceDiff, text: &mut String) {
    if service.status == Status::Changed && service.hash_tag_before != service.hash_tag_after {
        let [before, after] = [&service.hash_tag_before, &service.hash_tag_after]
            .map(|tag| tag.as_ref().map_or("none".to_owned(), |tag| format!("{tag:?}")));
        let advice = if service.has_tagged_sample {
            "; to see how many of your own keys move, give --keys FILE"
        } else {
            ""
        };
        let _ = writeln!(text, "  HashTag changes from {before} to {after}{advice}");
    }

    if let Some(share) = service.second_moved.filter(|share| *share > 0.0) {
        let _ = writeln!(
            text,
            "  zones change, so copies move: {} of the keys get another second node",
            percent(share)
        );
    }
}

fn plural(count: usize) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}

fn nodes(nodes: &[NodeShares], text: &mut String) {
    if nodes.is_empty() {
        return;
    }
    let names: Vec<String> = nodes.iter().map(label).collect();
    let width = names.iter().map(|name| name.chars().count()).chain([4]).max().unwrap_or_default();
    let heads = ["before", "after", "lost", "gained"].map(|head| format!("{head:>9}")).concat();
    let has_zones = nodes.iter().any(|node| node.zone.is_some() || node.zone_before.is_some());
    let _ = writeln!(text, "  {:width$}{heads}{}", "node", if has_zones { "  zone" } else { "" });
    for (name, node) in names.iter().zip(nodes) {
        let shares = [node.before, node.after, node.lost, node.gained];
        let shares = shares.map(|share| format!("{:>9}", percent(share))).concat();
        let zone = if has_zones { format!("  {}", zone(node)) } else { String::new() };
        let _ = writeln!(text, "  {name:width$}{shares}{zone}");
    }
}

/// Escapes names: control characters would break the table.
fn label(node: &NodeShares) -> String {
    match &node.shard {
        Some(shard) => format!("{} on {}", shard.escape_debug(), node.address.escape_debug()),
        None => node.name.as_ref().unwrap_or(&node.address).escape_debug().to_string(),
    }
}

fn zone(node: &NodeShares) -> String {
    let now = node.zone.as_deref().unwrap_or("-").escape_debug();
    match &node.zone_before {
        Some(before) => format!("{} -> {now}", before.escape_debug()),
        None => now.to_string(),
    }
}

fn percent(share: f64) -> String {
    format!("{:.2} %", share * 100.0)
}
