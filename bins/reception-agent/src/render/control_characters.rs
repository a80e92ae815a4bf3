//! Keeps the control characters of attributes and tags, such as line breaks, from becoming part of a file's
//! structure. Pure.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minijinja::{Environment, escape_formatter};
use reception::Service;

/// Whether an attribute or a tag of the instance has a control character.
pub(super) fn has_any(instance: &Service) -> bool {
    let mut attributes = instance.attributes.iter().flat_map(|(key, value)| [key, value]);
    attributes.any(|text| text.contains(char::is_control))
        || instance.tags().iter().any(|tag| tag.contains(char::is_control))
}

/// Writes each control character as an escape, such as `\n`.
pub(super) fn escaped(text: &str) -> String {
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
