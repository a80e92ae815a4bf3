//! Validates a response against an OpenAPI schema. Supports only the keywords that our documents use.

use serde_json::Value;

/// Every mismatch between `value` and `schema`, with its location. `$ref` is resolved in `document`.
pub(crate) fn differences(document: &Value, schema: &Value, value: &Value) -> Vec<String> {
    let mut found = Vec::new();
    look(document, schema, value, "answer", &mut found);
    found
}

fn look(document: &Value, schema: &Value, value: &Value, at: &str, found: &mut Vec<String>) {
    if let Some(path) = schema["$ref"].as_str() {
        let target = document.pointer(path.trim_start_matches('#'));
        return look(document, target.unwrap_or_else(|| panic!("{path} is nowhere")), value, at, found);
    }
    if value.is_null() && (schema["nullable"] == true || schema["type"].is_null()) {
        return;
    }
    let fits = match schema["type"].as_str() {
        None => return,
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some("number") => value.is_number(),
        Some("boolean") => value.is_boolean(),
        Some(other) => panic!("the document has a type {other}"),
    };
    if !fits {
        return found.push(format!("{at}: {value} is no {}", schema["type"]));
    }
    if schema["enum"].as_array().is_some_and(|words| !words.contains(value)) {
        found.push(format!("{at}: {value} is none of {}", schema["enum"]));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        look(document, &schema["items"], item, &format!("{at}[{index}]"), found);
    }
    let Some(object) = value.as_object() else { return };
    for key in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if !object.contains_key(key) {
            found.push(format!("{at} has no {key}"));
        }
    }
    for (key, inner) in object {
        match (schema["properties"].get(key), schema.get("additionalProperties")) {
            (Some(known), _) | (None, Some(known)) => {
                look(document, known, inner, &format!("{at}.{key}"), found)
            }
            (None, None) if schema.get("properties").is_some() => {
                found.push(format!("{at}.{key} is not described"))
            }
            (None, None) => {}
        }
    }
}

#[test]
fn each_kind_of_difference_is_found() {
    let document: Value = serde_json::from_str(
        r##"{"components":{"schemas":{"Id":{"type":"integer"}}},
            "schema":{"type":"object","required":["id"],"properties":{
                "id":{"$ref":"#/components/schemas/Id"},"kind":{"type":"string","enum":["a"]},
                "all":{"type":"array","items":{"type":"boolean","nullable":true}},
                "by":{"type":"object","additionalProperties":{"type":"number"}}}}}"##,
    )
    .unwrap();
    let count =
        |text: &str| differences(&document, &document["schema"], &serde_json::from_str(text).unwrap()).len();
    assert_eq!(count(r#"{"id":1,"kind":"a","all":[true,null],"by":{"x":1.5}}"#), 0);
    for wrong in [
        "[]",
        "{}",
        r#"{"id":1.5}"#,
        r#"{"id":1,"kind":"b"}"#,
        r#"{"id":1,"all":[1]}"#,
        r#"{"id":1,"by":{"x":""}}"#,
        r#"{"id":1,"more":1}"#,
        r#"{"id":null}"#,
    ] {
        assert_eq!(count(wrong), 1, "{wrong}");
    }
}
