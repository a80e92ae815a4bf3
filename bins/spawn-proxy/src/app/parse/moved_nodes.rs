//! The setting `moved-nodes`.

use common::node::NodeId;
use daemon::settings::{Problems, Values, key};

use crate::config::Move;

pub(super) fn moved_nodes(values: &Values, problems: &mut Problems) -> Option<Vec<Move>> {
    let moves = parse_all(&values.texts(key!("moved-nodes")));
    moves.map_err(|problem| problems.report(values, key!("moved-nodes"), problem)).ok()
}

/// Each address may appear once, so that the order of the entries means nothing.
fn parse_all(texts: &[String]) -> Result<Vec<Move>, String> {
    let moves: Vec<Move> = texts.iter().map(|text| parse(text)).collect::<Result<_, _>>()?;

    let mut addresses: Vec<&NodeId> = moves.iter().flat_map(|(old, new)| [old, new]).collect();
    addresses.sort();
    match addresses.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => {
            Err(format!("{} appears twice: name each address once, and remove moves that are done", pair[0]))
        }
        None => Ok(moves),
    }
}

fn parse(text: &str) -> Result<Move, String> {
    let address = |address: &str| address.trim().parse::<NodeId>().map_err(|error| error.to_string());
    let (old, new) = text
        .split_once('=')
        .ok_or_else(|| format!("'{text}' is not a move: write OLD=NEW, such as 10.0.0.1:8080=web1:8080"))?;
    Ok((address(old)?, address(new)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_and_ambiguous_moves_are_refused() {
        let parsed = |texts: &str| parse_all(&texts.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(parsed("a:1=[::1]:2 c:1=d:1").unwrap()[0].1.as_str(), "[::1]:2");
        for bad in ["a:1", "a=b", "a:1=", "a:1=a:1", "a:1=b:1 a:1=c:1", "a:1=c:1 b:1=c:1", "a:1=b:1 b:1=a:1"]
        {
            assert!(parsed(bad).is_err(), "{bad}");
        }
    }
}
