//! The defaults of settings.
use super::setting::Kind;
use super::value;
use super::values::{Entry, Source, Value, Values};

/// Gives each setting without a value its default. That includes settings whose value was invalid, so that
/// later checks can still run.
pub(super) fn fill_defaults(values: &mut Values) {
    for setting in values.settings.clone() {
        let Some(text) = setting.default.filter(|_| !values.entries.contains_key(setting.key)) else {
            continue;
        };
        let value = match setting.kind {
            Kind::Texts => Ok(Value::Texts(text.split_whitespace().map(str::to_owned).collect())),
            _ => value::from_text(setting, text),
        };
        match value {
            Ok(value) => values.entries.insert(setting.key, Entry { value, source: Source::Default }),
            Err(message) => panic!("the default of setting '{}' is invalid: {message}", setting.key),
        };
    }
}
