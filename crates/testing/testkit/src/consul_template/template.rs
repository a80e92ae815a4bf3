//! The subset of Go templates and consul-template functions that the templates in `deploy/` use. Anything
//! else is an error: check what the real consul-template does with it, then add it here.

use std::collections::HashMap;

use regex::Regex;
use serde_json::{Value, json};

/// The Consul queries that templates can make.
pub trait Source {
    /// Every service, by name: `Name`, `Tags`.
    fn services(&self) -> Result<Value, String>;
    /// The instances of `[TAG.]NAME[|STATUS,...]`: `ID`, `Node`, `Name`, `Address`, `Port`, `Tags`. The default
    /// status is `passing`, and `any` stands for all.
    fn service(&self, query: &str) -> Result<Value, String>;
    /// The KV value at `path`; `None` if it does not exist.
    fn key(&self, path: &str) -> Result<Option<String>, String>;
}

/// A parsed template.
#[derive(Debug)]
pub struct Template(Vec<Piece>);

#[derive(Debug)]
enum Piece {
    Text(String),
    Print(Pipe),
    Set(String, Pipe),
    Range(Pipe, Vec<Piece>),
    If(Pipe, Vec<Piece>, Vec<Piece>),
}

/// A pipeline: each call gets the previous result as its last argument.
type Pipe = Vec<Vec<Term>>;

#[derive(Debug, Clone)]
enum Term {
    Value(Value),
    /// `.Name`, or `$variable.Name`.
    Path(String),
    Function(String),
    Inner(Pipe),
}

type Variables = HashMap<String, Value>;

impl Template {
    /// Parses a template.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = tokens(text)?.into_iter();
        match block(&mut tokens)? {
            (pieces, None) => Ok(Self(pieces)),
            (_, Some(end)) => Err(format!("{{{{ {end} }}}} ends nothing")),
        }
    }

    /// Renders the template with data from `source`.
    pub fn render(&self, source: &dyn Source) -> Result<String, String> {
        let mut text = String::new();
        write(&self.0, &Value::Null, &mut Variables::new(), source, &mut text)?;
        Ok(text)
    }
}

enum Token {
    Text(String),
    Tag(String),
}

/// Splits a template into text and tags, applying trim markers and dropping comments.
fn tokens(mut rest: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    while let Some((mut before, behind)) = rest.split_once("{{") {
        let (mut tag, mut after) = behind.split_once("}}").ok_or("a {{ without a }}")?;
        if let Some(trimmed) = tag.strip_prefix("- ") {
            (tag, before) = (trimmed, before.trim_end());
        }
        if let Some(trimmed) = tag.strip_suffix(" -") {
            (tag, after) = (trimmed, after.trim_start());
        }
        tokens.push(Token::Text(before.to_owned()));
        let tag = tag.trim();
        if !tag.starts_with("/*") {
            tokens.push(Token::Tag(tag.to_owned()));
        }
        rest = after;
    }
    tokens.push(Token::Text(rest.to_owned()));
    Ok(tokens)
}

/// Parses up to the current block's `end` or `else`, and returns that tag too.
fn block(tokens: &mut std::vec::IntoIter<Token>) -> Result<(Vec<Piece>, Option<String>), String> {
    let mut pieces = Vec::new();
    while let Some(token) = tokens.next() {
        let tag = match token {
            Token::Text(text) => {
                pieces.push(Piece::Text(text));
                continue;
            }
            Token::Tag(tag) => tag,
        };
        if tag == "end" || tag == "else" {
            return Ok((pieces, Some(tag)));
        }
        pieces.push(if let Some(list) = tag.strip_prefix("range ") {
            match block(tokens)? {
                (body, Some(end)) if end == "end" => Piece::Range(pipe(list)?, body),
                _ => return Err(format!("{tag}: only an end can follow")),
            }
        } else if let Some(condition) = tag.strip_prefix("if ") {
            let (yes, end) = block(tokens)?;
            let (no, end) = if end.as_deref() == Some("else") { block(tokens)? } else { (Vec::new(), end) };
            if end.as_deref() != Some("end") {
                return Err(format!("{tag}: it has no end"));
            }
            Piece::If(pipe(condition)?, yes, no)
        } else if let Some((name, value)) = tag.split_once(":=") {
            Piece::Set(name.trim().to_owned(), pipe(value)?)
        } else {
            Piece::Print(pipe(&tag)?)
        });
    }
    Ok((pieces, None))
}

fn pipe(text: &str) -> Result<Pipe, String> {
    let mut rest = text.trim_start();
    let pipe = inner_pipe(&mut rest)?;
    if rest.is_empty() { Ok(pipe) } else { Err(format!("{text}: {rest:?} is too much")) }
}

/// Parses up to the end of the input or a closing parenthesis.
fn inner_pipe(rest: &mut &str) -> Result<Pipe, String> {
    let mut calls = vec![Vec::new()];
    loop {
        *rest = rest.trim_start();
        let Some(sign) = rest.chars().next().filter(|sign| *sign != ')') else { return Ok(calls) };
        let term = match sign {
            '|' => {
                *rest = &rest[1..];
                calls.push(Vec::new());
                continue;
            }
            '(' => {
                *rest = &rest[1..];
                let inner = inner_pipe(rest)?;
                *rest = rest.strip_prefix(')').ok_or("a ( without a )")?;
                Term::Inner(inner)
            }
            '"' => {
                let mut texts = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
                let value = texts.next().and_then(Result::ok).ok_or(format!("{rest}: no text"))?;
                let length = texts.byte_offset();
                *rest = &rest[length..];
                Term::Value(value)
            }
            _ => {
                let (word, after) = rest.split_at(rest.find([' ', '|', ')', '\n']).unwrap_or(rest.len()));
                *rest = after;
                match word.parse::<i64>() {
                    Ok(number) => Term::Value(number.into()),
                    Err(_) if word.starts_with(['.', '$']) => Term::Path(word.to_owned()),
                    Err(_) => Term::Function(word.to_owned()),
                }
            }
        };
        calls.last_mut().expect("there is always one").push(term);
    }
}

