//! Reads the rules that select requests: reads and writes, and orders.

use std::str::FromStr;

use daemon::settings::{Key, Problems, Row, Values, key};
use http::Method;

use crate::ordering::{OrderRule, Ordering, OrderingRules};
use crate::rules::{Class, Pattern, Patterns, RequestRule, Rules};

pub(super) fn ordering(values: &Values, problems: &mut Problems) -> Option<OrderingRules> {
    let ordering = |values: &Values, key: Key| {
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
        let (prefix, patterns) = (path_prefix(values, problems)?, patterns(values, problems)?);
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
    let mut listed = |key: Key| -> Option<Vec<Method>> {
        let parsed = values.texts(key).into_iter().map(|name| Method::from_str(&name).map_err(|_| name));
        let parsed: Result<_, _> = parsed.collect();
        parsed.map_err(|name| problems.report(values, key, format!("'{name}' is not a method"))).ok()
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

pub(super) fn request_rule(row: &Row, problems: &mut Problems) -> Option<RequestRule> {
    let Row::Table(values) = row else {
        problems.at(&row.place(), "write it as a table with method and path");
        return None;
    };
    let method = values.opt_text(key!("method")).map(|name| Method::from_str(&name)).transpose();
    let method = method.map_err(|error| problems.report(values, key!("method"), error.to_string())).ok()?;
    Some(RequestRule {
        method,
        prefix: path_prefix(values, problems)?,
        patterns: patterns(values, problems)?,
    })
}

fn path_prefix(values: &Values, problems: &mut Problems) -> Option<String> {
    let prefix = values.opt_text(key!("path")).unwrap_or_else(|| "/".to_owned());
    if !prefix.starts_with('/') {
        problems.report(values, key!("path"), format!("'{prefix}' does not begin with a slash"));
        return None;
    }
    Some(prefix)
}

fn patterns(values: &Values, problems: &mut Problems) -> Option<Patterns> {
    fn optional<T>(
        values: &Values,
        key: Key,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, (Key, String)> {
        values.opt_text(key).map(|text| parse(&text)).transpose().map_err(|message| (key, message))
    }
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
