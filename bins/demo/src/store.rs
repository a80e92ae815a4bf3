//! The in-memory store. Deterministic: the same sequence of writes gives the same state and results.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

/// Keys and values, sorted by key.
#[derive(Debug, Default)]
pub(crate) struct Store(BTreeMap<String, Bytes>);

impl Store {
    /// Sets a value; true when the key is new.
    pub(crate) fn put(&mut self, key: String, value: Bytes) -> bool {
        self.0.insert(key, value).is_none()
    }

    /// The value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<Bytes> {
        self.0.get(key).cloned()
    }

    /// Removes a key; false if it did not exist.
    pub(crate) fn delete(&mut self, key: &str) -> bool {
        self.0.remove(key).is_some()
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Every key and value, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_ref()))
    }

    /// True when the key has a value.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// All entries, sorted. Non-UTF-8 values appear as `{"hex": "..."}`, so equal dumps mean equal states.
    pub(crate) fn dump(&self) -> Value {
        Value::Object(self.iter().map(|(key, value)| (key.to_owned(), show(value))).collect())
    }
}

/// Encodes a value as JSON: a string, or `{"hex": "..."}` if it is not UTF-8.
pub(crate) fn show(value: &[u8]) -> Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => {
            let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({ "hex": hex })
        }
    }
}

/// The inverse of [`show`].
pub(crate) fn from_shown(shown: &Value) -> Option<Bytes> {
    if let Some(text) = shown.as_str() {
        return Some(Bytes::copy_from_slice(text.as_bytes()));
    }
    let hex = shown["hex"].as_str()?;
    let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
    bytes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_can_be_read_back() {
        for value in [&b"text"[..], b"", b"\xff\x00"] {
            assert_eq!(from_shown(&show(value)).unwrap(), value);
        }
        assert_eq!(from_shown(&serde_json::json!({"hex": "f"})), None);
        assert_eq!(from_shown(&serde_json::json!(7)), None);
    }

    #[test]
    fn writes_answer_whether_they_changed_anything() {
        let mut store = Store::default();
        assert!(store.put("b".to_owned(), "1".into()));
        assert!(!store.put("b".to_owned(), "2".into()));
        assert!(store.put("a".to_owned(), Bytes::from_static(&[0xff])));
        assert_eq!(store.dump().to_string(), r#"{"a":{"hex":"ff"},"b":"2"}"#);
        assert_eq!((store.delete("a"), store.delete("a"), store.len()), (true, false, 1));
    }
}
