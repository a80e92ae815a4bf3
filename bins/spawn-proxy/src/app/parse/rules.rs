//! Reads the rules that select requests: reads and writes, and orders.

use std::str::FromStr;

use daemon::settings::{Key, Problems, Row, Values, key, read_as};
use http::Method;
use regex::bytes::Regex;

use crate::config::ordering::{OrderRule, Ordering, OrderingRules};
use crate::config::rules::{Class, Pattern, Patterns, RequestRule, Rules};

pub(super) fn ordering(values: &Values, problems: &mut Problems) -> Option<OrderingRules> {
    let ordering = |values: &Values, key: Key<read_as::Choice>| {
        Some(match values.opt_choice(key)?.as_ref() {
            "causal" => Ordering::Causal,
            "path" => Ordering::Path,
            _ => Ordering::Global,
        })
    };
    let mut apart: Vec<OrderRule> = Vec::new();
    for row in values.tables(key!("updates.order")) {
        let Row::Table(values) = row else {
            problems.at(&row.place(), "write it as a table with path and ordering");
            return None;
        };
        let (prefix, patterns) = (path_prefix(values, true, problems)?, patterns(values, problems)?);
        if !values.is_set(key!("path")) && patterns == Patterns::default() {
            problems.at(&row.place(), "a path is required, such as path = \"/logs\", or a pattern");
            return None;
        }
        let rule = OrderRule { patterns, ..OrderRule::below(&prefix, ordering(values, key!("ordering"))?) };
        if !row.is_from_profile()
            && apart.iter().any(|known| known.path == rule.path && known.patterns == rule.patterns)
        {
            problems.at(&row.place(), format!("{prefix} is listed twice: list each path once"));
            return None;
        }
        apart.push(rule);
    }
    Some(OrderingRules { general: ordering(values, key!("updates.ordering"))?, apart })
}

pub(super) fn rules(values: &Values, problems: &mut Problems) -> Option<Rules> {
    let (reads, writes) = methods(values, problems)?;
    let rows = |key, class| values.tables(key).iter().map(move |row| (class, row));
    let mut rows: Vec<_> =
        rows(key!("reads.match"), Class::Read).chain(rows(key!("updates.match"), Class::Write)).collect();
    rows.sort_by_key(|(_, row)| row.is_from_profile());
    let (mut overrides, mut idempotent) = (Vec::new(), Vec::new());
    for (class, row) in rows {
        let rule = request_rule(row, problems)?;
        if let (Class::Write, Row::Table(values)) = (class, row) {
            idempotent.extend(values.opt_switch(key!("idempotent")).map(|is| (is, rule.clone())));
        }
        overrides.push((class, rule));
    }
    Some(Rules {
        overrides,
        reads,
        writes,
        idempotent,
        all_idempotent: values.switch(key!("updates.idempotent")),
    })
}

/// The methods of reads and of writes. One that the user lists leaves the other list's default.
fn methods(values: &Values, problems: &mut Problems) -> Option<(Vec<Method>, Vec<Method>)> {
    let mut listed = |key: Key<read_as::Texts>| -> Option<Vec<Method>> {
        values.texts(key).iter().for_each(|name| check_method(values, key.untyped(), name, problems));
        let parsed = values.texts(key).into_iter().map(|name| Method::from_str(&name).map_err(|_| name));
        let parsed: Result<_, _> = parsed.collect();
        parsed
            .map_err(|name| problems.report(values, key.untyped(), format!("'{name}' is not a method")))
            .ok()
    };
    let (reads, writes) = (listed(key!("reads.methods")), listed(key!("updates.methods")));
    let (mut reads, mut writes) = (reads?, writes?);
    if !values.is_set(key!("reads.methods")) {
        reads.retain(|method| !writes.contains(method));
    } else if !values.is_set(key!("updates.methods")) {
        writes.retain(|method| !reads.contains(method));
    } else if let Some(both) = reads.iter().find(|method| writes.contains(method)) {
        let message = format!("{both} is in reads.methods too: a method is one or the other");
        problems.report(values, key!("updates.methods"), message);
        return None;
    }
    Some((reads, writes))
}

pub(super) fn request_rules(
    values: &Values,
    key: Key<read_as::Tables>,
    problems: &mut Problems,
) -> Option<Vec<RequestRule>> {
    values.tables(key).iter().map(|row| request_rule(row, problems)).collect()
}

pub(super) fn compared_bodies(values: &Values, problems: &mut Problems) -> Option<Vec<(RequestRule, Regex)>> {
    let compared = |row| {
        let rule = request_rule(row, problems)?;
        let Row::Table(values) = row else { return None };
        let parts = Regex::new(values.opt_text(key!("parts")).as_deref().unwrap_or("(?s-u).+"));
        Some((rule, parts.map_err(|error| problems.report(values, key!("parts"), error.to_string())).ok()?))
    };
    values.tables(key!("updates.compare-body")).iter().map(compared).collect()
}

