use common::delivery::Evidence;

use super::*;
use crate::fingerprint::ComparedFields;

/// A vote such as `201 {"id":1} told`: status or `dead`, body, and what else is known.
fn vote(text: &str) -> Vote {
    let words: Vec<&str> = text.split(' ').collect();
    let has = |word| words.contains(&word);
    let fingerprint = Fingerprint::of(None, Some(words[1].as_bytes()), &ComparedFields::default());
    let evidence = Evidence {
        fingerprint: fingerprint.of_write(has("put") || has("delete"), has("delete")).0,
        in_doubt: has("doubt"),
        votes: has("confirmed") || !has("doubt") && !has("broken") && !has("probation"),
        told: has("told"),
        unchecked: has("unchecked"),
        broken: has("broken"),
        late: has("late"),
        ..Evidence::default()
    };
    Vote {
        status: words[0].parse().ok(),
        evidence,
        is_reliable: !has("doubt") && !has("broken"),
        reuses_id: has("reused"),
        may_be_ahead: has("ahead"),
        is_provisional: has("provisional"),
        is_out_of_sync: false,
        has_stood: has("stood"),
        is_audited: !has("unaudited"),
    }
}

fn ruling(votes: &[&str], awaited: usize, has_primary: bool) -> Ruling {
    let case = Case {
        votes: votes.iter().map(|text| vote(text)).collect(),
        awaited,
        is_overdue: votes[0].contains("overdue"),
        is_complete: awaited == 0,
        is_built_on: votes[0].contains("went-on"),
    };
    rule(&case, &Policy { first_answers: true, has_primary, ..Policy::default() })
}

/// `.` agrees, `?` is undecided, `!` waits for an audit, `x` differs.
fn marks(ruling: &Ruling) -> String {
    let mark = |verdict: &Verdict| match verdict {
        Verdict::Agrees => '.',
        Verdict::Undecided => '?',
        Verdict::Disputed => '!',
        Verdict::Differs { .. } => 'x',
    };
    ruling.verdicts.iter().map(mark).collect()
}

fn check(table: &[(&[&str], usize, &str)], has_primary: bool) {
    for (votes, awaited, expected) in table {
        assert_eq!(marks(&ruling(votes, *awaited, has_primary)), *expected, "{votes:?}, {awaited} awaited");
    }
}

const ONE: &str = r#"201 {"id":1}"#;
const TWO: &str = r#"201 {"id":2}"#;
const TOLD_ONE: &str = r#"201 {"id":1} told"#;

