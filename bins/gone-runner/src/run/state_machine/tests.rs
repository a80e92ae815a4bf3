use Action::*;

use super::*;

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const EXITED: Event = Event::Ended { status: Status::Code(3), why: Why::Exited };

const RULES: ChildPolicy =
    ChildPolicy { on_exit: OnExit::Release, failures: 3, check_start: s(0), at_least: s(0) };

fn runner(on_exit: OnExit) -> StateMachine {
    StateMachine::new(ChildPolicy { on_exit, failures: 2, ..RULES })
}

/// Acquires token 7 at 0 s, with SIGTERM at 20 s and SIGKILL at 25 s. The child starts at 1 s.
fn running(on_exit: OnExit) -> StateMachine {
    let mut runner = runner(on_exit);
    assert_eq!(at(&mut runner, 0, Event::Armed { stop_at: s(20), kill_at: s(25) }), []);
    assert_eq!(at(&mut runner, 0, Event::Start { token: 7 }), [Spawn { token: 7, kill_at: s(25) }]);
    assert_eq!(at(&mut runner, 1, Event::Started), [Rearm { kill_at: s(25) }, Open { token: 7 }]);
    runner
}

fn at(runner: &mut StateMachine, seconds: u64, event: Event) -> Vec<Action> {
    runner.handle(s(seconds), 0.0, event)
}

fn due(now: u64, kill_at: u64) -> Event {
    Event::Armed { stop_at: s(now), kill_at: s(kill_at) }
}

#[test]
fn a_renewal_moves_the_deadline_and_nothing_else() {
    let mut runner = running(OnExit::Release);
    let renewed = Event::Armed { stop_at: s(30), kill_at: s(35) };
    assert_eq!(at(&mut runner, 10, renewed), [Rearm { kill_at: s(35) }]);
}

#[test]
fn a_lost_lease_stops_the_child_and_then_reports_its_death() {
    let mut runner = running(OnExit::Exit);
    let lost = [CountLoss, Close, Stop, Rearm { kill_at: s(25) }];
    assert_eq!(at(&mut runner, 20, due(20, 25)), lost);
    assert_eq!(at(&mut runner, 25, due(20, 25)), [Rearm { kill_at: s(25) }, Kill]);
    let dead = Event::Ended { status: Status::Signal(9), why: Why::Stopped };
    assert_eq!(at(&mut runner, 25, dead), [Close, ChildDead]);
    // It contends again, regardless of `on_exit`.
    assert_eq!(at(&mut runner, 60, Event::Armed { stop_at: s(80), kill_at: s(85) }), [], "the next lease");
    assert_eq!(at(&mut runner, 60, Event::Start { token: 8 }), [Spawn { token: 8, kill_at: s(85) }]);
}

#[test]
fn lease_taken_by_another_runner_kills_the_child_at_once() {
    let mut runner = running(OnExit::Release);
    let actions = at(&mut runner, 10, due(10, 10));
    assert_eq!(actions, [CountLoss, Close, Stop, Rearm { kill_at: s(10) }, Kill]);
}

#[test]
fn child_exit_follows_the_on_exit_rule() {
    let mut release = running(OnExit::Release);
    assert_eq!(at(&mut release, 5, EXITED), [Close, GiveUp { pause: s(1) }, ChildDead]);
    let mut exit = running(OnExit::Exit);
    assert_eq!(at(&mut exit, 5, EXITED), [Close, StopContending, ChildDead]);
    assert_eq!(at(&mut exit, 5, Event::LeaseOver), [Finish { code: Some(3) }]);
    let mut restart = running(OnExit::Restart);
    assert_eq!(at(&mut restart, 5, EXITED), [Close, RestartAfter { pause: s(1) }]);
    assert_eq!(at(&mut restart, 6, Event::PauseOver), [Spawn { token: 7, kill_at: s(25) }]);
    assert_eq!(at(&mut restart, 6, Event::Started), [Rearm { kill_at: s(25) }, Open { token: 7 }]);
    assert_eq!(at(&mut restart, 7, EXITED), [Close, RestartAfter { pause: s(2) }]);
    let late = at(&mut restart, 21, Event::PauseOver);
    assert_eq!(late, [GiveUp { pause: s(4) }, ChildDead], "renewed meanwhile or not, the lease is let go");
}

#[test]
fn a_lease_is_kept_for_a_while_after_a_short_child() {
    let mut runner = running(OnExit::Exit);
    runner.set_policy(ChildPolicy { on_exit: OnExit::Exit, failures: 2, at_least: s(10), ..RULES });
    let mut lost = runner.clone();
    assert_eq!(at(&mut runner, 5, EXITED), [Close, HoldLeaseFor { pause: s(6) }]);
    assert_eq!(at(&mut runner, 10, Event::Armed { stop_at: s(30), kill_at: s(35) }), []);
    assert_eq!(at(&mut runner, 10, Event::Quit), [ReportHold]);
    assert_eq!(at(&mut runner, 11, Event::PauseOver), [StopContending, ChildDead]);
    assert_eq!(at(&mut runner, 11, Event::LeaseOver), [Finish { code: Some(3) }]);
    at(&mut lost, 5, EXITED);
    assert_eq!(at(&mut lost, 6, due(6, 11)), [ChildDead]);
    assert_eq!(at(&mut lost, 6, Event::LeaseOver), [Finish { code: Some(3) }]);
}

