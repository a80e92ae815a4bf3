//! Learning and substituting, by examples from real services and by properties.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

mod base64_ids;
mod items;
mod unpaired;
mod whole;

use bytes::Bytes;
use proptest::prelude::*;
use translate::Direction::{ToClient, ToNode};
use translate::{
    Answer, Comparison, Content, Kind, Limits, Pair, Pairs, Rewriter, Selection, Table, TableFull, Values,
    learn, note, without_validators,
};

const PUBLIC: &str = "3f2a9c1e-77b0-4c55-9d1e-0a1b2c3d4e5f";
const OWN: &str = "b81d44e0-1f6a-4e0b-8a77-f5e4d3c2b1a0";
const LIMITS: Limits = Limits { ids: 100, cookies: 4, age: 1000 };

fn selection() -> Selection {
    Selection {
        fields: vec!["rev".into()],
        ignored_fields: vec!["shard".into()],
        ignored_cookies: vec!["csrftoken".into()],
        shortest: 12,
    }
}

/// An answer as lines of headers, an empty line and a body.
fn answer(answer: &str) -> Answer<'_> {
    let (head, body) = answer.split_once("\n\n").unwrap_or((answer, ""));
    let headers = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.as_bytes(), value.as_bytes()));
    Answer { headers: headers.collect(), body: body.as_bytes() }
}

fn values(text: &str) -> Values {
    Values::decode(&Values::of(&answer(text), &selection()).encode())
}

fn comparison(table: &Table, public: &str, own: &str) -> Comparison {
    learn(table, &values(public), &answer(own), &[], &selection(), 1)
}

/// Returns the number of new pairs.
fn teach(table: &mut Table, request: &str, public: &str, own: &str) -> usize {
    let pairs = learn(table, &values(public), &answer(own), &[request.as_bytes()], &selection(), 1).pairs;
    pairs.iter().for_each(|pair| drop(table.insert(pair.clone(), LIMITS).unwrap()));
    pairs.len()
}

/// The table after two answers that differ in what stands for `@`.
fn taught(answer: &str) -> Table {
    let mut table = Table::default();
    teach(&mut table, "", &answer.replace('@', PUBLIC), &answer.replace('@', OWN));
    table
}

fn text(bytes: impl AsRef<[u8]>) -> String {
    String::from_utf8(bytes.as_ref().to_vec()).unwrap()
}

fn pair(kind: Kind, public: &str, own: &str, learnt: u64) -> Pair {
    Pair { kind, public: Bytes::from(public.to_owned()), own: Bytes::from(own.to_owned()), learnt }
}

#[test]
fn values_are_learnt_where_services_put_them() {
    for answer in [
        "\n\n{\"id\":\"@\"}",
        "\n\n [{\"ok\":true,\"doc\":{\"_id\":\"@\"}}]",
        "\n\n{\"access_token\":\"@\",\"rev\":\"@\"}",
        "\n\n<?xml version=\"1.0\"?><r><s:UploadId a=\"b\">@</s:UploadId></r>",
        "Location: http://shop.example/admin/ticket/@/change/",
        "Location: /show?id=@",
        "Docker-Upload-UUID: @",
        "Lock-Token: <opaquelocktoken:@>",
        "ETag: W/\"@\"",
    ] {
        let table = taught(answer);
        assert_eq!(
            (table.pairs().into_each().count(), table.get(ToNode, PUBLIC.as_bytes())),
            (1, Some(OWN.as_bytes())),
            "{answer}"
        );
    }
    for answer in [
        "\n\n{\"title\":\"@\"}",
        "\n\n{\"request_id\":\"@\"}",
        "\n\n{\"id\":\"@\"",
        "\n\nid @",
        "X-Request-Id: @",
        "Location: http://@/",
        "Set-Cookie: csrftoken=@",
    ] {
        assert!(taught(answer).is_empty(), "{answer}");
    }
}