fn write(
    pieces: &[Piece],
    dot: &Value,
    variables: &mut Variables,
    source: &dyn Source,
    text: &mut String,
) -> Result<(), String> {
    for piece in pieces {
        match piece {
            Piece::Text(plain) => text.push_str(plain),
            Piece::Print(value) => text.push_str(&shown(&evaluate(value, dot, variables, source)?)),
            Piece::Set(name, value) => {
                let value = evaluate(value, dot, variables, source)?;
                variables.insert(name.clone(), value);
            }
            Piece::If(condition, yes, no) => {
                let holds = holds(&evaluate(condition, dot, variables, source)?);
                write(if holds { yes } else { no }, dot, &mut variables.clone(), source, text)?;
            }
            Piece::Range(list, body) => {
                for item in evaluate(list, dot, variables, source)?.as_array().ok_or("range over no list")? {
                    write(body, item, &mut variables.clone(), source, text)?;
                }
            }
        }
    }
    Ok(())
}

fn evaluate(pipe: &Pipe, dot: &Value, variables: &Variables, source: &dyn Source) -> Result<Value, String> {
    let mut piped: Option<Value> = None;
    for call in pipe {
        let value = |term: &Term| match term {
            Term::Value(value) => Ok(value.clone()),
            Term::Path(path) => field(path, dot, variables),
            Term::Inner(pipe) => evaluate(pipe, dot, variables, source),
            Term::Function(name) => self::call(name, &[], source),
        };
        let (first, rest) = call.split_first().ok_or("an empty call")?;
        let mut arguments = rest.iter().map(value).collect::<Result<Vec<_>, _>>()?;
        arguments.extend(piped);
        piped = Some(match first {
            Term::Function(name) => self::call(name, &arguments, source)?,
            term if arguments.is_empty() => value(term)?,
            term => return Err(format!("{term:?} is not a function")),
        });
    }
    piped.ok_or_else(|| "an empty tag".to_owned())
}

fn field(path: &str, dot: &Value, variables: &Variables) -> Result<Value, String> {
    let (variable, fields) = path.split_once('.').unwrap_or((path, ""));
    let start = if variable.is_empty() { Some(dot) } else { variables.get(variable) };
    let fields = fields.split('.').filter(|field| !field.is_empty());
    let found = fields.fold(start, |value, field| value?.get(field));
    found.cloned().ok_or_else(|| format!("{path} is not known"))
}

fn call(name: &str, arguments: &[Value], source: &dyn Source) -> Result<Value, String> {
    let text =
        |value: &Value| value.as_str().map(str::to_owned).ok_or(format!("{name}: {value} is not a string"));
    let pattern = |value| Regex::new(&text(value)?).map_err(|error| error.to_string());
    Ok(match (name, arguments) {
        ("services", []) => source.services()?,
        ("service", [query]) => source.service(&text(query)?)?,
        ("keyOrDefault", [path, default]) => source.key(&text(path)?)?.map_or(default.clone(), Value::from),
        ("env", [name]) => std::env::var(text(name)?).unwrap_or_default().into(),
        ("toJSON", [value]) => to_json(value).into(),
        ("contains", [item, Value::Array(list)]) => list.contains(item).into(),
        ("contains", [part, whole]) => text(whole)?.contains(&text(part)?).into(),
        ("regexMatch", [regex, whole]) => pattern(regex)?.is_match(&text(whole)?).into(),
        ("regexReplaceAll", [regex, new, whole]) => {
            pattern(regex)?.replace_all(&text(whole)?, text(new)?).into_owned().into()
        }
        ("printf", [form, rest @ ..]) => rest
            .iter()
            .fold(text(form)?, |form, value| {
                let place = form.find("%s").into_iter().chain(form.find("%d")).min().unwrap_or(form.len());
                let behind = form.get(place + 2..).unwrap_or_default();
                format!("{}{}{behind}", &form[..place], shown(value))
            })
            .into(),
        ("eq", [one, other]) => (one == other).into(),
        ("ne", [one, other]) => (one != other).into(),
        ("not", [value]) => (!holds(value)).into(),
        ("and", all) => {
            all.iter().find(|value| !holds(value)).or(all.last()).cloned().unwrap_or(json!(false))
        }
        ("or", all) => all.iter().find(|value| holds(value)).or(all.last()).cloned().unwrap_or(json!(false)),
        _ => return Err(format!("{name} of {arguments:?} is not known here")),
    })
}

fn holds(value: &Value) -> bool {
    !(*value == json!(null) || *value == json!(false) || [json!(0), json!(""), json!([])].contains(value))
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Encodes JSON as Go does, which also escapes HTML-sensitive characters.
fn to_json(value: &Value) -> String {
    let mut json = value.to_string();
    for sign in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        json = json.replace(sign, &format!("\\u{:04x}", u32::from(sign)));
    }
    json
}
