//! Finds the protections that a reload removes, such as a token or all peers.
use super::setting::Setting;
use super::values::{Value, Values};

/// One warning for each protection that `old` has and `new` lacks.
pub(crate) fn lost_protections(old: &Values, new: &Values) -> Vec<String> {
    let warning = |setting: &&Setting| match (is_in_use(old, setting), is_in_use(new, setting)) {
        (true, false) => Some(format!("the reload removed '{}': {}", setting.key, setting.if_removed?)),
        (false, true) => Some(format!("the reload set '{}': {}", setting.key, setting.if_added?)),
        _ => None,
    };
    new.settings.iter().filter_map(warning).collect()
}

fn is_in_use(values: &Values, setting: &Setting) -> bool {
    values.entries.get(setting.key).is_some_and(|entry| match &entry.value {
        Value::Switch(on) => *on,
        Value::Rows(rows) => !rows.is_empty(),
        Value::Text(text) => setting.default != Some(text),
        _ => true,
    })
}
