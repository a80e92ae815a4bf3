//! The setting `nodes`.

use common::node::{Node, NodeId, NodeName, Priority};
use daemon::settings::{Problems, Row, Values, key};

pub(super) fn nodes(values: &Values, problems: &mut Problems) -> Option<Vec<Node>> {
    let mut nodes = Vec::new();
    let mut is_valid = true;
    for row in values.tables(key!("nodes")) {
        let parsed = match row {
            Row::Table(values) => node_of_table(values, problems),
            Row::Text(row) => node_of_text(row.text()).map_err(|error| problems.at(row.place(), error)).ok(),
        };

        match parsed.map(|node| add(&mut nodes, node)) {
            Some(Ok(None)) => {}
            Some(Ok(Some(warning))) => problems.warn_at(&row.place(), warning),
            Some(Err(problem)) => {
                problems.at(&row.place(), problem);
                is_valid = false;
            }
            None => is_valid = false,
        }
    }
    is_valid.then_some(nodes)
}

/// Adds a node to the list, and may return a warning. Service discovery can list an address twice for a while, after
/// its instance was killed, and was restarted or replaced.
fn add(nodes: &mut Vec<Node>, node: Node) -> Result<Option<String>, String> {
    if let Some(name) = &node.name
        && let Some(other) = nodes.iter().find(|other| other.name == node.name && other.id != node.id)
    {
        return Err(format!(
            "{} and {} both have the name '{name}': give each node its own",
            other.id, node.id
        ));
    }

    let Some(earlier) = nodes.iter_mut().find(|other| other.id == node.id) else {
        nodes.push(node);
        return Ok(None);
    };

    if *earlier == node {
        Ok(Some(format!("node {} is listed twice: ignoring the duplicate", node.id)))
    } else if earlier.name == node.name {
        Err(format!("node {} is listed twice, with different settings: keep one", node.id))
    } else {
        // Nothing says whose data is there, so it must get neither reads nor writes.
        earlier.maintenance = true;
        Ok(Some(format!(
            "node {} is listed under two names: keeping it in maintenance until one is removed",
            node.id
        )))
    }
}

fn node_of_table(values: &Values, problems: &mut Problems) -> Option<Node> {
    let (Some(host), Some(port)) = (values.opt_text(key!("host")), values.opt_integer::<u16>(key!("port")))
    else {
        for key in [key!("host"), key!("port")].into_iter().filter(|key| !values.is_set(*key)) {
            problems.report(values, key, format!("a node needs a {key}"));
        }
        return None;
    };
    let name = values.opt_text(key!("name")).map(|name| name.parse::<NodeName>()).transpose();
    let name = name.map_err(|error| problems.report(values, key!("name"), error.to_string())).ok()?;

    match NodeId::new(&host, port).and_then(NodeId::checked) {
        Ok(id) => Some(Node {
            id,
            name,
            priority: Priority(values.integer(key!("priority"))),
            active: values.opt_switch(key!("active")).unwrap_or(!values.is_json()),
            maintenance: values.switch(key!("maintenance")),
            tls: values.switch(key!("tls")),
        }),
        Err(error) => {
            problems.report(values, key!("host"), error.to_string());
            None
        }
    }
}

/// `[https://]HOST:PORT[,name=NAME][,priority=N][,maintenance][,inactive]`
fn node_of_text(text: &str) -> Result<Node, String> {
    let mut parts = text.split(',').map(str::trim);
    let address = parts.next().unwrap_or_default();
    let (address, tls) = match (address.strip_prefix("https://"), address.strip_prefix("http://")) {
        (Some(address), _) => (address, true),
        (None, plain) => (plain.unwrap_or(address), false),
    };
    let address = address.strip_suffix('/').unwrap_or(address);
    let id = address.parse().and_then(NodeId::checked).map_err(|error| error.to_string())?;
    let mut node = Node { tls, ..Node::new(id) };
    for part in parts {
        match part.split_once('=') {
            Some(("name", name)) => {
                node.name = Some(name.parse::<NodeName>().map_err(|error| error.to_string())?);
            }
            Some(("priority", number)) => {
                let parsed = number
                    .parse()
                    .map_err(|_| format!("'{number}' is not a priority: use a whole number"))?;
                node.priority = Priority(parsed);
            }
            None if part == "maintenance" => node.maintenance = true,
            None if part == "inactive" => node.active = false,
            _ => {
                return Err(format!(
                    "'{part}' is not a node option: use name=NAME, priority=N, maintenance or inactive"
                ));
            }
        }
    }
    Ok(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_for_one_address_and_an_address_with_two_names_waits() {
        let mut nodes = Vec::new();
        let mut add_text = |text| add(&mut nodes, node_of_text(text).unwrap());
        assert_eq!(add_text("h:1,name=a"), Ok(None));
        assert!(add_text("h:2,name=a").unwrap_err().contains("both have the name 'a'"));
        assert!(add_text("h:1,name=a").unwrap().unwrap().contains("ignoring"));
        assert!(add_text("h:1,name=b").unwrap().unwrap().contains("two names"));

        assert_eq!(nodes, [node_of_text("h:1,name=a,maintenance").unwrap()]);
        assert!(node_of_text("h:1,name=").is_err());
    }

    #[test]
    fn node_flag_is_parsed() {
        let node = node_of_text("[::1]:80,priority=-2,maintenance,inactive").unwrap();
        assert_eq!(
            (node.id.as_str(), node.priority.0, node.active, node.maintenance),
            ("[::1]:80", -2, false, true)
        );
        let plain = node_of_text("h:1").unwrap();
        assert!(plain.active && !plain.tls && plain == node_of_text("http://h:1").unwrap());
        let secure = node_of_text("https://h:1/,inactive").unwrap();
        assert!(secure.tls && !secure.active && secure.id == plain.id);
        for bad in
            ["h", "https://h", "https://h:1/x", "ftp://h:1", "h:1,priority=x", "h:1,prio=1", "h:1,,", "h:0"]
        {
            assert!(node_of_text(bad).is_err(), "{bad}");
        }
    }
}
