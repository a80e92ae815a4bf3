use std::collections::BTreeSet;

use testkit::Rng;

use super::*;

const MAINTENANCE: OnLeave = OnLeave::Maintenance;
const UP: ListedNode = ListedNode { active: true, maintenance: false };
const RESTING: ListedNode = ListedNode { active: true, maintenance: true };

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn id(port: u16) -> NodeId {
    NodeId::new("h", port).unwrap()
}

fn desired(ports: &[u16]) -> DesiredNodes {
    ports.iter().map(|port| (id(*port), None)).collect()
}

fn owned(nodes: &[(u16, NodeStatus)]) -> BTreeMap<NodeId, OwnedNode> {
    nodes.iter().map(|(port, status)| (id(*port), OwnedNode::new(*status, None))).collect()
}

fn listed(nodes: &[(u16, ListedNode)]) -> BTreeMap<NodeId, ListedNode> {
    nodes.iter().map(|(port, listed)| (id(*port), *listed)).collect()
}

fn left(seconds: u64) -> NodeStatus {
    NodeStatus::Left { since: at(seconds) }
}

#[test]
fn nodes_come_before_others_go() {
    let own = owned(&[(9, NodeStatus::Here), (8, left(0))]);
    let plan = plan(&desired(&[1, 8]), &own, &listed(&[(9, UP), (8, RESTING)]), MAINTENANCE, at(5));
    assert_eq!(plan.actions, [(id(1), Action::Add), (id(8), Action::Activate), (id(9), Action::Rest)]);
    assert_eq!(plan.next, None);
}

#[test]
fn an_abandoned_request_that_arrives_late_is_undone_for_a_minute() {
    let resumed = OwnedNode::changing(None, at(0)).with_status(NodeStatus::Changing, at(1));
    let finished = OwnedNode::new(left(0), None).with_status(NodeStatus::Changing, at(1));
    for (status, wanted, found, action) in
        [(NodeStatus::Here, &[1][..], RESTING, Action::Activate), (left(1), &[], UP, Action::Rest)]
    {
        let actions = |own: &OwnedNode, now| {
            let own = [(id(1), own.with_status(status, at(1)))].into();
            plan(&desired(wanted), &own, &listed(&[(1, found)]), MAINTENANCE, at(now)).actions
        };
        assert_eq!(actions(&resumed, 59), [(id(1), action)]);
        assert_eq!((actions(&resumed, 60), actions(&finished, 2)), (vec![], vec![]), "an operator's");
    }
}

#[test]
fn nodes_added_by_others_are_not_touched() {
    let theirs = listed(&[(1, UP), (2, RESTING), (3, UP)]);
    let plan = plan(&desired(&[1, 2]), &BTreeMap::new(), &theirs, OnLeave::Delete { after: at(0) }, at(5));
    assert_eq!((plan.actions, plan.foreign), (vec![], vec![id(1), id(2)]));
}

#[test]
fn what_an_operator_set_on_our_node_stays_while_its_instance_is_here() {
    let own = owned(&[(1, NodeStatus::Here), (2, left(0))]);
    let set = listed(&[(1, RESTING), (2, UP)]);
    let delete = OnLeave::Delete { after: at(0) };
    assert_eq!(plan(&desired(&[1]), &own, &set, delete, at(5)).actions, []);
    let inactive = listed(&[(1, ListedNode { active: false, maintenance: false })]);
    assert_eq!(plan(&desired(&[1]), &owned(&[(1, NodeStatus::Here)]), &inactive, delete, at(5)).actions, []);
}

#[test]
fn what_a_proxy_has_lost_is_added_again_or_forgotten() {
    let own = owned(&[(1, NodeStatus::Here), (2, left(0)), (3, left(0)), (4, NodeStatus::Changing)]);
    let plan = plan(&desired(&[1, 2]), &own, &BTreeMap::new(), MAINTENANCE, at(5));
    let want = [(id(1), Action::Add), (id(2), Action::Add), (id(3), Action::Forget), (id(4), Action::Forget)];
    assert_eq!(plan.actions, want);
}

#[test]
fn a_change_that_may_be_under_way_is_not_forgotten_yet() {
    let own = BTreeMap::from([(id(1), OwnedNode::changing(None, at(10)))]);
    let ask = |now| plan(&DesiredNodes::new(), &own, &BTreeMap::new(), MAINTENANCE, now);
    assert_eq!(ask(at(69)), Plan { next: Some(at(70)), ..Plan::default() });
    assert_eq!(ask(at(70)).actions, [(id(1), Action::Forget)]);
    let landed = plan(&DesiredNodes::new(), &own, &listed(&[(1, UP)]), MAINTENANCE, at(20));
    assert_eq!(landed.actions, [(id(1), Action::Rest)]);
}

#[test]
fn node_listed_after_a_crash_during_its_add_is_owned() {
    let own = owned(&[1, 2, 3, 4].map(|port| (port, NodeStatus::Changing)));
    let there = listed(&[(1, UP), (3, UP), (4, RESTING)]);
    let plan = plan(&desired(&[1, 2, 4]), &own, &there, MAINTENANCE, at(5));
    let want = [(1, Action::Activate), (2, Action::Add), (4, Action::Activate), (3, Action::Rest)];
    assert_eq!(plan.actions, want.map(|(port, action)| (id(port), action)));
}

