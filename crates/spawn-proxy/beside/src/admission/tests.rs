mod simulation;

use super::*;
use crate::protocol::{Admission, Condition, Progress, Recorded};

const ERA: Era = Era { number: 0, log: Id(1) };
const TAIL: u64 = 8;

fn report(service: Service, data: Data) -> Report {
    Report { state: Id(0), service, data, version: None, resists_stop: false, fetched: (0, 0) }
}

/// A stopped node that is new to the log.
fn newcomer(data: Data) -> Node {
    Node {
        sight: Sight::Wrapper(report(Service::Stopped, data)),
        entry: None,
        standing: Standing::InSync,
        cursor: 1,
        newest_delivered: 0,
        lacks_decided_write: false,
        is_serving: false,
        is_primary: false,
        in_maintenance: false,
        is_declared_right: false,
    }
}

fn new_log(data: [Data; 3]) -> Group {
    Group {
        era: ERA,
        tail: 1,
        has_history: false,
        stranded_for: Duration::ZERO,
        nodes: data.map(newcomer).into(),
        tickets_of_absent: Vec::new(),
    }
}

/// Three nodes that run with the tickets 10 to 12, and have finished all writes. The first is the primary.
fn healthy() -> Group {
    let node = |index: u64| {
        let ticket = Id(10 + index);
        let recorded = Recorded {
            admission: Admission { log: ERA.log, ticket },
            condition: Condition::Intact,
            progress: Progress { settled: TAIL - 1, newest: TAIL - 1 },
        };

        Node {
            sight: Sight::Wrapper(report(Service::Running, Data::Recorded(recorded))),
            entry: Some(Entry { ticket: Some(ticket), ..Entry::new(ERA) }),
            cursor: TAIL,
            newest_delivered: TAIL - 1,
            is_serving: true,
            is_primary: index == 0,
            ..newcomer(Data::Empty)
        }
    };
    Group { tail: TAIL, has_history: true, nodes: (0..3).map(node).collect(), ..new_log([Data::Empty; 3]) }
}

fn with_last_stopped(condition: Condition) -> Group {
    let mut group = healthy();
    group.nodes[2].stop(condition);
    group
}

fn all_crashed() -> Group {
    let mut group = healthy();
    group.nodes.iter_mut().for_each(|node| node.stop(Condition::Crashed));
    group
}

fn verdicts(group: &Group) -> Vec<Verdict> {
    plan(group).verdicts
}

impl Node {
    fn report_mut(&mut self) -> &mut Report {
        let Sight::Wrapper(report) = &mut self.sight else { panic!("it has no wrapper") };
        report
    }

    fn record_mut(&mut self) -> &mut Recorded {
        let Data::Recorded(recorded) = &mut self.report_mut().data else { panic!("it has no record") };
        recorded
    }

    fn entry_mut(&mut self) -> &mut Entry {
        self.entry.as_mut().unwrap()
    }

    fn stop(&mut self, condition: Condition) {
        self.report_mut().service = Service::Stopped;
        self.record_mut().condition = condition;
        self.is_serving = false;
    }
}

#[test]
fn nodes_that_run_with_their_tickets_are_left_alone() {
    assert_eq!(verdicts(&healthy()), [Verdict::Leave; 3]);
}

#[test]
fn rule_1_both_tickets_are_valid_until_the_new_one_is_confirmed() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].entry_mut().offered = Some(Id(20));
    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::Continues));

    group.nodes[2].record_mut().admission.ticket = Id(20);
    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::Continues));

    group.nodes[2].report_mut().service = Service::Running;
    assert_eq!(verdicts(&group)[2], Verdict::Confirm);
}

#[test]
fn rule_1_a_backup_from_before_the_last_start_does_not_continue() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].entry_mut().ticket = Some(Id(20));

    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::Restored, 1));
}

#[test]
fn rule_1_a_service_that_runs_with_a_void_ticket_is_stopped() {
    let mut group = healthy();
    group.nodes[2].entry_mut().is_void = true;

    assert_eq!(verdicts(&group), [Verdict::Leave, Verdict::Leave, Verdict::Stop]);
}

#[test]
fn rule_1_directories_that_have_all_changed_addresses_are_not_overwritten() {
    let mut group = healthy();
    for (node, ticket) in group.nodes.iter_mut().zip([11, 12, 10]) {
        node.stop(Condition::Intact);
        node.record_mut().admission.ticket = Id(ticket);
    }

    assert_eq!(verdicts(&group), [Verdict::Ask(Mystery::OfAnotherNode); 3]);
}

