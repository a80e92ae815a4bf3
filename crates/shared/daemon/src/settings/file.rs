//! Parses a TOML or JSON configuration file into a common tree with line numbers.
use jsonc_parser::ast;
use jsonc_parser::common::Ranged as _;
use toml::de::{DeTable, DeValue};

use super::place::Place;
use super::problems::Problems;

/// A value in a file with the line that it starts on.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) content: Content,
}

#[derive(Debug, Clone)]
pub(crate) enum Content {
    Null,
    Switch(bool),
    Integer(i64),
    Number(f64),
    Text(String),
    List(Vec<Node>),
    Table(Vec<Member>),
    /// A TOML date, which no setting takes.
    Date,
}

impl Content {
    /// The name of this value type in error messages.
    pub(crate) fn noun(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Switch(_) => "true or false",
            Self::Integer(_) => "a whole number",
            Self::Number(_) => "a number with decimals",
            Self::Text(_) => "a string",
            Self::List(_) => "a list",
            Self::Table(_) => "a table",
            Self::Date => "a date",
        }
    }
}

/// One key of a table with its value.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) key: String,
    pub(crate) line: usize,
    pub(crate) node: Node,
}

/// A parsed file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) json: bool,
    pub(crate) root: Vec<Member>,
}

/// Parses the content of the file `name`: as JSON if it starts with `{`, otherwise as TOML. Comments before a `{`
/// are reported as such, because TOML's errors for the rest of that file would only mislead.
pub(crate) fn parse(name: &str, text: &str, problems: &mut Problems) -> File {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let json = after_comments(text).starts_with('{');
    let lines = Lines::new(text);
    let mut reader = Reader { name, text, lines, problems };
    let root = if json { reader.json(text) } else { reader.toml(text) };
    File { json, root }
}

/// The text after leading white space and comments, whether TOML's or JavaScript's.
fn after_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.as_bytes() {
            [b'#', ..] | [b'/', b'/', ..] => "\n",
            [b'/', b'*', ..] => "*/",
            _ => return text,
        };
        text = text.split_once(end).map_or("", |(_, rest)| rest);
    }
}

/// Where each line starts, to turn an offset into a line number.
struct Lines(Vec<usize>);

impl Lines {
    fn new(text: &str) -> Self {
        let breaks = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        Self(std::iter::once(0).chain(breaks.map(|(at, _)| at + 1)).collect())
    }

    fn of(&self, offset: usize) -> usize {
        self.0.partition_point(|start| *start <= offset)
    }
}

struct Reader<'a> {
    name: &'a str,
    text: &'a str,
    lines: Lines,
    problems: &'a mut Problems,
}