#[test]
fn a_node_is_removed_in_its_time_and_after_a_refusal_later() {
    let mut own = owned(&[(1, left(10))]);
    let there = listed(&[(1, RESTING)]);
    let delete = OnLeave::Delete { after: at(60) };
    let ask = |own: &BTreeMap<NodeId, OwnedNode>, now| plan(&DesiredNodes::new(), own, &there, delete, now);
    assert_eq!(ask(&own, at(69)), Plan { next: Some(at(70)), ..Plan::default() });
    assert_eq!(ask(&own, at(70)).actions, [(id(1), Action::Remove)]);
    let waits: Vec<_> =
        (0..8).map(|_| own.get_mut(&id(1)).map(|own| own.refused(at(70)).as_secs()).unwrap()).collect();
    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
    assert_eq!(ask(&own, at(100)), Plan { next: Some(at(130)), ..Plan::default() });
    assert_eq!(ask(&own, at(130)).actions, [(id(1), Action::Remove)]);
    assert_eq!(plan(&DesiredNodes::new(), &own, &there, MAINTENANCE, at(999)).actions, []);
}

#[test]
fn a_priority_that_changes_is_given_and_one_that_goes_stays() {
    let own = BTreeMap::from([(id(1), OwnedNode::new(NodeStatus::Here, Some(1)))]);
    let ask =
        |priority| plan(&[(id(1), priority)].into(), &own, &listed(&[(1, UP)]), MAINTENANCE, at(0)).actions;
    assert_eq!(ask(Some(2)), [(id(1), Action::Prioritize)]);
    assert_eq!((ask(Some(1)), ask(None)), (vec![], vec![]));
}

/// A proxy with owned and foreign nodes, and an agent that may crash between any two steps. The proxy
/// may finish the last request before a crash only after the restarted agent has listed the nodes.
#[test]
fn proxy_converges_and_foreign_nodes_stay() {
    let seed = testkit::seed();
    for round in 0..500 {
        let mut rng = Rng::new(seed.wrapping_add(round));
        let delete = rng.percent(50);
        let on_leave = if delete { OnLeave::Delete { after: at(rng.within(0..10)) } } else { MAINTENANCE };
        let theirs: BTreeSet<u16> = (0..3).map(|_| rng.within(1..9) as u16).collect();
        let mut proxy: BTreeMap<NodeId, ListedNode> = theirs.iter().map(|port| (id(*port), UP)).collect();
        let (mut memory, mut disk) = (BTreeMap::new(), BTreeMap::new());
        let (mut here, mut now) = (DesiredNodes::new(), at(0));
        let mut stale_list = None;
        for step in 0..40 {
            now += at(rng.within(0..5));
            if step < 30 {
                here = (1..9).filter(|_| rng.percent(50)).map(|port| (id(port), None)).collect();
            }
            let listed = stale_list.take().unwrap_or_else(|| proxy.clone());
            let actions = plan(&here, &memory, &listed, on_leave, now).actions;
            for (node, _) in actions.iter().filter(|(_, action)| action.is_saved_first()) {
                memory.insert(node.clone(), OwnedNode::changing(None, now));
            }
            disk.clone_from(&memory);
            for (node, action) in actions {
                let before = proxy.clone();
                apply(&mut proxy, &mut memory, &node, action, now, rng.percent(30) && step < 30);
                if step < 30 && rng.percent(20) {
                    // Simulate a crash: unsaved state is lost.
                    memory.clone_from(&disk);
                    stale_list = rng.percent(50).then_some(before);
                    break;
                }
            }
            disk.clone_from(&memory);
            for port in &theirs {
                assert_eq!(proxy.get(&id(*port)), Some(&UP), "seed {seed}, round {round}: not ours");
            }
        }
        for port in (1..9).filter(|port| !theirs.contains(port)) {
            let listed = proxy.get(&id(port));
            match here.contains_key(&id(port)) {
                true => assert_eq!(listed, Some(&UP), "seed {seed}, round {round}: {port} is here"),
                false => assert!(
                    listed.is_none_or(|listed| listed.maintenance && (!delete || now < at(1000))),
                    "seed {seed}, round {round}: {port} has left"
                ),
            }
        }
        now += at(100);
        let rest = plan(&here, &memory, &proxy, on_leave, now).actions;
        let is_cleanup = |action| action == Action::Forget || (delete && action == Action::Remove);
        assert!(rest.iter().all(|(_, action)| is_cleanup(*action)), "{rest:?}");
    }
}

fn apply(
    proxy: &mut BTreeMap<NodeId, ListedNode>,
    memory: &mut BTreeMap<NodeId, OwnedNode>,
    node: &NodeId,
    action: Action,
    now: Duration,
    waiting: bool,
) {
    let mut stands = |status| {
        memory.insert(node.clone(), OwnedNode::new(status, None));
    };
    match action {
        Action::Add | Action::Activate => {
            proxy.insert(node.clone(), UP);
            stands(NodeStatus::Here);
        }
        Action::Prioritize => {}
        Action::Rest => {
            proxy.insert(node.clone(), RESTING);
            stands(NodeStatus::Left { since: now });
        }
        Action::Remove if waiting => drop(memory.get_mut(node).map(|own| own.refused(now))),
        Action::Remove => {
            proxy.remove(node);
            memory.remove(node);
        }
        Action::Forget => drop(memory.remove(node)),
    }
}