#[test]
fn a_child_that_could_not_start_in_time_leaves_no_lease_behind() {
    let mut runner = StateMachine::new(RULES);
    at(&mut runner, 0, due(20, 25));
    assert_eq!(at(&mut runner, 0, Event::Start { token: 7 }), [Spawn { token: 7, kill_at: s(25) }]);
    // The lease was renewed while the guard was being started.
    at(&mut runner, 1, due(21, 26));
    assert_eq!(at(&mut runner, 2, Event::TooLate), [GiveUp { pause: s(1) }, ChildDead]);
}

#[test]
fn lease_lost_between_restarts_is_released() {
    let mut runner = running(OnExit::Restart);
    at(&mut runner, 5, EXITED);
    assert_eq!(at(&mut runner, 6, due(6, 11)), [ChildDead]);
    assert_eq!(at(&mut runner, 6, Event::PauseOver), []);
}

#[test]
fn codes_are_those_of_a_shell() {
    for (status, code) in
        [(Status::Code(0), 0), (Status::Code(255), 255), (Status::Signal(9), 137), (Status::Unknown, 1)]
    {
        assert_eq!(exit_code(status), code);
    }
}

#[test]
fn a_killed_guard_releases_the_lease_even_with_on_exit_restart() {
    let mut runner = running(OnExit::Restart);
    let lost = Event::Ended { status: Status::Unknown, why: Why::GuardLost };
    assert_eq!(at(&mut runner, 5, lost), [Close, GiveUp { pause: s(1) }, ChildDead]);
}

#[test]
fn lease_is_released_when_the_guard_kills_the_child_first() {
    let mut runner = running(OnExit::Exit);
    let end = Event::Ended { status: Status::Signal(15), why: Why::DeadlineReached };
    assert_eq!(at(&mut runner, 19, end), [CountLoss, Close, GiveUp { pause: s(0) }, ChildDead]);
}

#[test]
fn consecutive_failed_checks_release_the_lease_once() {
    let mut runner = running(OnExit::Restart);
    let (healthy, unhealthy) =
        (Event::HealthChecked { healthy: true }, Event::HealthChecked { healthy: false });
    assert_eq!(at(&mut runner, 2, unhealthy), []);
    assert_eq!(at(&mut runner, 3, healthy), []);
    assert_eq!(at(&mut runner, 4, unhealthy), []);
    assert_eq!(at(&mut runner, 5, unhealthy), [CountUnhealthy, GiveUp { pause: s(1) }]);
    assert_eq!(at(&mut runner, 6, unhealthy), []);
    assert_eq!(at(&mut runner, 6, due(6, 11)), [Close, Stop, Rearm { kill_at: s(11) }], "no loss");
    let dead = Event::Ended { status: Status::Code(0), why: Why::Stopped };
    assert_eq!(at(&mut runner, 7, dead), [Close, ChildDead]);
}

#[test]
fn checks_that_fail_while_the_child_starts_do_not_count() {
    let (healthy, unhealthy) =
        (Event::HealthChecked { healthy: true }, Event::HealthChecked { healthy: false });
    for (events, given_up) in [
        (vec![(2, unhealthy), (3, unhealthy), (4, unhealthy)], false),
        (vec![(2, unhealthy), (3, unhealthy), (11, unhealthy), (12, unhealthy)], true),
        (vec![(2, healthy), (3, unhealthy), (4, unhealthy)], true),
    ] {
        let mut runner = running(OnExit::Restart);
        runner.set_policy(ChildPolicy { failures: 2, check_start: s(10), ..RULES });
        let actions: Vec<Action> =
            events.iter().flat_map(|(now, event)| at(&mut runner, *now, *event)).collect();
        assert_eq!(actions.contains(&CountUnhealthy), given_up, "{events:?}");
    }
}

#[test]
fn quitting_stops_in_order() {
    let mut runner = running(OnExit::Release);
    assert_eq!(at(&mut runner, 5, Event::Quit), [StopContending]);
    assert_eq!(at(&mut runner, 5, Event::Quit), []);
    assert_eq!(at(&mut runner, 5, due(5, 10)), [Close, Stop, Rearm { kill_at: s(10) }]);
    assert_eq!(at(&mut runner, 5, Event::StopTimedOut), [], "not before the child is dead");
    // It makes no difference that the child exited on its own meanwhile.
    assert_eq!(at(&mut runner, 6, EXITED), [Close, ChildDead]);
    assert_eq!(at(&mut runner, 6, Event::LeaseOver), [Finish { code: None }]);
    let mut unreachable = running(OnExit::Release);
    at(&mut unreachable, 5, Event::Quit);
    at(&mut unreachable, 5, due(5, 10));
    at(&mut unreachable, 6, EXITED);
    assert_eq!(at(&mut unreachable, 15, Event::StopTimedOut), [Finish { code: None }]);
}