#[test]
fn rule_2_only_an_orderly_stop_with_unchanged_files_continues() {
    let verdict_after = |condition| verdicts(&with_last_stopped(condition))[2];

    assert_eq!(verdict_after(Condition::Intact), Verdict::Start(Ground::Continues));
    assert_eq!(verdict_after(Condition::Crashed), Verdict::Refill(Lack::Crashed, 1));
    assert_eq!(verdict_after(Condition::Changed), Verdict::Refill(Lack::Changed, 1));
}

#[test]
fn rule_2_a_node_that_the_log_has_stopped_sending_writes_does_not_continue() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].standing = Standing::Incomplete;

    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::LeftBehind, 1));
}

#[test]
fn rule_5_the_primary_is_chosen_when_all_have_crashed() {
    let mut group = all_crashed();
    group.nodes[0].is_primary = false;
    group.nodes[1].is_primary = true;

    let waits = Verdict::Wait(Lack::Crashed, Obstacle::SourceIsComing);
    assert_eq!(verdicts(&group), [waits, Verdict::Start(Ground::Survives), waits]);
}

#[test]
fn rule_5_nobody_is_chosen_while_a_node_can_continue() {
    let mut group = all_crashed();
    group.nodes[2].stop(Condition::Intact);

    let waits = Verdict::Wait(Lack::Crashed, Obstacle::SourceIsComing);
    assert_eq!(verdicts(&group), [waits, waits, Verdict::Start(Ground::Continues)]);
}

#[test]
fn rule_5_a_silent_node_is_waited_for_ten_seconds() {
    let mut group = all_crashed();
    group.nodes[2].sight = Sight::Silent;

    group.stranded_for = Duration::from_millis(9999);
    assert_eq!(verdicts(&group)[0], Verdict::Wait(Lack::Crashed, Obstacle::SourceIsComing));

    group.stranded_for = Duration::from_secs(10);
    assert_eq!(verdicts(&group)[0], Verdict::Start(Ground::Survives));
}

#[test]
fn rule_5_both_the_log_and_the_record_must_show_every_acknowledged_write() {
    let mut group = all_crashed();
    group.nodes[0].lacks_decided_write = true;
    group.nodes[1].record_mut().progress.newest -= 1;
    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::Survives));

    group.nodes[2].stop(Condition::Changed);
    let expected = [Lack::Crashed, Lack::Restored, Lack::Changed];
    assert_eq!(verdicts(&group), expected.map(|lack| Verdict::Wait(lack, Obstacle::NoGoodNode)));
}

#[test]
fn rule_5_a_person_chooses_if_no_node_qualifies() {
    let mut group = all_crashed();
    group.nodes.iter_mut().for_each(|node| node.lacks_decided_write = true);
    group.nodes[1].is_declared_right = true;

    assert_eq!(verdicts(&group)[1], Verdict::Start(Ground::Declared));
}

#[test]
fn rule_5_a_choice_ends_the_ticket_of_a_node_that_returns_intact() {
    let mut group = with_last_stopped(Condition::Intact);
    group.era = ERA.next();
    group.nodes[0].entry_mut().era = ERA.next();

    assert_eq!(verdicts(&group), [Verdict::Leave, Verdict::Stop, Verdict::Refill(Lack::LeftBehind, 0)]);
}

#[test]
fn rule_6_the_primary_is_the_source_only_if_no_other_serves() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].report_mut().data = Data::Empty;
    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::Empty, 1));

    group.nodes[1].stop(Condition::Intact);
    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::Empty, 0));
}

#[test]
fn rule_6_a_source_must_run_the_same_version() {
    let mut group = with_last_stopped(Condition::Crashed);
    group.nodes[1].report_mut().version = Some("2".into());
    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::Crashed, 0));

    group.nodes[0].report_mut().version = Some("2".into());
    assert_eq!(verdicts(&group)[2], Verdict::Wait(Lack::Crashed, Obstacle::OtherVersion));
}

#[test]
fn rule_6_no_source_is_stopped_if_the_service_had_to_be_killed() {
    let mut group = with_last_stopped(Condition::Crashed);
    group.nodes[2].report_mut().resists_stop = true;

    assert_eq!(verdicts(&group)[2], Verdict::Wait(Lack::Crashed, Obstacle::ResistsStop));
}

#[test]
fn rule_6_a_node_in_maintenance_is_not_overwritten() {
    let mut group = with_last_stopped(Condition::Changed);
    group.nodes[2].in_maintenance = true;

    assert_eq!(verdicts(&group)[2], Verdict::Wait(Lack::Changed, Obstacle::Maintenance));
}

