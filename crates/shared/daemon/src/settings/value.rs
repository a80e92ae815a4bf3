//! Parses and validates a string or a file node as the value of a setting.
use std::time::Duration;

use http_fetch::url::{has_keywords, masked};

use super::address::is_host;
use super::duration::{format_duration, parse_duration};
use super::file::{Content, Node};
use super::setting::{Kind, Setting};
use super::size::{format_size, parse_size};
use super::values::Value;

/// Parses a flag, a variable, a default or a string from a file. Callers handle lists themselves.
pub(crate) fn from_text(setting: &Setting, text: &str) -> Result<Value, String> {
    let translated = setting.compat.and_then(|translate| translate(text));
    let text = translated.as_deref().unwrap_or(text);
    match setting.kind {
        Kind::Switch => switch(text).map(Value::Switch),
        Kind::Text | Kind::Texts | Kind::Tables(_) => Ok(Value::Text(text.to_owned())),
        Kind::Integer { .. } => match text.trim().parse() {
            Ok(number) => integer(setting, number),
            Err(_) => Err(format!("'{text}' is not a whole number{}", bounds(setting))),
        },
        Kind::Number => match text.trim().parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(Value::Number(number)),
            _ => Err(format!("'{text}' is not a number")),
        },
        Kind::Duration { .. } => {
            let duration = parse_duration(text, setting.bare_unit).map_err(|error| error.to_string())?;
            checked_duration(setting, duration)
        }
        Kind::Size { .. } => checked_size(setting, parse_size(text).map_err(|error| error.to_string())?),
        Kind::Choice(words) => choice(words, text),
        Kind::Host if is_host(text) => Ok(Value::Text(text.to_owned())),
        Kind::Host => Err(format!("'{text}' is not a host name or an IP address")),
        Kind::Address => {
            text.parse().map(Value::Address).map_err(|error: super::AddressError| error.to_string())
        }
        Kind::Path if text.is_empty() => Err("is empty; name a file or directory".to_owned()),
        Kind::Path => Ok(Value::Text(text.to_owned())),
        Kind::Url => url(setting, text),
        Kind::Regex => match regex::Regex::new(text) {
            Ok(_) => Ok(Value::Text(text.to_owned())),
            Err(error) => {
                Err(format!("'{text}' is not a regular expression: {}", one_line(&error.to_string())))
            }
        },
    }
}

/// Parses a scalar value from a file. Lists are handled elsewhere, because each item can have its own
/// problem.
pub(crate) fn from_node(setting: &Setting, node: &Node) -> Result<Value, String> {
    // A flag or variable identifies the setting, but a line number does not.
    let named = |message: String| format!("{}: {message}", setting.key);
    match (&node.content, setting.kind) {
        (Content::Text(text), kind) if !kind.is_list() => match kind {
            // In a file, a quoted boolean or number is a mistake that other parsers would reject.
            Kind::Switch | Kind::Integer { .. } | Kind::Number if setting.compat.is_none() => {
                Err(wrong_kind(setting, &node.content))
            }
            _ => from_text(setting, text).map_err(named),
        },
        (Content::Switch(on), Kind::Switch) => Ok(Value::Switch(*on)),
        (Content::Integer(number), Kind::Integer { .. }) => integer(setting, *number).map_err(named),
        (Content::Integer(number), Kind::Number) => Ok(Value::Number(*number as f64)),
        (Content::Number(number), Kind::Number) if number.is_finite() => Ok(Value::Number(*number)),
        (Content::Integer(number), Kind::Duration { .. } | Kind::Size { .. }) => {
            from_text(setting, &number.to_string()).map_err(named)
        }
        (content, _) => Err(wrong_kind(setting, content)),
    }
}

pub(crate) fn wrong_kind(setting: &Setting, content: &Content) -> String {
    let expected = match setting.kind {
        Kind::Switch => "true or false",
        Kind::Integer { .. } => "a whole number",
        Kind::Number => "a number",
        Kind::Duration { .. } => "a duration such as \"10s\"",
        Kind::Size { .. } => "a size such as \"64MiB\"",
        Kind::Texts => "a list of strings",
        Kind::Tables(_) => "an array of tables",
        _ => "a string in quotes",
    };
    format!("'{}' must be {expected}, not {}", setting.key, content.noun())
}

fn switch(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" | "" => Ok(false),
        _ => Err(format!("'{text}' is neither true nor false")),
    }
}

fn bounds(setting: &Setting) -> String {
    match setting.kind {
        Kind::Integer { min, max: i64::MAX } => format!(" of at least {min}"),
        Kind::Integer { min, max } => format!(" between {min} and {max}"),
        _ => String::new(),
    }
}

