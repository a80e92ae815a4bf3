//! Keeps the control characters of attributes and tags, such as line breaks, from becoming part of a file's
//! structure. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minijinja::{Environment, escape_formatter};
use reception::Service;

/// Which texts of the instances a template gets as escapes.
#[derive(Clone, Debug)]
pub(super) enum Escaping<'a> {
    Nothing,
    /// All keys and tags, and the values of all attributes but these.
    AllBut(BTreeSet<&'a str>),
}

impl Escaping<'_> {
    /// A key or a tag, as the template gets it.
    pub(super) fn name(&self, text: &str) -> String {
        if matches!(self, Self::Nothing) { text.to_owned() } else { escaped(text) }
    }

    /// The value of an attribute, as the template gets it.
    pub(super) fn value(&self, key: &str, text: &str) -> String {
        match self {
            Self::AllBut(spared) if !spared.contains(key) => escaped(text),
            _ => text.to_owned(),
        }
    }

    /// Whether it changes any text of this instance.
    pub(super) fn changes(&self, instance: &Service) -> bool {
        let is_changed =
            |(key, value): (&String, &String)| self.name(key) != *key || self.value(key, value) != *value;
        instance.attributes.iter().any(is_changed) || instance.tags().iter().any(|tag| self.name(tag) != *tag)
    }
}

/// The attributes that have a control character in the value of any instance.
pub(super) fn attributes_with_any<'a>(instances: impl Iterator<Item = &'a Service>) -> BTreeSet<&'a str> {
    let attributes = instances.flat_map(|instance| &instance.attributes);
    attributes.filter(|(_, value)| value.contains(char::is_control)).map(|(key, _)| key.as_str()).collect()
}

/// Writes each control character as an escape, such as `\n`.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Counts the control characters in the values that a template prints, unless it has marked them as `safe`.
pub(super) fn count_printed(environment: &mut Environment<'_>) -> Arc<AtomicUsize> {
    let printed = Arc::new(AtomicUsize::new(0));
    let counter = printed.clone();

    environment.set_formatter(move |output, state, value| {
        if let Some(text) = value.as_str().filter(|_| !value.is_safe()) {
            counter.fetch_add(text.matches(char::is_control).count(), Ordering::Relaxed);
        }
        escape_formatter(output, state, value)
    });
    printed
}
