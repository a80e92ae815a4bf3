//! Fields pair whole, whatever their alphabet.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::*;

fn field(value: &str) -> String {
    format!("\n\n{}", json!({ "rev": value }))
}

fn table_of(public: &str, own: &str) -> Table {
    let mut table = Table::default();
    teach(&mut table, "", &field(public), &field(own));
    table
}

#[test]
fn a_whole_value_is_found_in_any_spelling() {
    let table = table_of("v1:ab+cd/efgh==", "v1:/zy+xw&vu+t=");
    for (content, sent, received) in [
        (Content::Json, r#"["v1:ab\u002Bcd\/efgh=="]"#, r#"["v1:/zy+xw&vu+t="]"#),
        (Content::Form, r#"["v1:ab+cd/efgh=="]"#, r#"["v1:/zy+xw&vu+t="]"#),
        (Content::Xml, "<a>v1:ab&#43;cd&#x2F;efgh==</a>", "<a>v1:/zy+xw&amp;vu+t=</a>"),
        (Content::Form, "a=v1%3Aab%2bcd%2Fefgh%3D%3D&b", "a=v1%3A%2Fzy%2Bxw%26vu%2Bt%3D&b"),
        (Content::Json, r#""/a/v1:ab%2Bcd/efgh==""#, r#""/a/v1:/zy%2Bxw%26vu%2Bt=""#),
        (Content::Json, "xv1:ab+cd/efgh== v1:ab+cd/efgh==x", "xv1:ab+cd/efgh== v1:ab+cd/efgh==x"),
    ] {
        assert_eq!(text(table.escaped(ToNode, Some(content), sent.as_bytes())), received);
    }
    assert_eq!(text(table.header(ToNode, b"cookie", b"a=v1:ab+cd/efgh==")), "a=v1:/zy+xw&vu+t=");
    assert_eq!(
        text(table_of(PUBLIC, "line\nbreak: in").header(ToNode, b"a", PUBLIC.as_bytes())),
        "line%0Abreak: in"
    );
}

#[test]
fn a_token_within_a_field_is_translated_alone() {
    let table = table_of(&format!("mxc://host/{PUBLIC}"), &format!("mxc://host/{OWN}"));
    assert_eq!(
        (table.pairs().into_each().count(), table.get(ToNode, PUBLIC.as_bytes())),
        (1, Some(OWN.as_bytes()))
    );
}

#[test]
fn counters_and_values_from_the_request_do_not_pair_whole() {
    assert!(table_of("purchase-orders/17", "purchase-orders/18").is_empty());
    assert_eq!(
        teach(
            &mut Table::default(),
            "a=ab%2Bcd%2Fefgh%2Bij",
            &field("ab+cd/efgh+ij"),
            &field("zy+xw/vuts+rq")
        ),
        0
    );
}

proptest! {
    #[test]
    fn any_alphabet_is_translated_in_any_pieces(public in "[/+]?p[a-c+/=:\"\\\\ é\n&]{12,40}", own in "o[x-z+/=:\"\\\\ é\n&]{12,40}", size in 1usize..20) {
        let table = table_of(&public, &own);
        let (mut rewriter, mut out) = (Rewriter::new(ToNode, Some(Content::Json)), Vec::new());
        for part in json!([public, public]).to_string().replace('/', "\\/").as_bytes().chunks(size) {
            rewriter.feed(&table, part, false, &mut out);
        }
        // Nothing is held back that cannot begin a value, or events in a stream would be late.
        prop_assert_eq!(serde_json::from_slice::<serde_json::Value>(&out).unwrap(), json!([own, own]));
        let url = |value| format!("/a/{0}/b?c={0}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        prop_assert_eq!(text(table.url(ToClient, url(&own).as_bytes())), url(&public));
    }
}
