//! Rules that select requests by method, path and query: which are reads, and which are harmless twice. Pure.

use std::borrow::Cow;

use http::Method;
use percent_encoding::percent_decode_str;
use regex::Regex;

/// Whether a request is a read or a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A read, which goes to one node.
    Read,
    /// A write, which goes to all nodes.
    Write,
}

/// Which requests are reads, and which are writes.
#[derive(Debug, Clone)]
pub struct Rules {
    /// The first match wins, and overrides the method lists.
    pub overrides: Vec<(Class, RequestRule)>,
    /// Methods of reads.
    pub reads: Vec<Method>,
    /// Methods of writes.
    pub writes: Vec<Method>,
    /// Whether the writes that match are harmless twice. The first match wins.
    pub idempotent: Vec<(bool, RequestRule)>,
    /// Whether all other writes are, and not only PUT, DELETE and PURGE.
    pub all_idempotent: bool,
}

impl Rules {
    /// Classifies a request; `None` if its method is on neither list.
    pub fn classify(&self, method: &Method, target: &str) -> Option<Class> {
        if let Some((class, _)) =
            self.overrides.iter().find(|(class, rule)| rule.matches(method, target, *class))
        {
            Some(*class)
        } else if self.reads.contains(method) {
            Some(Class::Read)
        } else {
            self.writes.contains(method).then_some(Class::Write)
        }
    }

    /// Whether a node that applies this write twice has the same data as one that applies it once.
    pub fn is_idempotent(&self, method: &Method, target: &str) -> bool {
        let declared = self.idempotent.iter().find(|(_, rule)| rule.matches(method, target, Class::Write));
        let by_method = matches!(method.as_str(), "PUT" | "DELETE" | "PURGE");
        declared.map_or(self.all_idempotent || by_method, |(is, _)| *is)
    }
}

/// One row of `reads.match`, `updates.match` or `translate.stored`.
#[derive(Debug, Clone)]
pub struct RequestRule {
    /// `None` for any method.
    pub method: Option<Method>,
    /// What the path begins with, as it was sent.
    pub prefix: String,
    /// The tests of the decoded target.
    pub patterns: Patterns,
}

impl RequestRule {
    /// Whether the rule applies to a request that it would make one of this class.
    pub fn matches(&self, method: &Method, target: &str, class: Class) -> bool {
        self.method.as_ref().is_none_or(|only| only == method)
            && path(target).starts_with(&self.prefix)
            && self.patterns.captures(target, class).is_some()
    }
}

/// A regular expression that must match a whole text.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If it is not a regular expression.
    pub fn new(text: &str) -> Result<Self, regex::Error> {
        // Alone first: `a)|(b` would otherwise escape from the anchors.
        Regex::new(text).and_then(|_| Regex::new(&format!(r"\A(?:{text})\z"))).map(Self)
    }

    /// Whether it matches all of `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

/// Tests of a target. They see it decoded, as the service does, so that no spelling takes a write around the log.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Patterns {
    /// For the normalized path.
    pub path: Option<Pattern>,
    /// A parameter that must match.
    pub query: Option<(String, Pattern)>,
    /// A parameter that must not.
    pub not_query: Option<(String, Pattern)>,
}

impl Patterns {
    /// What the path's pattern captures; `None` if the target fails a test.
    pub fn captures(&self, target: &str, class: Class) -> Option<Vec<String>> {
        // Nobody knows which of several values a service takes, so in doubt a request is a write.
        let holds = |(name, pattern): &(String, Pattern), for_all: bool| {
            let mut matched = parameter(target, name).map(|value| pattern.is_match(&value)).peekable();
            matched.peek().is_some() && if for_all { matched.all(|is| is) } else { matched.any(|is| is) }
        };
        if self.query.as_ref().is_some_and(|test| !holds(test, class == Class::Read))
            || self.not_query.as_ref().is_some_and(|test| holds(test, class == Class::Write))
        {
            return None;
        }
        let Some(Pattern(pattern)) = &self.path else { return Some(Vec::new()) };
        let path = normalized(path(target));
        let captures = pattern.captures(if path.is_empty() { "/" } else { &path })?;
        Some(captures.iter().skip(1).flatten().map(|capture| capture.as_str().to_owned()).collect())
    }
}

/// The path of a target in origin form.
pub fn path(target: &str) -> &str {
    target.split(['?', '#']).next().unwrap_or_default()
}

/// A path percent-decoded, with dot segments resolved (RFC 3986, 5.2.4), and without empty segments and a
/// trailing slash. The root is empty.
pub fn normalized(path: &str) -> Cow<'_, str> {
    if path.starts_with('/') && !path.contains(['%', '\0']) && !path.contains("//") && !path.contains("/.") {
        return Cow::Borrowed(path.strip_suffix('/').unwrap_or(path));
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut kept: Vec<&str> = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            other => kept.push(other),
        }
    }
    kept.iter().flat_map(|segment| ["/", segment]).collect()
}

/// The decoded values of a parameter.
fn parameter<'a>(target: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let decoded = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let query = target.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(move |(own, _)| decoded(own) == name).map(move |(_, value)| decoded(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_normalized_path() {
        let patterns = Patterns { path: Pattern::new("/(.*)/fetch|/").ok(), ..Patterns::default() };
        let captures = |target| patterns.captures(target, Class::Read);
        for target in ["/a/fetch", "/a/fetch/?x=1", "/%61//b/../fetch"] {
            assert_eq!(captures(target), Some(vec!["a".to_owned()]), "{target}");
        }
        for target in ["/a/push?x=/fetch", "/a/fetch/../push", "/a/fetch/push", "/a/push#/fetch"] {
            assert_eq!(captures(target), None, "{target}");
        }
        assert!(captures("/").is_some() && Pattern::new("a)|(b").is_err());
    }

    #[test]
    fn a_request_is_a_read_only_if_every_value_of_the_parameter_says_so() {
        let test = |pattern| Some(("q".to_owned(), Pattern::new(pattern).unwrap()));
        let patterns = Patterns { path: None, query: test("get .*"), not_query: test(".* into .*") };
        let is = |class, query: &str| patterns.captures(&format!("/?{query}"), class).is_some();
        assert!(is(Class::Read, "a=1&q=get+x&%71=get%20y"));
        for query in ["", "x=get+x", "q=get+x&%71=drop", "q=get+x&q=get+x+into+y"] {
            assert!(!is(Class::Read, query), "{query}");
        }
        assert!(is(Class::Write, "q=drop&q=get+x") && !is(Class::Write, "q=drop"));
    }
}