#[test]
fn a_node_that_differs_teaches_nothing() {
    let ids = |ids: &[&str]| format!("\n\n{}", serde_json::json!({ "ids": ids }));
    let other = "cccccccc-1f6a-4e0b-8a77-f5e4d3c2b1a0";
    let mut table = Table::default();
    assert_eq!(
        teach(&mut table, "", &ids(&["1000000000000001"]), &ids(&["1000000000000002"])),
        0,
        "a counter"
    );
    assert_eq!(teach(&mut table, "", &ids(&[PUBLIC, OWN]), &ids(&[OWN, PUBLIC])), 0, "another order");
    assert_eq!(teach(&mut table, "", &ids(&[PUBLIC]), &ids(&[OWN, other])), 0, "another length");
    assert_eq!(teach(&mut table, "", &ids(&[PUBLIC]), &ids(&[OWN])), 1);
    for (public, own) in [(PUBLIC, OWN), (other, OWN), (PUBLIC, other), (other, PUBLIC)] {
        assert_eq!(teach(&mut table, "", &ids(&[public]), &ids(&[own])), 0, "an id is bound once");
    }
}

#[test]
fn a_random_id_without_letters_is_learnt_but_no_counter() {
    let answers = [
        "\n\n{\"id\":\"@\"}",
        "\n\n[{\"id\":\"@\",\"name\":\"a\"},{\"id\":\"7\",\"name\":\"b\"}]",
        "Location: /items/@/",
        "Location: /show?id=@",
        "Location: /show?state=@",
        "Lock-Token: <opaquelocktoken:@>",
    ];
    let digits = "31209817-7720-4055-9012-081727364554";
    let pairs = [(digits, OWN, 1), (PUBLIC, digits, 1), ("402918275530", "9f31c07be2a4", 1)];
    let others = [("100000000001", "100000000002", 0), ("100000000001", "login-is-required", 0)];
    for (answer, (public, own, count)) in
        answers.iter().flat_map(|answer| pairs.iter().chain(&others).map(move |case| (answer, case)))
    {
        let mut table = Table::default();
        let learnt = teach(&mut table, "", &answer.replace('@', public), &answer.replace('@', own));
        assert_eq!(learnt, *count, "{public} and {own} in {answer}");
        assert_eq!(text(table.text(ToNode, public.as_bytes())), *if learnt > 0 { own } else { public });
    }
}

#[test]
fn an_etag_that_is_a_time_is_translated_in_headers_only() {
    let mut table = Table::default();
    assert_eq!(teach(&mut table, "", "ETag: \"3\"", "ETag: \"4\""), 0);
    assert_eq!(teach(&mut table, "", "ETag: \"1798371939210\"", "ETag: \"1798371939222\""), 1);
    assert_eq!(text(table.header(ToNode, b"if-match", b"\"1798371939210\"")), "\"1798371939222\"");
    assert_eq!(text(table.text(ToNode, b"[\"1798371939210\"]")), "[\"1798371939210\"]");
}

