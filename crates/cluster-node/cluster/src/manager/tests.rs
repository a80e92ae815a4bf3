//! Tests of changes that race with each other.

use super::*;

#[test]
fn keys_and_core_always_have_the_same_peers() {
    let manager = Manager::new("n1", "a secret that all nodes share").unwrap();
    let agree = || {
        let _guard = manager.shared.change();
        (manager.shared.core().has_node("n2"), manager.shared.keys().attempt("n2").is_some())
    };
    let add = || drop(manager.add_node(Node::new("n2", "tcp://127.0.0.1:1")));
    for _ in 0..300 {
        std::thread::scope(|scope| {
            scope.spawn(add);
            scope.spawn(|| drop(manager.remove_node("n2")));
            scope.spawn(add);
            drop(manager.remove_node("n2"));
        });
        let (rules, keys) = agree();
        assert_eq!(rules, keys);
    }
}
