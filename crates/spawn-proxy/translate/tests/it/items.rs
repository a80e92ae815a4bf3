//! Ids in lists pair by what their items say, never by position.

use super::*;

/// An answer in which `@1` is an id that this node generated.
fn body_of(node: &str, template: &str) -> String {
    format!("\n\n{}", template.replace('@', &format!("{node}-generated-x")))
}

/// The number of pairs, which must all be right, and whether ids are reported as left over.
fn outcome(table: &mut Table, public: &str, own: &str) -> (usize, bool) {
    let (public, own) = (body_of("public", public), body_of("own", own));
    let count = teach(table, "", &public, &own);
    assert!(table.pairs().into_each().all(|pair| pair.public.last() == pair.own.last()), "{public}");
    (count, comparison(table, &public, &own).has_unmatched)
}

#[test]
fn items_that_agree_pair_in_any_order() {
    for (list, separator, item) in [
        ("[*]", ",", r#"{"id":"@#","owner":"user #"}"#),
        ("[*]", ",", r#"{"id":"@#","url":"/a/@#","n":#,"took":~,"shard":~,"on":"2026-01-01T10:00:0~Z"}"#),
        ("[*]", ",", r#"{"ok":true,"id":"@#","rev":"1-abcdefabcdefabc#"}"#),
        (r#"{"created":[[*]]}"#, ",", r#"{"doc":{"id":"@#"},"tags":["a","t#"]}"#),
        ("[*]", ",", r#"{"n":#,"lines":[{"id":"@#"}]}"#),
        ("<r>*</r>", "<!-- <a> -->", "<i><Id>@#</Id><e/><Owner><![CDATA[<#]]></Owner></i>"),
        ("<r>*</r>", "\n", "<Id owner='#'>@#</Id>"),
    ] {
        let body = |items: [(&str, &str); 3]| {
            list.replace(
                '*',
                &items.map(|(n, noise)| item.replace('#', n).replace('~', noise)).join(separator),
            )
        };
        let (public, own) =
            (body([("1", "1"), ("2", "2"), ("3", "3")]), body([("3", "1"), ("1", "2"), ("2", "3")]));
        assert_eq!(outcome(&mut Table::default(), &public, &own), (3, false), "{item}");
    }
}

#[test]
fn items_that_differ_or_look_alike_are_reported_and_not_paired() {
    for (public, own, pairs) in [
        (r#"{"ids":["@1","@2"]}"#, r#"{"ids":["@2","@1"]}"#, 0),
        (r#"{"ids":["@1","@2"]}"#, r#"{"ids":["@2"]}"#, 0),
        (r#"[{"id":"@1","n":1}]"#, r#"[{"id":"@2","n":2}]"#, 0),
        (r#"[{"id":"@1","n":1},{"id":"@2","n":2}]"#, r#"[{"id":"@2","n":2}]"#, 1),
        (
            r#"[{"id":"@1"},{"id":"@2"},{"id":"@3","n":3}]"#,
            r#"[{"id":"@3","n":3},{"id":"@2"},{"id":"@1"}]"#,
            1,
        ),
        (
            r#"{"0":{"id":"@1","n":1},"1":{"id":"@2","n":2}}"#,
            r#"{"0":{"id":"@2","n":2},"1":{"id":"@1","n":1}}"#,
            0,
        ),
        ("<r><Id>@1</Id><Id>@2</Id></r>", "<r><Id>@2</Id><Id>@1</Id></r>", 0),
    ] {
        assert_eq!(outcome(&mut Table::default(), public, own), (pairs, true), "{public}");
    }
}

#[test]
fn known_ids_tell_items_apart() {
    let mut table = Table::default();
    assert_eq!(outcome(&mut table, r#"{"id":"@1","n":1}"#, r#"{"id":"@1","n":2}"#), (1, false));
    assert_eq!(outcome(&mut table, r#"{"ids":["@1","@2"]}"#, r#"{"ids":["@2","@1"]}"#), (1, false));
    let (public, own) = (
        r#"[{"id":"@3","of":"@1"},{"id":"@4","of":"@2"}]"#,
        r#"[{"id":"@4","of":"@2"},{"id":"@3","of":"@1"}]"#,
    );
    assert_eq!(outcome(&mut table, public, own), (2, false));
}

#[test]
fn references_in_the_legacy_encoding_teach_the_same() {
    let json = b".\x12\x11\x8d>\x90\x8a\xf4\0\r\0public-id-oneK\xf1|\x98\xf49\xe2\x01\0\r\0public-id-two\
        IP\xbc\\\xd7\xfb\x18X\x10\x10\0public-base64+a=\xc6DV\x13\xbaq\x80\x1a\x12\x08\0s=public";
    let xml = b"\xbc\x9d;Nc\x18\x9b\xf3\0\r\0public-id-one\xc6DV\x13\xbaq\x80\x1a\x12\x08\0s=public";
    for (stored, body, count) in [
        (&json[..], r#"{"ids":["second-id-one","second-id-two"],"key":"second-base64+a="}"#, 4),
        (xml, "<r><n>1</n><Id>second-id-one</Id></r>", 2),
    ] {
        let (public, own) = (Values::decode(&Bytes::from(stored)), format!("Set-Cookie: s=second\n\n{body}"));
        let pairs = learn(&Table::default(), &public, &answer(&own), &[], &selection(), 1).pairs;
        assert_eq!(pairs.len(), count);
        assert!(pairs.iter().all(|pair| text(&pair.public).replace("public", "second") == pair.own));
    }
}

#[test]
fn an_answer_with_too_many_items_is_reported_and_not_stored() {
    let template = format!(r#"{{"ids":[{}"@1"]}}"#, r#"[[[[[[[[[["@1"]]]]]]]]]],"#.repeat(12_000));
    let (public, own) = (body_of("public", &template), body_of("own", &template));
    assert!(
        values(&public).encode().len() < 100 && comparison(&Table::default(), &public, &own).has_unselectable
    );
}
