//! Parses and validates the peers given by flags and files.

use cluster::{Identity, Node, NodeError};
use daemon::settings::{Problems, Row, Values, key};

use crate::members::node;

/// Reads the peers of the node `own`; `identity` is given if it could be read. All nodes may share one list:
/// each skips its own entry.
pub(super) fn read(
    values: &Values,
    problems: &mut Problems,
    own: Option<&str>,
    identity: Option<&Identity>,
) -> Option<Vec<Node>> {
    let (mut nodes, mut places) = (Vec::new(), Vec::new());
    let mut sound = true;
    for row in values.tables(key!("peers")) {
        let made = match row {
            Row::Text(row) => of_text(row.text()),
            Row::Table(values) => of_table(values),
        };
        match made {
            Ok(node) if own == Some(&*node.name) => {
                let other = node.key.filter(|key| identity.is_some_and(|own| !own.has_key(&node.name, key)));
                if let Some(key) = other {
                    let id = key.id();
                    problems.at(
                        &row.place(),
                        format!(
                            "this entry names this node, {}, but {id} is not its key: \
                             peers that use this list would refuse it",
                            node.name
                        ),
                    );
                    sound = false;
                }
            }
            // A list generated from a store briefly has a program twice after it was killed and restarted.
            Ok(node) if nodes.contains(&node) => {
                problems
                    .warn_at(&row.place(), format!("{} is listed twice; ignoring the duplicate", node.name));
            }
            Ok(node) => {
                nodes.push(node);
                places.push(row.place());
            }
            Err(problem) => {
                problems.at(&row.place(), problem);
                sound = false;
            }
        }
    }
    let wrong = own.zip(identity).map(|(own, identity)| identity.problems(own, &nodes)).unwrap_or_default();
    for (at, problem) in wrong {
        let Some(place) = places.get(at) else { continue };
        let key = if matches!(problem, NodeError::NoKey(_)) { " (`,key=...`)" } else { "" };
        problems.at(place, format!("{problem}{key}"));
        sound = false;
    }
    sound.then_some(nodes)
}

/// `NAME=ADDR[,key=KEY]`.
fn of_text(text: &str) -> Result<Node, String> {
    let Some((name, rest)) = text.split_once('=') else {
        return Err(format!("'{text}' is not a peer; write NAME=tcp://HOST:PORT[,key=PUBLIC KEY]"));
    };
    // Neither a key nor an address contains a comma, but a key may contain `=`.
    match rest.split_once(",key=") {
        Some((addr, key)) => node(name, addr, Some(key)),
        None => node(name, rest, None),
    }
}

fn of_table(values: &Values) -> Result<Node, String> {
    let (Some(name), Some(addr)) = (values.opt_text(key!("name")), values.opt_text(key!("addr"))) else {
        return Err("a peer needs both name and addr".to_owned());
    };
    node(&name, &addr, values.opt_text(key!("key")).as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_read() {
        let peer = of_text("n2=tcp://[::1]:9654").unwrap();
        assert_eq!((&*peer.name, peer.addr.as_str(), peer.key), ("n2", "tcp://[::1]:9654", None));
        let key = cluster::KeyPair::generate().unwrap().public();
        assert_eq!(of_text(&format!("n2=tcp://h:1,key={key}")).unwrap().key, Some(key));
    }

    #[test]
    fn invalid_peers_are_reported() {
        for bad in [
            "n2",
            "n2=h:1",
            "n2=tcp://h",
            "n2=tcp://h:0",
            "n2=tcp://:1",
            "a b=tcp://h:1",
            "n2=tcp://h:1,key=x",
        ] {
            assert!(of_text(bad).is_err(), "{bad}");
        }
    }
}