#[test]
fn a_field_that_is_not_selected_is_named() {
    let (public, own) = ("QwErTyUiOpAsDfGh", "zXcVbNmLkJhGfDsA");
    for (body, named) in [
        (r#"{"slug":"@","on":"2026-01-01T#:00Z","kind":"acknowledgement"}"#, &["slug"][..]),
        (r#"[{"content_uri":"mxc://example.test/@"}]"#, &["content_uri"]),
        ("<r><Receipt>@</Receipt></r>", &["Receipt"]),
        (r#"{"id":"@","url":"/items/@"}"#, &[]),
    ] {
        let answer = |value, at| format!("\n\n{}", body.replace('@', value).replace('#', at));
        let (mut table, public, own) = (Table::default(), answer(public, "10:59"), answer(own, "11:00"));
        teach(&mut table, "", &public, &own);
        assert_eq!(comparison(&table, &public, &own).unlisted, named);
    }
}

#[test]
fn a_cookie_in_use_outlives_its_age_a_restart_and_a_copy() {
    let stored = vec![pair(Kind::Cookie, "s=ann", "s=a", 1), pair(Kind::Cookie, "s=bob", "s=b", 2)];
    let mut copy = Table::new(stored.clone());
    assert!(copy.renewals(b"s=ann", 3).is_empty(), "not every write stores it again");
    let renewed = copy.renewals(b"a=b; s=ann", 5000).remove(0);
    let (restarted, full) =
        (Table::new(vec![renewed.clone(), stored[1].clone()]), Limits { cookies: 2, ..LIMITS });
    assert!(copy.insert(renewed, full).unwrap().is_empty());
    for mut table in [copy, restarted] {
        assert!(table.insert(pair(Kind::Cookie, "s=new", "s=n", 9000), full).unwrap() == stored[1..]);
    }
}

#[test]
fn values_are_substituted_where_clients_put_them() {
    let table = taught("\n\n{\"id\":\"@\"}");
    for (name, value) in [
        ("Authorization", "Bearer @"),
        ("Cookie", "a=1; t=@"),
        ("If", "(<token:@>)"),
        ("Location", "/a/@?path=1%2F@&b"),
    ] {
        let public = value.replace('@', PUBLIC);
        let own = table.header(ToNode, name.as_bytes(), public.as_bytes());
        assert_eq!(text(&own), value.replace('@', OWN));
        assert_eq!(text(table.header(ToClient, name.as_bytes(), &own)), public);
    }
    let body = r#"{"a":"line\n@","b":"\u002F@","c":"\\@"}"#;
    assert_eq!(text(table.text(ToNode, body.replace('@', PUBLIC).as_bytes())), body.replace('@', OWN));
    let longer = format!("x{PUBLIC} {PUBLIC}-1");
    assert_eq!(text(table.text(ToNode, longer.as_bytes())), longer);

    let table = Table::new(vec![pair(Kind::Id, "public-token", "nodes-secret", 1)]);
    let basic = table.header(ToNode, b"authorization", b"Basic YW5uOnB1YmxpYy10b2tlbg==");
    assert_eq!(text(basic), "Basic YW5uOm5vZGVzLXNlY3JldA==");
}

#[test]
fn cookies_and_signed_values_pair_whole_and_may_be_bound_again() {
    let mut table = Table::default();
    let cookie = |value| format!("Set-Cookie: session={value}; Path=/");
    let sent = |table: &Table, line: &str| text(table.header(ToNode, b"cookie", line.as_bytes()));
    teach(&mut table, "", &cookie("a.b"), &cookie("c/d"));
    assert_eq!(sent(&table, "other=a.b; session=a.b"), "other=a.b; session=c/d");
    teach(&mut table, "", &cookie("a.b"), &cookie("e"));
    teach(&mut table, "", &cookie("f"), &cookie("e"));
    assert_eq!([sent(&table, "session=a.b"), sent(&table, "session=f")], ["session=e"; 2]);

    let state = |state| format!("Location: /uploads?_state={state}");
    teach(&mut table, "", &state("c2lnbmVkLWJ5LW9uZQ%3D%3D"), &state("c2lnbmVkLWJ5LWFub3RoZXI%3D"));
    let target = table.url(ToNode, b"/uploads?_state=c2lnbmVkLWJ5LW9uZQ==&digest=sha256%3A1");
    assert_eq!(text(target), "/uploads?_state=c2lnbmVkLWJ5LWFub3RoZXI%3D&digest=sha256%3A1");
}

#[test]
fn a_flood_of_cookies_leaves_the_ones_in_use_and_ids_are_never_forgotten() {
    let mut table = Table::default();
    table.insert(pair(Kind::Id, "id", "own", 1), LIMITS).unwrap();
    table.insert(pair(Kind::Cookie, "s=ann", "s=own", 1), LIMITS).unwrap();
    let mut forgotten = 0;
    for number in 0..100_000 {
        assert!(table.get(ToNode, b"s=ann").is_some());
        forgotten += table
            .insert(pair(Kind::Cookie, &format!("s={number}"), &format!("s=n{number}"), 2), LIMITS)
            .unwrap()
            .len();
    }
    assert_eq!((table.pairs().into_each().count(), forgotten), (5, 99_997));
    table.insert(pair(Kind::Validator, "old", "o", 1), LIMITS).unwrap();
    assert_eq!(
        table.insert(pair(Kind::Validator, "new", "n", 2000), LIMITS).unwrap().len(),
        1,
        "it is too old"
    );
    assert_eq!(
        table.insert(pair(Kind::Id, "id2", "own2", 2000), Limits { ids: 1, ..LIMITS }).err(),
        Some(TableFull)
    );
    let mut stored = Pairs::default();
    for (key, value) in table.pairs().into_each().map(|pair| note::encode(&pair)) {
        stored.add_note(&key, &value);
    }
    assert_eq!(Table::load(stored).counts(), [(Kind::Id, 1), (Kind::Validator, 1), (Kind::Cookie, 4)]);
}

#[test]
fn only_structured_bodies_are_translated() {
    for known in [
        "application/json; charset=utf-8",
        "Application/Problem+JSON",
        "text/xml",
        "application/x-www-form-urlencoded",
    ] {
        assert!(Content::of(known.as_bytes()).is_some_and(|content| content != Content::Html), "{known}");
    }
    for file in
        ["", "application/octet-stream", "text/plain", "image/svg+xml", "multipart/form-data; boundary=json"]
    {
        assert_eq!(Content::of(file.as_bytes()), None, "{file}");
    }
}

#[test]
fn conditions_keep_their_lock_tokens() {
    let kept = without_validators(r#"</a> (<t:1> ["x"]) (Not <DAV:no-lock> Not [W/"y"]) </b> (["z"])"#);
    assert_eq!(kept.as_deref(), Some("</a> (<t:1>) (Not <DAV:no-lock>)"));
    assert_eq!([r#"(["x"])"#, "(<t:1>", "é"].map(without_validators), [None, None, None]);
}

/// Bytes in which the public value often stands, next to everything that may end or escape a token.
fn body() -> impl Strategy<Value = Vec<u8>> {
    let word = prop_oneof![Just(PUBLIC.to_owned()), "[%\\\\u2F\"/ a-]{1,3}", Just("x".repeat(4090))];
    let piece = prop_oneof![4 => word.prop_map(String::into_bytes), 1 => proptest::collection::vec(any::<u8>(), 0..9)];
    proptest::collection::vec(piece, 0..14).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn any_split_of_a_body_gives_the_same_bytes(body in body(), sizes in proptest::collection::vec(1usize..50, 1..9)) {
        let table = taught("Location: /@");
        let (mut rewriter, mut out, mut rest) = (Rewriter::new(ToNode, None), Vec::new(), &body[..]);
        for size in sizes.iter().cycle() {
            let Some(part) = rest.split_off(..rest.len().min(*size)).filter(|part| !part.is_empty()) else { break };
            rewriter.feed(&table, part, false, &mut out);
        }
        rewriter.feed(&table, &[], true, &mut out);
        prop_assert_eq!(&out[..], &*table.text(ToNode, &body));
    }

    /// So bytes that a client stored come back as they were.
    #[test]
    fn there_and_back_is_the_identity(body in body(), own in "[a-zA-Z][a-zA-Z0-9_-]{12,60}") {
        let table = Table::new(vec![pair(Kind::Id, PUBLIC, &own, 1)]);
        let there = table.text(ToNode, &body);
        prop_assert_eq!(&*table.text(ToClient, &there), &body[..]);
    }

    /// Whatever the nodes make of the values in a request, none of them gets into the table.
    #[test]
    fn no_request_teaches_the_table(chosen in proptest::collection::vec("[a-f][a-f0-9]{15}", 1..4), picks: [prop::sample::Index; 4]) {
        let pool: Vec<&str> = chosen.iter().map(String::as_str).chain([PUBLIC, OWN]).collect();
        let answer = |id: &prop::sample::Index, tag: &prop::sample::Index| format!("ETag: \"{}\"\n\n{{\"id\":\"{}\"}}", tag.get(&pool), id.get(&pool));
        let mut table = Table::default();
        teach(&mut table, &chosen.join("%2F"), &answer(&picks[0], &picks[1]), &answer(&picks[2], &picks[3]));
        let mut learnt = table.pairs().into_each().flat_map(|pair| [text(&pair.public), text(&pair.own)]);
        prop_assert!(learnt.all(|value| !chosen.contains(&value)));
    }

    #[test]
    fn any_answer_and_any_header_can_be_read(bytes in "[<>{}\\[\\]\"/?=;:%& a-c\n]{0,40}") {
        Values::decode(&Bytes::from(bytes.clone()));
        values(&format!("Location: {bytes}\nSet-Cookie: {bytes}\n\n{bytes}"));
        without_validators(&bytes);
        let table = taught("Location: /@");
        for name in ["location", "cookie", "authorization", "if"] {
            prop_assert_eq!(&*table.header(ToNode, name.as_bytes(), bytes.as_bytes()), bytes.as_bytes());
        }
    }
}