#[test]
fn rule_7_data_without_a_record_or_of_another_log_is_left_to_a_person() {
    let mut group = with_last_stopped(Condition::Crashed);
    group.nodes[2].record_mut().admission.log = Id(2);
    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::OtherLog));

    group.nodes[2].report_mut().data = Data::Unrecorded;
    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::Unrecorded));
}

#[test]
fn rule_7_unrecorded_data_is_not_taken_for_that_of_a_bare_node_after_a_refill() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].report_mut().data = Data::Unrecorded;
    group.nodes[2].entry = None;
    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::WasBare));

    group.nodes[2].entry = Some(Entry { offered: Some(Id(20)), is_on_trial: true, ..Entry::new(ERA) });
    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::WasBare));

    group.nodes[2].entry_mut().is_on_trial = false;
    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::Unrecorded));
}

#[test]
fn rule_7_data_that_is_ahead_stays_unknown_when_the_log_has_caught_up() {
    let mut group = with_last_stopped(Condition::Crashed);
    group.nodes[2].record_mut().progress.newest = TAIL;
    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::Ahead(Id(12))));

    group.tail += 5;
    group.nodes[2].entry_mut().ahead = Some(Id(12));
    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::Ahead(Id(12))));
}

#[test]
fn rule_7_a_node_that_is_ahead_of_its_own_queue_does_not_continue() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].cursor = 3;
    group.nodes[2].newest_delivered = 2;

    assert_eq!(verdicts(&group)[2], Verdict::Ask(Mystery::Ahead(Id(12))));
}

#[test]
fn rule_7_a_new_log_waits_for_all_nodes_and_begins_with_the_one_that_has_data() {
    let waits = Verdict::Wait(Lack::Empty, Obstacle::SourceIsComing);
    let founds = Verdict::Start(Ground::Founds);
    assert_eq!(verdicts(&new_log([Data::Empty; 3])), [founds, waits, waits]);
    assert_eq!(verdicts(&new_log([Data::Empty, Data::Unrecorded, Data::Empty])), [waits, founds, waits]);

    let mut group = new_log([Data::Empty; 3]);
    group.nodes[2].sight = Sight::Silent;
    group.stranded_for = Duration::from_hours(1);
    assert_eq!(verdicts(&group), [waits, waits, Verdict::Leave]);
}

#[test]
fn rule_7_a_person_chooses_if_two_nodes_of_a_new_log_have_data() {
    let mut group = new_log([Data::Unrecorded, Data::Unrecorded, Data::Empty]);
    let asks = Verdict::Ask(Mystery::Unrecorded);
    assert_eq!(verdicts(&group)[..2], [asks, asks]);

    group.nodes[1].is_declared_right = true;
    assert_eq!(verdicts(&group)[..2], [asks, Verdict::Start(Ground::Declared)]);
}

#[test]
fn rule_8_a_difference_alone_refills_nothing() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[1].standing = Standing::Differs;
    group.nodes[2].standing = Standing::Differs;

    assert_eq!(verdicts(&group), [Verdict::Leave, Verdict::Leave, Verdict::Start(Ground::Continues)]);
}

#[test]
fn rule_8_a_node_that_differs_or_is_unchecked_is_no_source() {
    let mut group = with_last_stopped(Condition::Crashed);
    group.nodes[1].standing = Standing::Differs;
    assert_eq!(verdicts(&group)[2], Verdict::Refill(Lack::Crashed, 0));

    group.nodes[0].standing = Standing::Unchecked;
    assert_eq!(verdicts(&group)[2], Verdict::Wait(Lack::Crashed, Obstacle::NoFitSource));
}

#[test]
fn rule_8_a_node_that_differs_is_not_chosen_after_a_crash() {
    let mut group = all_crashed();
    group.nodes[0].standing = Standing::Differs;

    assert_eq!(verdicts(&group)[1], Verdict::Start(Ground::Survives));
}

#[test]
fn rule_8_a_node_that_differs_and_returns_first_ends_no_other_ticket() {
    let mut group = with_last_stopped(Condition::Intact);
    group.nodes[2].standing = Standing::Differs;
    group.nodes[0].sight = Sight::Silent;
    group.nodes[1].sight = Sight::Silent;

    assert_eq!(verdicts(&group)[2], Verdict::Start(Ground::Continues));
    assert!(!plan(&group).is_choice(2));
    assert!(plan(&all_crashed()).is_choice(0));
}
