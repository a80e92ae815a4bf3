//! Learning names every id that it could not pair, and nothing else.

use super::*;

fn unpaired(table: &Table, template: &str, public: &str, own: &str) -> Vec<String> {
    comparison(table, &template.replace('@', public), &template.replace('@', own)).unpaired_ids
}

#[test]
fn ids_that_cannot_be_paired_are_named_wherever_they_stand() {
    let (long_public, long_own) = ("a".repeat(5000), "b".repeat(5000));
    let ids = [
        ("aB3xK9", "Qw9dR2"),
        ("aB3xK9aB3xK", PUBLIC),
        (PUBLIC, "Qw9dR2"),
        ("918273645546372819", "564738291019283746"),
        ("17", "18"),
        (&long_public, &long_own),
    ];
    let places = [
        ("\n\n{\"id\":\"@\"}", "id"),
        ("\n\n[{\"doc\":{\"api_key\":\"@\"}}]", "api_key"),
        ("\n\n{\"rev\":\"@\"}", "rev"),
        ("\n\n<r><UploadId>@</UploadId></r>", "UploadId"),
        ("X-Item-Id: @", "x-item-id"),
        ("Location: /items/@", "location"),
        ("Location: /show?id=@", "location"),
        ("Location: /show?item=@", "location"),
        ("Location: /show?@", "location"),
        ("Content-Location: /items/@", "content-location"),
    ];

    for (public, own) in ids {
        for (template, name) in places {
            assert_eq!(
                unpaired(&Table::default(), template, public, own),
                [name],
                "{public:.40} in {template}"
            );
        }
    }
    assert_eq!(unpaired(&Table::default(), "\n\n{\"id\":@}", "918273645", "564738291"), ["id"]);
}

#[test]
fn ids_that_the_rules_for_pairing_refuse_are_named() {
    let one = "\n\n{\"id\":\"@\"}";
    let known = taught(one);
    assert_eq!(unpaired(&known, one, PUBLIC, "another-own-id"), ["id"], "an id is bound once");
    assert_eq!(unpaired(&known, one, "another-public-id", OWN), ["id"], "an id is bound once");

    let list = "\n\n{\"ids\":[\"@-1\",\"@-2\"]}";
    assert_eq!(unpaired(&Table::default(), list, PUBLIC, OWN), ["ids"], "the items look alike");

    let too_many = format!("\n\n{{\"ids\":[{}\"@\"]}}", "[[[[[[[[[[\"@\"]]]]]]]]]],".repeat(12_000));
    assert_eq!(unpaired(&Table::default(), &too_many, PUBLIC, OWN), ["ids"]);

    let (public, own) = (values(&one.replace('@', PUBLIC)), one.replace('@', OWN));
    let chosen = learn(&Table::default(), &public, &answer(&own), &[PUBLIC.as_bytes()], &selection(), 1);
    assert_eq!(chosen.unpaired_ids, ["id"], "the client has sent it");
}

#[test]
fn ids_that_are_paired_now_or_were_before_are_not_named() {
    let template =
        "Location: /items/@?state=@\nX-Item-Id: @\n\n{\"id\":\"@\",\"owner_id\":7,\"key\":\"a/@\"}";

    for table in [Table::default(), taught(template)] {
        assert_eq!(unpaired(&table, template, PUBLIC, OWN), [""; 0]);
    }
}

#[test]
fn differences_that_are_no_ids_are_not_named() {
    for (template, public, own) in [
        ("\n\n{\"id\":7,\"request_id\":\"@\",\"traceId\":\"@\"}", "a1", "b2"),
        ("\n\n{\"id\":7,\"created\":\"@\",\"on\":\"@\"}", "2026-01-01T10:59:00Z", "2026-01-01T11:00:00Z"),
        ("X-Request-Id: @\nETag: \"@\"\nSet-Cookie: seen=@", "1", "2"),
        ("Location: /items/7?t=@&expires=@", "1798371939", "1798371940"),
        ("\n\n{\"id\":7@}", ",\"tenant_id\":3", ""),
        ("@", "Location: /items/chosen-by-the-client", ""),
    ] {
        assert_eq!(unpaired(&Table::default(), template, public, own), [""; 0], "{template}");
    }
}

#[test]
fn ignored_fields_are_not_named() {
    let selection = Selection { ignored_fields: vec!["server_id".into(), "x-node-id".into()], ..selection() };
    let public = Values::of(&answer("X-Node-Id: a\n\n{\"id\":7,\"server_id\":1}"), &selection);
    let own = answer("X-Node-Id: b\n\n{\"id\":7,\"server_id\":2}");

    assert_eq!(learn(&Table::default(), &public, &own, &[], &selection, 1).unpaired_ids, [""; 0]);
}