fn request_rule(row: &Row, problems: &mut Problems) -> Option<RequestRule> {
    let Row::Table(values) = row else {
        problems.at(&row.place(), "write it as a table with method and path");
        return None;
    };
    let method = values.opt_text(key!("method")).map(|name| Method::from_str(&name)).transpose();
    let method = method.map_err(|error| problems.report(values, key!("method"), error.to_string())).ok()?;
    if let Some(method) = &method {
        check_method(values, key!("method"), method.as_str(), problems);
    }
    Some(RequestRule {
        method,
        prefix: path_prefix(values, false, problems)?,
        patterns: patterns(values, problems)?,
    })
}

fn path_prefix(values: &Values, is_decoded: bool, problems: &mut Problems) -> Option<String> {
    let prefix = values.opt_text(key!("path")).unwrap_or_else(|| "/".to_owned());
    if !prefix.starts_with('/') {
        problems.report(values, key!("path"), format!("'{prefix}' does not begin with a slash"));
        return None;
    }
    check_prefix(values, key!("path"), &prefix, is_decoded, problems);
    Some(prefix)
}

/// Warns of a prefix that no ordinary request has. It is no error, since a path may hold almost any character.
/// `is_decoded` says that it is compared with the decoded path.
pub(super) fn check_prefix(
    values: &Values,
    key: Key,
    prefix: &str,
    is_decoded: bool,
    problems: &mut Problems,
) {
    let why = if prefix.contains(['*', '{', '<', '[', '^', '|', '\\'])
        || prefix.contains("/:")
        || prefix.contains(".+")
        || prefix.ends_with('$')
    {
        "a path is a literal prefix, so end it before the wildcard or placeholder"
    } else if prefix.contains(['?', '#']) {
        "a path is compared without its query and fragment, so leave them out"
    } else if prefix.trim_end() != prefix {
        "remove the white space at its end"
    } else if !is_decoded && !prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
        "a path is compared as clients send it, so percent-encode it, such as %20 for a space"
    } else if !is_decoded && ["//", "/./", "/../"].iter().any(|segment| prefix.contains(segment)) {
        "remove its empty and dot segments"
    } else {
        return;
    };
    problems.warn(
        values,
        key,
        format!("'{prefix}' will not match the requests that it seems to name: {why}"),
    );
}

/// Warns of the plain ways in which a pattern misses every normalized path.
fn check_pattern(values: &Values, problems: &mut Problems) {
    let Some(pattern) = values.opt_text(key!("pattern")).filter(|pattern| !pattern.contains('|')) else {
        return;
    };
    let inner = pattern.trim_start_matches('^').trim_end_matches('$');
    let why = if inner.chars().next().is_none_or(|first| first.is_alphanumeric() || "_ ".contains(first)) {
        "it must match the whole path, so begin it with / or .*"
    } else if inner.ends_with(['/', ' '])
        && !Pattern::new(&pattern).is_ok_and(|pattern| pattern.is_match("/"))
    {
        "a path is compared without a slash or a space at its end, so remove it"
    } else if inner.ends_with("/*") {
        "it is a regular expression, so write /.* for all that is below a path"
    } else if inner.contains(r"\?") && !inner.contains(['(', '[']) {
        "a path is compared without its query, so use query = 'NAME=PATTERN'"
    } else {
        return;
    };
    problems.warn(
        values,
        key!("pattern"),
        format!("'{pattern}' will not match the requests that it seems to name: {why}"),
    );
}

/// Warns of a method that no client sends.
fn check_method(values: &Values, key: Key, name: &str, problems: &mut Problems) {
    if name.contains(|letter: char| letter.is_lowercase() || "*|".contains(letter)) {
        problems.warn(
            values,
            key,
            format!(
                "'{name}' will not match the requests that it seems to name: write one method, in capitals"
            ),
        );
    }
}

fn patterns(values: &Values, problems: &mut Problems) -> Option<Patterns> {
    fn optional<T>(
        values: &Values,
        key: Key<read_as::Text>,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, (Key, String)> {
        values.opt_text(key).map(|text| parse(&text)).transpose().map_err(|message| (key.untyped(), message))
    }
    check_pattern(values, problems);
    let pattern = |text: &str| Pattern::new(text).map_err(|error| error.to_string());
    let parameter = |text: &str| match text.split_once('=').filter(|(name, _)| !name.is_empty()) {
        Some((name, value)) => Ok((name.to_owned(), pattern(value)?)),
        None => Err(format!("'{text}' names no parameter: write NAME=PATTERN, such as 'action=get|list'")),
    };
    let all = || {
        Ok(Patterns {
            path: optional(values, key!("pattern"), pattern)?,
            query: optional(values, key!("query"), parameter)?,
            not_query: optional(values, key!("not-query"), parameter)?,
        })
    };
    all().map_err(|(key, message): (Key, String)| problems.report(values, key, message)).ok()
}
