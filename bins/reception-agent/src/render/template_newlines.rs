//! Whitespace control for templates: a line with only tags produces no output, and every other line keeps its
//! newline. Pure.
//!
//! The engine can only drop the newline after every tag or after none. So on a line that also has content,
//! the tags at either end are marked with `+`, which preserves the whitespace there. On a line with only
//! tags, the blanks between and after them are removed, because the engine would keep them. Line numbers do
//! not change.

use std::borrow::Cow;
use std::ops::Range;

/// A range of the source and its replacement.
type Edit = (Range<usize>, &'static str);

/// Applies these edits. A source with an unclosed tag is returned unchanged, and the engine reports the
/// error.
pub fn keep_lines(source: &str) -> Cow<'_, str> {
    let mut edits = Vec::new();
    if find_edits(source, &mut edits).is_none() || edits.is_empty() {
        return source.into();
    }
    let (mut text, mut from) = (String::with_capacity(source.len() + edits.len()), 0);
    for (part, new) in edits {
        text.push_str(&source[from..part.start]);
        text.push_str(new);
        from = part.end;
    }
    text.push_str(&source[from..]);
    text.into()
}

/// One output line. Its tags may span several source lines.
#[derive(Default)]
struct OutputLine {
    has_content: bool,
    has_tag: bool,
    /// The text around its tags: only blanks, unless the line has content.
    texts: Vec<Range<usize>>,
    /// The blanks are intentional: a tag is already marked with `+`, or they are a block's only content.
    keeps_blanks: bool,
    /// Where to insert `+` in the leading tag.
    first: Option<usize>,
    /// Where to insert `+` in the trailing tag, if the newline directly follows it.
    last: Option<usize>,
}

impl OutputLine {
    /// Consumes literal text that starts at offset `at`.
    fn text(&mut self, text: &str, mut at: usize, edits: &mut Vec<Edit>) {
        for (index, line) in text.split('\n').enumerate() {
            if index > 0 {
                self.end(edits);
            }
            let part = line.strip_suffix('\r').unwrap_or(line);
            if !part.is_empty() {
                self.last = None;
                self.texts.push(at..at + part.len());
            }
            self.has_content |= !part.trim().is_empty();
            at += line.len() + 1;
        }
    }

    fn tag(&mut self, source: &str, start: usize, end: usize) {
        let marked = |at: usize| matches!(source.as_bytes().get(at), Some(b'-' | b'+'));
        if !self.has_content && !self.has_tag && !marked(start + 2) {
            self.first = Some(start + 2);
        }
        self.has_tag = true;
        self.keeps_blanks |= [start + 2, end - 3].iter().any(|at| source.as_bytes()[*at] == b'+');
        self.last = (!marked(end - 3)).then_some(end - 2);
    }

    fn end(&mut self, edits: &mut Vec<Edit>) {
        let line = std::mem::take(self);
        if line.has_content {
            edits.extend(line.first.into_iter().chain(line.last).map(|at| (at..at, "+")));
        } else if line.has_tag && !line.keeps_blanks {
            edits.extend(line.texts.into_iter().map(|blanks| (blanks, "")));
        }
    }
}

fn find_edits(source: &str, edits: &mut Vec<Edit>) -> Option<()> {
    let (mut at, mut line, mut raw, mut opened) = (0, OutputLine::default(), false, "");
    while let Some(start) = next_tag(source, at, raw) {
        line.text(&source[at..start], at, edits);
        let kind = source.as_bytes()[start + 1];
        let end = if kind == b'#' {
            start + 2 + source[start + 2..].find("#}")? + 2
        } else {
            tag_end(source, start)?
        };
        if kind == b'{' {
            (line.has_content, line.last) = (true, None);
        } else {
            let word = word(source, start);
            // In `{% if b %} {% endif %}` the blank is the intended output.
            line.keeps_blanks |= line.has_tag && word.strip_prefix("end") == Some(opened);
            opened = word;
            line.tag(source, start, end);
        }
        raw = kind == b'%' && word(source, start) == "raw";
        at = end;
    }
    line.text(&source[at..], at, edits);
    line.end(edits);
    Some(())
}

/// The first word of a tag.
fn word(source: &str, start: usize) -> &str {
    let rest = source[start + 2..].trim_start_matches(['-', '+']).trim_start();
    rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default()
}

/// Finds the next tag. Within `raw`, only `endraw` is a tag.
fn next_tag(source: &str, from: usize, raw: bool) -> Option<usize> {
    let opens = source[from..].match_indices('{').map(|(at, _)| from + at);
    let mut tags = opens.filter(|at| matches!(source.as_bytes().get(at + 1), Some(b'%' | b'{' | b'#')));
    if raw {
        tags.find(|at| word(source, *at) == "endraw" && source.as_bytes()[at + 1] == b'%')
    } else {
        tags.next()
    }
}

/// The offset after the closing `%}` or `}}`, skipping any inside strings or brackets.
fn tag_end(source: &str, start: usize) -> Option<usize> {
    let close = if source.as_bytes()[start + 1] == b'{' { b'}' } else { b'%' };
    let (mut quote, mut depth, mut escaped) = (None, 0_usize, false);
    for (at, byte) in source.bytes().enumerate().skip(start + 2) {
        match (quote, byte) {
            _ if escaped => escaped = false,
            (Some(_), b'\\') => escaped = true,
            (Some(open), _) if open == byte => quote = None,
            (Some(_), _) => {}
            (None, b'"' | b'\'') => quote = Some(byte),
            (None, b'(' | b'[' | b'{') => depth += 1,
            (None, _) if depth == 0 && byte == close && source.as_bytes().get(at + 1) == Some(&b'}') => {
                return Some(at + 2);
            }
            (None, b')' | b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_only_tags_are_not_marked() {
        for (source, marked) in [
            ("{% for i in x %}\n{% endfor %}\n", "{% for i in x %}\n{% endfor %}\n"),
            ("a{% if b %} c{% endif %}\nd", "a{% if b %} c{% endif +%}\nd"),
            ("  {% if b %}c{% endif %}\r\nd", "  {%+ if b %}c{% endif +%}\r\nd"),
            ("a {# why #}\n {# all #} \nb", "a {# why +#}\n{# all #}\nb"),
            ("{% endif %} {% endfor %} {# all #}\t\r\n b", "{% endif %}{% endfor %}{# all #}\r\n b"),
            (" {%+ if b %} \n", " {%+ if b %} \n"),
            ("{%- if b %} {% endif %}\n", "{%- if b %} {% endif %}\n"),
            ("a{% if b -%}\n{%- endif %}{{ c }}\n", "a{% if b -%}\n{%- endif %}{{ c }}\n"),
            (
                "{% set a = ['%}',\n {'b': 1}] %}\n{{ {'a': {'b': 1}} }}{% if a %}\n",
                "{% set a = ['%}',\n {'b': 1}] %}\n{{ {'a': {'b': 1}} }}{% if a +%}\n",
            ),
            ("{% raw %}{% if %}\n{{{% endraw %}\nx", "{%+ raw %}{% if %}\n{{{% endraw +%}\nx"),
            ("a{% if b %} \nc", "a{% if b %} \nc"),
            ("a{% if b\n", "a{% if b\n"),
            ("", ""),
        ] {
            assert_eq!(keep_lines(source), marked);
        }
    }
}