#[test]
fn a_stop_during_the_start_is_not_forgotten() {
    let mut runner = runner(OnExit::Release);
    at(&mut runner, 0, Event::Armed { stop_at: s(20), kill_at: s(25) });
    at(&mut runner, 0, Event::Start { token: 7 });
    assert_eq!(at(&mut runner, 1, due(1, 6)), []);
    assert_eq!(at(&mut runner, 2, Event::Started), [Close, Stop, Rearm { kill_at: s(6) }]);
}

#[test]
fn nothing_is_started_too_late_or_while_quitting() {
    let mut late = runner(OnExit::Release);
    at(&mut late, 0, Event::Armed { stop_at: s(20), kill_at: s(25) });
    assert_eq!(at(&mut late, 20, Event::Start { token: 7 }), [GiveUp { pause: s(1) }, ChildDead]);
    let mut quitting = runner(OnExit::Release);
    at(&mut quitting, 0, Event::Quit);
    at(&mut quitting, 0, Event::Armed { stop_at: s(20), kill_at: s(25) });
    assert_eq!(at(&mut quitting, 0, Event::Start { token: 7 }), [ChildDead]);
    assert_eq!(at(&mut quitting, 0, due(0, 5)), [ChildDead]);
}

#[test]
fn a_command_that_cannot_be_started_leaves_the_lease_to_others() {
    for (on_exit, expected) in [
        (OnExit::Release, vec![GiveUp { pause: s(1) }, ChildDead]),
        (OnExit::Restart, vec![GiveUp { pause: s(1) }, ChildDead]),
        (OnExit::Exit, vec![StopContending, ChildDead]),
    ] {
        let mut runner = runner(on_exit);
        at(&mut runner, 0, Event::Armed { stop_at: s(20), kill_at: s(25) });
        at(&mut runner, 0, Event::Start { token: 7 });
        assert_eq!(at(&mut runner, 1, Event::NotStarted { code: 127 }), expected);
        let code = (on_exit == OnExit::Exit).then_some(127);
        assert_eq!(at(&mut runner, 1, Event::LeaseOver), [Finish { code }]);
    }
}

#[test]
fn stepping_down_ends_only_the_named_lease_and_never_the_runner() {
    let step_down = |token| Event::StepDown { token, pause: s(10) };
    let mut runner = running(OnExit::Exit);
    assert_eq!(at(&mut runner, 5, step_down(6)), []);
    assert_eq!(at(&mut runner, 5, step_down(7)), [ReportStepDown, GiveUp { pause: s(10) }]);
    assert_eq!(at(&mut runner, 5, step_down(7)), [], "the request is repeated until the lease is free");

    assert_eq!(at(&mut runner, 5, due(5, 10)), [Close, Stop, Rearm { kill_at: s(10) }]);
    assert_eq!(at(&mut runner, 6, EXITED), [Close, ChildDead]);

    at(&mut runner, 16, Event::Armed { stop_at: s(36), kill_at: s(41) });
    assert_eq!(at(&mut runner, 16, Event::Start { token: 8 }), [Spawn { token: 8, kill_at: s(41) }]);
    assert_eq!(at(&mut runner, 16, step_down(7)), []);
}

#[test]
fn a_scheduled_job_keeps_its_lease_between_runs() {
    let mut runner = runner(OnExit::AwaitRun);
    at(&mut runner, 0, Event::Armed { stop_at: s(20), kill_at: s(25) });
    assert_eq!(at(&mut runner, 0, Event::Start { token: 7 }), [AwaitRun { token: 7 }]);

    assert_eq!(at(&mut runner, 1, Event::PauseOver), [Spawn { token: 7, kill_at: s(25) }]);
    at(&mut runner, 1, Event::Started);
    assert_eq!(at(&mut runner, 2, EXITED), [Close, AwaitRun { token: 7 }]);

    at(&mut runner, 2, Event::PauseOver);
    at(&mut runner, 2, Event::Started);
    assert_eq!(at(&mut runner, 2, Event::StepDown { token: 7, pause: s(2) }), [], "the run may finish");
    let moves = [Close, AwaitRun { token: 7 }, ReportStepDown, GiveUp { pause: s(2) }];
    assert_eq!(at(&mut runner, 3, EXITED), moves);
    assert_eq!(at(&mut runner, 3, Event::PauseOver), [], "the next holder starts that run");
    assert_eq!(at(&mut runner, 3, due(3, 8)), [ChildDead]);
}
