//! Ids in plain base64 are translated, whichever characters they happen to have.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use super::*;

/// Where services put an id: `@` stands for it as it is, `#` for it percent-encoded, and `~` for it with `\/`.
const ANSWERS: [&str; 14] = [
    "\n\n{\"id\":\"@\"}",
    "\n\n{\"api_key\":\"~\"}",
    "\n\n{\"id\":\"@\",\"url\":\"https://shop.example/items/#\"}",
    "\n\n[{\"id\":\"@\",\"url\":\"/items/#\",\"n\":1},{\"id\":\"7\",\"n\":2}]",
    "\n\n<r><UploadId>@</UploadId></r>",
    "X-Item-Id: @",
    "Location: /items/#",
    "Location: http://shop.example/items/#/edit/",
    "Location: /items/#.json",
    "Location: /show?id=#&tab=1",
    "Location: /show?id=@",
    "Location: /items/#\n\n{\"id\":\"@\"}",
    "Location: /items/@\n\n{\"id\":\"@\"}",
    "Location: /show?item=#\n\n{\"id\":\"@\"}",
];

fn encoded(id: &str) -> String {
    id.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

fn with_id(template: &str, id: &str) -> String {
    template.replace('@', id).replace('#', &encoded(id)).replace('~', &id.replace('/', "\\/"))
}

/// An id whose bytes often give `+` and `/`. Like nearly every real one, it has a capital.
fn id(length: usize, is_padded: bool) -> impl Strategy<Value = String> {
    let byte = prop_oneof![5 => any::<u8>(), 1 => Just(0xff), 1 => Just(0xfb)];
    let engine = if is_padded { STANDARD } else { STANDARD_NO_PAD };

    proptest::collection::vec(byte, length)
        .prop_map(move |bytes| engine.encode(bytes))
        .prop_filter("no capital", |id| id.contains(char::is_uppercase))
}

/// Two ids of one service.
fn ids() -> impl Strategy<Value = [String; 2]> {
    let lengths = prop::sample::select(vec![9, 10, 12, 16, 20, 32]);
    (lengths, any::<bool>())
        .prop_flat_map(|(length, is_padded)| [id(length, is_padded), id(length, is_padded)])
}

fn assert_translated(table: &Table, direction: translate::Direction, from: &str, to: &str) {
    let decoded = |url: &[u8]| text(percent_encoding::percent_decode(url).collect::<Vec<u8>>());
    for url in ["/items/#/parts", "/items/@", "/show?id=#&tab=2"] {
        let translated = table.url(direction, with_id(url, from).as_bytes()).into_owned();
        assert_eq!(decoded(&translated), url.replace(['@', '#'], to), "{from} in {url}");
    }

    let json = r#"{"a":"@","b":["~"],"link":"\/items\/#"}"#;
    let translated =
        table.escaped(direction, Some(Content::Json), with_id(json, from).as_bytes()).into_owned();
    let parsed = |json: &[u8]| serde_json::from_slice::<serde_json::Value>(json).unwrap();
    assert_eq!(parsed(&translated), parsed(with_id(json, to).as_bytes()));

    let form = with_id("item=#&n=1", from);
    assert_eq!(
        text(table.escaped(direction, Some(Content::Form), form.as_bytes())),
        with_id("item=#&n=1", to)
    );
    let bearer = with_id("Bearer @", from);
    assert_eq!(text(table.header(direction, b"authorization", bearer.as_bytes())), with_id("Bearer @", to));
}

/// Learns from two answers, and checks that the node's `Location` becomes exactly the public one.
fn learn_from(table: &mut Table, public: &str, own: &str) {
    assert_eq!(comparison(table, public, own).unpaired_ids, [""; 0], "{public} and {own}");
    teach(table, "", public, own);

    let again = comparison(table, public, own);
    let has_findings = again.has_unmatched || again.has_unselectable || !again.unlisted.is_empty();
    assert!(again.unpaired_ids.is_empty() && !has_findings, "{public} and {own}");

    let location = |answer: &str| Some(answer.lines().next()?.strip_prefix("Location: ")?.to_owned());
    if let Some((public, own)) = location(public).zip(location(own)) {
        assert_eq!(text(table.header(ToClient, b"location", own.as_bytes())), public);
    }
}

proptest! {
    #[test]
    fn any_id_is_learnt_wherever_it_stands_and_translated_in_any_spelling([public, own] in ids()) {
        for answer in ANSWERS {
            let mut table = Table::default();
            learn_from(&mut table, &with_id(answer, &public), &with_id(answer, &own));

            assert_translated(&table, ToNode, &public, &own);
            assert_translated(&table, ToClient, &own, &public);
        }
    }

    #[test]
    fn new_id_is_learnt_behind_a_known_one(parents in ids(), children in ids()) {
        let mut table = Table::default();
        let [public, own] = parents.each_ref().map(|id| with_id("Location: /users/#", id));
        learn_from(&mut table, &public, &own);
        learn_from(&mut table, &(public + &with_id("/items/#", &children[0])), &(own + &with_id("/items/#", &children[1])));

        assert_translated(&table, ToNode, &children[0], &children[1]);
    }
}

#[test]
fn id_with_unescaped_slashes_is_learnt_from_a_location_alone() {
    for (public, own) in [
        ("Ab/cdEf+gh/ijKl1", "ZyxwVutsRqpoNmlk"),
        ("Ab/cdEfghijKlmn1", "ZyxwVutsRqpoN/lk"),
        ("/bcdEfgh+jKl", "ZyxwVutsRqp/"),
    ] {
        let mut table = Table::default();
        let [public_answer, own_answer] = [public, own].map(|id| with_id("Location: /items/@/edit", id));
        learn_from(&mut table, &public_answer, &own_answer);

        assert_translated(&table, ToNode, public, own);
    }
}

#[test]
fn redirects_to_different_pages_are_no_ids() {
    for (public, own) in [("/orders/thanks", "/account/login"), ("/Orders/17/Thanks", "/Account/Login")] {
        let comparison =
            comparison(&Table::default(), &format!("Location: {public}"), &format!("Location: {own}"));
        assert!(comparison.pairs.is_empty(), "{public}");
    }
}

#[test]
fn field_that_is_not_selected_is_named_and_does_not_keep_items_apart() {
    let answer = |id, receipt| format!("\n\n[{{\"id\":\"{id}\",\"receipt\":\"{receipt}\"}}]");
    let (public, own) = (answer(PUBLIC, "Ab+cdEf/ghij"), answer(OWN, "Zy/xwVu+tsRq"));
    let comparison = comparison(&Table::default(), &public, &own);

    assert_eq!((comparison.pairs.len(), comparison.unlisted), (1, vec!["receipt".to_owned()]));
}

#[test]
fn reference_of_release_0_6_teaches_the_same() {
    let stored = Bytes::from_static(b"(\x92\x9dO\x99\x1b\x93\xcf@\x00\x00\r\xf9\xb6+\x19v}+0$\x00\
        3f2a9c1e-77b0-4c55-9d1e-0a1b2c3d4e5f\xae\xea\x8b\xaf)\xf9\xf7\xb5P\x00\x00%#\"\x84\xe4\x9c\xf2\xcb`\x00\x00");
    let own = format!("\n\n[{{\"id\":\"{OWN}\",\"zone\":\"Europe/Paris\",\"path\":\"a%20b\"}}]");
    let comparison = learn(&Table::default(), &Values::decode(&stored), &answer(&own), &[], &selection(), 1);

    assert!(comparison.pairs == [pair(Kind::Id, PUBLIC, OWN, 1)]);
}