fn integer(setting: &Setting, number: i64) -> Result<Value, String> {
    match setting.kind {
        Kind::Integer { min, max } if (min..=max).contains(&number) => Ok(Value::Integer(number)),
        _ => Err(format!("{number} is not a whole number{}", bounds(setting))),
    }
}

fn checked_duration(setting: &Setting, duration: Duration) -> Result<Value, String> {
    let Kind::Duration { min, max } = setting.kind else { return Ok(Value::Duration(duration)) };
    let given = format_duration(duration);
    if duration < min {
        return Err(format!("{given} is too short, the minimum is {}", format_duration(min)));
    }
    if duration > max {
        return Err(format!("{given} is too long, the maximum is {}", format_duration(max)));
    }
    Ok(Value::Duration(duration))
}

fn checked_size(setting: &Setting, bytes: u64) -> Result<Value, String> {
    let Kind::Size { min, max } = setting.kind else { return Ok(Value::Size(bytes)) };
    let given = format_size(bytes);
    if bytes < min {
        return Err(format!("{given} is too small, the minimum is {}", format_size(min)));
    }
    if bytes > max {
        return Err(format!("{given} is too large, the maximum is {}", format_size(max)));
    }
    Ok(Value::Size(bytes))
}

fn choice(words: &[&str], text: &str) -> Result<Value, String> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(text.trim()));
    match found {
        Some(word) => Ok(Value::Text((*word).to_owned())),
        None => Err(format!("'{text}' is not one of {}", words.join(", "))),
    }
}

fn url(setting: &Setting, text: &str) -> Result<Value, String> {
    let scheme = text.split_once(':').map_or("", |(scheme, _)| scheme);
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
    let starts = scheme.starts_with(|c: char| c.is_ascii_alphabetic());
    // What follows `file:` is a plain path, not percent-encoded.
    let spaced = !scheme.eq_ignore_ascii_case("file") && text.contains(char::is_whitespace);
    // A lock store, whose own parser follows, may have this form.
    let is_postgres = setting.key == "lock" && (has_keywords(text) || scheme.starts_with("postgres"));
    if !is_postgres && (!starts || !scheme.chars().all(good) || spaced) {
        let shown = masked(text);
        return Err(format!("'{shown}' is not a URL; write it as SCHEME://HOST:PORT"));
    }
    Ok(Value::Text(text.to_owned()))
}

fn one_line(text: &str) -> String {
    text.lines().last().unwrap_or("").trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(kind: Kind, text: &str) -> String {
        from_text(&Setting::new("k", kind, ""), text).unwrap_err()
    }

    #[test]
    fn messages_name_value_and_bounds() {
        assert_eq!(error(Kind::PORT, "70000"), "70000 is not a whole number between 0 and 65535");
        assert_eq!(error(Kind::COUNT, "x"), "'x' is not a whole number of at least 1");
        assert_eq!(error(Kind::WAIT, "0s"), "0s is too short, the minimum is 1ms");
        assert_eq!(error(Kind::Choice(&["first", "all"]), "most"), "'most' is not one of first, all");
        assert_eq!(error(Kind::Host, "ho st"), "'ho st' is not a host name or an IP address");
        assert!(error(Kind::Regex, "(").starts_with("'(' is not a regular expression: "));
        assert!(error(Kind::Url, "host:port/ x").contains("not a URL"));
        assert!(error(Kind::Url, "redis://host/a b").contains("not a URL"));
    }

    #[test]
    fn a_path_behind_file_may_have_spaces() {
        let setting = Setting::new("log", Kind::Url, "");
        assert!(
            matches!(from_text(&setting, "file:/a b/log"), Ok(Value::Text(url)) if url == "file:/a b/log")
        );
    }

    #[test]
    fn choices_take_any_case_and_give_the_declared_word() {
        let setting = Setting::new("k", Kind::Choice(&["first", "all"]), "");
        assert!(matches!(from_text(&setting, "ALL"), Ok(Value::Text(word)) if word == "all"));
    }

    #[test]
    fn a_legacy_form_is_translated_first() {
        let setting = Setting::new("k", Kind::Choice(&["users"]), "")
            .compat(|text| (text == "LDAP-off").then(|| "users".to_owned()));
        assert!(matches!(from_text(&setting, "LDAP-off"), Ok(Value::Text(word)) if word == "users"));
    }

    #[test]
    fn passwords_are_hidden() {
        assert_eq!(masked("redis://:p@h:1/0?x=y"), "redis://:***@h:1/0?x=y");
        assert_eq!(masked("redis://:a/b@h:1"), "redis://:***@h:1");
        assert_eq!(masked("http://h/"), "http://h/");
    }
}