impl Reader<'_> {
    fn syntax(&mut self, offset: usize, message: &str) {
        let line = self.lines.of(offset);
        let odd = self.text.lines().nth(line.saturating_sub(1)).and_then(text_file::look_alike);
        let hint = odd.map(|odd| format!("; the line has {odd}")).unwrap_or_default();
        self.problems.syntax(Place::file(self.name, line), &format!("{message}{hint}"));
    }

    fn toml(&mut self, text: &str) -> Vec<Member> {
        let (table, errors) = DeTable::parse_recoverable(text);
        for error in errors {
            let offset = error.span().map_or(0, |span| span.start);
            self.syntax(offset, error.message());
        }
        self.toml_table(table.get_ref())
    }

    fn toml_table(&mut self, table: &DeTable<'_>) -> Vec<Member> {
        let mut members: Vec<Member> = Vec::with_capacity(table.len());
        for (key, value) in table.iter() {
            let node = self.toml_node(value);
            let line = self.lines.of(key.span().start);
            members.push(Member { key: key.get_ref().to_string(), line, node });
        }
        members.sort_by_key(|member| member.line);
        members
    }

    fn toml_node(&mut self, value: &toml::Spanned<DeValue<'_>>) -> Node {
        let line = self.lines.of(value.span().start);
        let content = match value.get_ref() {
            DeValue::String(text) => Content::Text(text.to_string()),
            DeValue::Boolean(on) => Content::Switch(*on),
            DeValue::Datetime(_) => Content::Date,
            DeValue::Float(number) => Content::Number(number.as_str().parse().unwrap_or(f64::NAN)),
            DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
                Ok(number) => Content::Integer(number),
                Err(_) => Content::Number(number.as_str().parse().unwrap_or(f64::NAN)),
            },
            DeValue::Array(items) => Content::List(items.iter().map(|item| self.toml_node(item)).collect()),
            DeValue::Table(table) => Content::Table(self.toml_table(table)),
        };
        Node { line, content }
    }

    fn json(&mut self, text: &str) -> Vec<Member> {
        if !text.trim_start().starts_with('{') {
            let message =
                "invalid JSON: comments are not allowed: remove this one, or write the file in TOML";
            self.syntax(text.len() - text.trim_start().len(), message);
            return Vec::new();
        }
        // Strict mode: reject whatever other JSON parsers would reject.
        let strict = jsonc_parser::ParseOptions {
            allow_comments: false,
            allow_loose_object_property_names: false,
            allow_trailing_commas: false,
            allow_missing_commas: false,
            allow_single_quoted_strings: false,
            allow_hexadecimal_numbers: false,
            allow_unary_plus_numbers: false,
            allow_bare_decimal_point_numbers: false,
            allow_non_finite_numbers: false,
            allow_extended_string_escapes: false,
        };
        let parsed = jsonc_parser::parse_to_ast(text, &jsonc_parser::CollectOptions::default(), &strict);
        match parsed.map(|parsed| parsed.value) {
            Ok(Some(ast::Value::Object(object))) => self.json_table(&object),
            Ok(_) => Vec::new(),
            Err(error) => {
                let message = format!("invalid JSON: {}", lower_first(&error.kind().to_string()));
                self.syntax(error.range().start, &message);
                Vec::new()
            }
        }
    }

    fn json_table(&mut self, object: &ast::Object<'_>) -> Vec<Member> {
        let mut members: Vec<Member> = Vec::with_capacity(object.properties.len());
        for property in &object.properties {
            let key = property.name.as_str().to_owned();
            if members.iter().any(|member| member.key == key) {
                self.syntax(property.start(), &format!("duplicate key '{key}'"));
                continue;
            }
            let line = self.lines.of(property.start());
            let node = self.json_node(&property.value);
            members.push(Member { key, line, node });
        }
        members
    }

    fn json_node(&mut self, value: &ast::Value<'_>) -> Node {
        let line = self.lines.of(value.range().start);
        let content = match value {
            ast::Value::NullKeyword(_) => Content::Null,
            ast::Value::BooleanLit(literal) => Content::Switch(literal.value),
            ast::Value::StringLit(literal) => Content::Text(literal.value.to_string()),
            ast::Value::NumberLit(literal) => match literal.value.parse() {
                Ok(number) => Content::Integer(number),
                Err(_) => Content::Number(literal.value.parse().unwrap_or(f64::NAN)),
            },
            ast::Value::Array(array) => {
                Content::List(array.elements.iter().map(|item| self.json_node(item)).collect())
            }
            ast::Value::Object(object) => Content::Table(self.json_table(object)),
        };
        Node { line, content }
    }
}

fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems_of(text: &str) -> Vec<String> {
        let mut problems = Problems::default();
        parse("f", text, &mut problems);
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn both_forms_make_the_same_tree() {
        let mut problems = Problems::default();
        let toml = parse("f", "a = 1\n[b]\nc = \"x\"\n[[n]]\nd = true\n", &mut problems);
        let json =
            parse("f", "{\"a\": 1,\n\"b\": {\n\"c\": \"x\"},\n\"n\": [{\n\"d\": true}]}", &mut problems);
        assert!(problems.is_empty());
        assert!(json.json && !toml.json);
        let keys = |file: &File| file.root.iter().map(|member| member.key.clone()).collect::<Vec<_>>();
        assert_eq!(keys(&toml), keys(&json));
        assert_eq!(toml.root.iter().map(|member| member.line).collect::<Vec<_>>(), [1, 2, 4]);
    }

    #[test]
    fn every_syntax_error_comes_with_its_line() {
        let found = problems_of("a = 1\na = 2\nb = = 3\n");
        assert!(found.iter().any(|line| line.starts_with("f:2: ")), "{found:?}");
        assert!(found.iter().any(|line| line.starts_with("f:3: ")), "{found:?}");
    }

    #[test]
    fn invisible_character_is_named() {
        assert!(problems_of("a\u{a0}= 1\n")[0].contains("no-break space"));
        assert!(problems_of("a = \u{201c}b\u{201d}\n")[0].contains("curly quote"));
    }

    #[test]
    fn json_is_strict() {
        assert!(problems_of("{\"a\": 1,\n}")[0].starts_with("f:1: "));
        assert!(!problems_of("{// no\n}").is_empty());
        assert_eq!(problems_of("{\"a\": 1,\n\"a\": 2}"), ["f:2: duplicate key 'a'"]);
    }

    #[test]
    fn comment_before_json_is_the_only_error() {
        for comment in ["# made by a tool", "// made by a tool", "/* made by\na tool */", "# one\n// two"] {
            let found = problems_of(&format!("\n{comment}\n{{\n\"a\": 1\n}}"));
            assert!(found.len() == 1 && found[0].starts_with("f:2: invalid JSON: comments are"), "{found:?}");
        }
        assert!(problems_of("# {\na = 1\n").is_empty());
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "[\\[\\]{}a-c=\",.0-9\n #:-]{0,40}") {
            problems_of(&text);
        }
    }
}