#[test]
fn the_answer_that_the_client_got_stands_unless_it_shows_lost_rows() {
    let table: &[(&[&str], usize, &str)] = &[
        (&[TOLD_ONE, ONE, r#"200 {"id":1}"#], 0, "..."),
        (&["404 a told", "409 b", "401 c"], 0, "..."),
        (&[TOLD_ONE, TWO], 1, ".?"),
        (&[TOLD_ONE, TWO, ONE], 0, ".x."),
        (&[TOLD_ONE, TWO, TWO], 0, "x.."),
        (&[TOLD_ONE, TWO, r#"201 {"id":2} ahead"#], 0, ".xx"),
        (&[TWO, TOLD_ONE], 0, "x."),
        (&[TWO, r#"201 {"id":1} told reused"#], 0, ".x"),
        (&[TOLD_ONE, ONE, TWO], 2, "..x"),
        (&[r#"201 {"id":2} told"#, ONE, ONE], 0, ".xx"),
        (&["200 saved told", "302 - unaudited", "302 - unaudited"], 0, ".!!"),
        (&["200 saved told", "302 -", "302 -"], 0, ".xx"),
        (&["404 a told", ONE], 0, ".x"),
        (&[TOLD_ONE, "dead -"], 1, ".x"),
        (&["404 a told", "dead -"], 0, ".."),
    ];
    check(table, false);
    check(table, true);
}

#[test]
fn a_response_that_has_stood_speaks_for_the_client_once_that_one_is_gone() {
    let table: &[(&[&str], usize, &str)] = &[
        (&[TWO, r#"201 {"id":1} stood"#], 0, "x."),
        (&[r#"201 {"id":1} stood"#, r#"201 {"id":2} told"#], 0, "x."),
    ];
    check(table, false);
    check(table, true);
}

#[test]
fn an_error_stands_against_a_node_that_has_not_caught_up() {
    let table: &[(&[&str], usize, &str)] = &[
        (&["500 a told", "200 b provisional"], 0, ".?"),
        (&["500 a told", "200 b provisional"], 1, ".?"),
        (&["500 a told", "200 b provisional", "200 b"], 0, "x.."),
        (&["500 a told overdue", "200 b provisional"], 0, ".x"),
        (&["500 a told overdue", "200 b"], 0, "x."),
    ];
    check(table, true);
}

#[test]
fn nodes_that_refused_do_not_outvote_the_only_copy() {
    let table: &[(&[&str], usize, &str)] = &[
        (&[TOLD_ONE, "401 a", "401 a"], 0, ".xx"),
        (&["201 a told unchecked", "404 a"], 0, ".x"),
        (&["201 a told unchecked", "404 a unchecked", "404 a unchecked"], 0, ".xx"),
        (&[TOLD_ONE, r#"201 {"id":2} probation"#, r#"201 {"id":2} probation"#], 0, "x.."),
    ];
    check(table, false);
}

#[test]
fn a_refusal_of_the_primary_stands_and_its_failure_does_not() {
    check(&[(&["404 a told", ONE, ONE], 0, "x..")], false);
    let table: &[(&[&str], usize, &str)] = &[
        (&["404 a told", ONE, ONE], 0, ".xx"),
        (&["401 a told unchecked", ONE, ONE], 0, ".xx"),
        (&["500 a told", "500 b", ONE], 0, "..x"),
        (&["500 a told", ONE, ONE], 0, "x.."),
        (&["500 a told went-on", ONE, ONE], 0, ".xx"),
        (&["500 a told went-on", TOLD_ONE, ONE], 0, "x.."),
        (&["dead - told", "dead -", ONE], 0, "..x"),
    ];
    check(table, true);
}

#[test]
fn generated_ids_take_no_node_out_in_broadcast_mode() {
    let three = [TOLD_ONE, TWO, r#"201 {"id":3}"#];
    let random = [r#"201 {"id":"3f2a9c1e"} told"#, r#"201 {"id":"b81d44e0"} probation"#];
    for votes in [&three[..], &random] {
        let broadcast = ruling(votes, 0, false);
        assert!(broadcast.are_ids_generated && !marks(&broadcast).contains('x'), "{votes:?}");
        assert!(marks(&ruling(votes, 0, true)).starts_with(".x"), "{votes:?}");
    }
    check(&[(&[random[0], r#"201 {"id":"b81d44e0"}"#, "404 a"], 0, "..x")], false);
}

#[test]
fn nodes_that_have_a_write_twice_do_not_show_that_ids_are_generated() {
    let votes = [r#"201 {"id":2} told doubt confirmed"#, r#"201 {"id":2} doubt confirmed"#, ONE];
    check(&[(&votes, 0, "..x")], false);
}

#[test]
fn a_node_in_doubt_must_answer_as_one_without() {
    let table: &[(&[&str], usize, &str)] = &[
        (&["200 7 told", "200 7 doubt"], 1, ".."),
        (&["200 7 told", "200 8 doubt"], 0, ".x"),
        (&["200 7 told provisional", "200 8 doubt"], 0, ".?"),
        (&["200 7 told provisional overdue", "200 8 doubt"], 0, ".x"),
        (&["200 8 doubt"], 2, "?"),
        (&[r#"201 {"id":"3f2a9c1e"} told"#, r#"201 {"id":"b81d44e0"} doubt"#], 0, ".x"),
        (&["201 created told put", "200 replaced doubt put"], 0, ".."),
        (&["204 - told delete", "404 - doubt delete"], 0, ".."),
        (&["204 - told delete", "404 - delete"], 0, ".x"),
        (&["201 - told put", "409 - doubt put"], 0, ".x"),
        (&["200 ok told", "200 - broken"], 0, ".x"),
    ];
    check(table, false);
    check(table, true);

    let same_either_way = [
        ["200 ok told", "200 ok doubt"],
        ["403 no told", "403 no doubt"],
        ["500 no told doubt confirmed", "500 no"],
    ];
    for same_either_way in same_either_way {
        check(&[(&same_either_way, 0, "..")], false);
        check(&[(&same_either_way, 0, ".x")], true);
    }
}

#[test]
fn a_body_counts_only_against_the_one_node_that_differs() {
    let bodies = |votes: &[&str]| ruling(votes, 0, false).bodies;
    assert_eq!(bodies(&["200 7 told", "200 7", "200 7"]), Bodies::Equal);
    assert_eq!(bodies(&["200 8 told", "200 7", "200 7"]), Bodies::Odd(0));
    for votes in [
        &["200 7 told", "200 8"][..],
        &["200 7 told", "200 8", "200 9"],
        &["200 7 told", "200 7", "200 8 late"],
    ] {
        assert_eq!(bodies(votes), Bodies::Incomparable, "{votes:?}");
    }
}
