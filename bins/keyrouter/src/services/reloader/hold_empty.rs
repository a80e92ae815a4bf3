//! `--hold-empty`: a service keeps its previous nodes when the file removes or drains all of them.

use std::collections::HashMap;
use std::sync::Arc;

use common::ring::Router as _;

use super::super::catalog::Catalog;
use super::super::spec::{ServiceSpec, Spec};

/// Restores the current nodes of each service that `spec` would leave with none of non-zero weight, except
/// the `confirmed` one. Returns the names of those services.
pub(super) fn hold_nodes(spec: &mut Spec, in_force: &Catalog, confirmed: Option<&str>) -> Vec<Box<str>> {
    let places: HashMap<&str, usize> =
        spec.services.iter().enumerate().map(|(place, service)| (&*service.name, place)).collect();
    let mut held = Vec::new();
    for service in in_force.services() {
        let place = places.get(&*service.name).copied();
        let has_nodes = place.is_some_and(|place| spec.services[place].with_keys().next().is_some());
        if service.rings.is_empty() || has_nodes || confirmed == Some(&*service.name) {
            continue;
        }
        let kept = ServiceSpec { algorithm: Some(service.algorithm), ..(*service.spec).clone() };
        held.push((place, Arc::new(kept)));
    }
    drop(places);
    let put = |(place, kept): (Option<usize>, Arc<ServiceSpec>)| {
        let name = kept.name.clone();
        match place {
            Some(place) => spec.services[place] = kept,
            None => spec.services.push(kept),
        }
        name
    };
    held.into_iter().map(put).collect()
}

#[cfg(test)]
mod tests {
    use common::ring::Algorithm;
    use daemon::settings::Problems;
    use jiff::Timestamp;

    use super::*;

    /// `a:2 b:0` is a service `a` with two nodes and a service `b` with none.
    fn spec(services: &str) -> Spec {
        let mut text = String::new();
        for (name, nodes) in services.split_whitespace().filter_map(|service| service.split_once(':')) {
            let nodes: Vec<String> =
                (0..nodes.parse().unwrap()).map(|node: u8| format!("{name}{node}:1")).collect();
            text.push_str(&format!("[[Services]]\nName = '{name}'\nNodes = {nodes:?}\n"));
        }
        Spec::parse("f", text.as_bytes(), Algorithm::Ring, &mut Problems::default()).unwrap()
    }

    #[test]
    fn nodes_that_all_get_weight_0_are_held() {
        let catalog = Catalog::build(&spec("a:2"), Algorithm::Ring, None, Timestamp::UNIX_EPOCH).unwrap();
        for (weight, held) in [(0.0, 1), (0.5, 0)] {
            let mut new = spec("a:2");
            Arc::make_mut(&mut new.services[0]).nodes = vec![("a0:1".into(), 0.0), ("a1:1".into(), weight)];
            assert_eq!(hold_nodes(&mut new, &catalog, None).len(), held, "{weight}");
            assert_eq!(new.services[0].nodes[1].1, if held == 1 { 1.0 } else { weight });
        }
    }

    #[test]
    fn each_service_is_held_by_itself() {
        for (in_force, file, confirmed, result, held) in [
            ("a:2 b:1", "a:0 b:3", None, "a:2 b:3", "a"),
            ("a:2 b:1", "b:0", None, "b:1 a:2", "a b"),
            ("a:2 b:1", "", None, "a:2 b:1", "a b"),
            ("a:2 b:1", "", Some("a"), "b:1", "b"),
            ("a:2 b:1", "a:0 b:1", Some("a"), "a:0 b:1", ""),
            ("a:2 b:1", "a:0", Some("c"), "a:2 b:1", "a b"),
            ("a:0", "", None, "", ""),
            ("", "a:0", None, "a:0", ""),
            ("a:2", "a:1 c:1", None, "a:1 c:1", ""),
        ] {
            let catalog =
                Catalog::build(&spec(in_force), Algorithm::Ring, None, Timestamp::UNIX_EPOCH).unwrap();
            let mut new = spec(file);
            let names = hold_nodes(&mut new, &catalog, confirmed);
            let shown: Vec<String> = new
                .services
                .iter()
                .map(|service| format!("{}:{}", service.name, service.nodes.len()))
                .collect();
            assert_eq!(
                (shown.join(" "), names.join(" ")),
                (result.into(), held.into()),
                "{in_force} -> {file}"
            );
        }
    }
}
