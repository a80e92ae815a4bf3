//! Matches the keys of a file against the settings table.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::defaults::fill_defaults;
use super::file::{Content, Member, Node};
use super::hint::nearest;
use super::place::Place;
use super::problems::Problems;
use super::setting::{Kind, Setting};
use super::value;
use super::values::{Entry, Row, Source, TextRow, Value, Values};

/// A walk through the tables of a file that matches keys with settings.
pub(super) struct Walk<'a> {
    pub(super) known: &'a [&'static Setting],
    /// Inside a row: the name of its array, and the running command's settings outside of that array.
    pub(super) outside: Option<(&'a str, &'a [&'static Setting])>,
    pub(super) json: bool,
    pub(super) problems: &'a mut Problems,
    pub(super) values: &'a mut Values,
}

impl Walk<'_> {
    pub(super) fn members(&mut self, members: &[Member], prefix: &str) {
        for member in members {
            let key = format!("{prefix}{}", member.key);
            self.member(member, &key, prefix);
        }
    }

    fn member(&mut self, member: &Member, key: &str, prefix: &str) {
        // Some tools write null for "not set".
        if matches!(member.node.content, Content::Null) {
            return;
        }
        // JSON keys are case-insensitive, as in the legacy programs.
        let mut matching = self.known.iter().filter(|setting| setting.answers_to(key, self.json));
        if let Some(first) = matching.next() {
            // Two subcommands may share a key. Use the setting of the one that is running.
            let running = |setting: &&&'static Setting| {
                self.values.settings.iter().any(|own| std::ptr::eq(*own, **setting))
            };
            let setting = Some(first).into_iter().chain(matching).find(running).copied();
            if let Some(setting) = setting {
                self.take(setting, member);
            }
            return;
        }
        let inner = format!("{key}.");
        let starts = |name: &str| match name.get(..inner.len()) {
            Some(start) if self.json => start.eq_ignore_ascii_case(&inner),
            start => start == Some(inner.as_str()),
        };
        let mut names = self
            .known
            .iter()
            .filter(|setting| !setting.flag_only)
            .flat_map(|setting| std::iter::once(&setting.key).chain(setting.aliases));
        let is_table = names.any(|name| starts(name));
        match &member.node.content {
            Content::Table(members) if is_table => self.members(members, &inner),
            content if is_table => {
                let message = format!("'{key}' must be a table, not {}", content.noun());
                self.at_line(member.line, message);
            }
            _ => self.unknown(member, key, prefix),
        }
    }

    fn at_line(&mut self, line: usize, message: String) {
        let name = self.values.file.clone().unwrap_or_else(|| Arc::from("file"));
        self.problems.at(&Place::file(&name, line), message);
    }

    fn unknown(&mut self, member: &Member, key: &str, prefix: &str) {
        if self.problems.is_full() {
            return;
        }
        let mut message = format!("unknown key '{key}'");
        if let Some(explained) = self.explain_misplaced(member, prefix) {
            message = explained;
        } else if let Some(near) = self.nearest(&member.key, prefix) {
            message.push_str(&match self.file_named_by(near, member) {
                Some(flag) => format!(": if this is the file that '{near}' names, give it as --{flag}"),
                None => format!(": did you mean '{near}'?"),
            });
        }
        if self.json {
            let name = self.values.file.clone().unwrap_or_else(|| Arc::from("file"));
            self.problems.warn_at(&Place::file(&name, member.line), message);
        } else {
            self.at_line(member.line, message);
        }
    }

    /// The flag of the setting `near`, if that is a path and `member` looks like the content of such a file.
    fn file_named_by(&self, near: &str, member: &Member) -> Option<&'static str> {
        let path = |setting: &&&'static Setting| setting.key == near && matches!(setting.kind, Kind::Path);
        let setting = self.values.settings.iter().find(path)?;
        setting.flag.filter(|_| matches!(member.node.content, Content::List(_) | Content::Table(_)))
    }

    /// In TOML a key belongs to the last table header above it. Explains that if a top-level setting was
    /// written below one.
    ///
    /// A line that is moved passes the check whatever it was meant for. So this never points to a setting that
    /// the running command ignores, and it first names a similar key of this table.
    fn explain_misplaced(&self, member: &Member, prefix: &str) -> Option<String> {
        const MOVE: &str = "write it above the first line in [brackets]";

        let top_level = self.outside.map_or(&self.values.settings[..], |(_, settings)| settings);
        let name = dotted(member);
        let is_top_level =
            top_level.iter().any(|setting| !setting.flag_only && setting.answers_to(&name, false));
        if self.json || !is_top_level {
            return None;
        }

        let unknown = format!("unknown key '{prefix}{name}'");
        Some(match (self.nearest_in_table(&member.key, prefix), self.outside) {
            (Some(near), _) => {
                format!("{unknown}: did you mean '{near}'? If you mean the top-level '{name}', {MOVE}")
            }
            (None, Some((array, _))) => {
                format!("'{name}' comes after [[{array}]], so TOML treats it as a key of that table: {MOVE}")
            }
            (None, None) => format!("{unknown}, but there is '{name}': {MOVE}"),
        })
    }

    /// What `key` most likely means: a key of this table, or one whose flag has such a name.
    fn nearest(&self, key: &str, prefix: &str) -> Option<&'static str> {
        let by_flag = self.file_settings().filter_map(|setting| Some((setting.flag?, setting.key)));
        self.nearest_in_table(key, prefix).or_else(|| nearest(key, by_flag))
    }

    fn nearest_in_table(&self, key: &str, prefix: &str) -> Option<&'static str> {
        let keys = self.file_settings().filter_map(|setting| {
            let part = setting.key.strip_prefix(prefix)?.split('.').next()?;
            Some((part, &setting.key[..prefix.len() + part.len()]))
        });
        nearest(key, keys)
    }

    /// The settings that the running command takes from a file.
    fn file_settings(&self) -> impl Iterator<Item = &'static Setting> {
        self.values.settings.iter().copied().filter(|setting| !setting.flag_only)
    }

    fn take(&mut self, setting: &'static Setting, member: &Member) {
        let value = match setting.kind {
            Kind::Texts => self.texts(setting, &member.node),
            Kind::Tables(columns) => self.rows(setting, columns, &member.node),
            _ => {
                value::from_node(setting, &member.node).map_err(|message| self.at_line(member.line, message))
            }
        };
        match value {
            Ok(value) => {
                let source = Source::File { line: member.line };
                if self.values.entries.insert(setting.key, Entry { value, source }).is_some() {
                    self.at_line(member.line, format!("duplicate key '{}'", setting.key));
                }
            }
            Err(()) => {
                self.values.broken.insert(setting.key);
            }
        }
    }

    fn texts(&mut self, setting: &Setting, node: &Node) -> Result<Value, ()> {
        let Content::List(items) = &node.content else {
            self.at_line(node.line, value::wrong_kind(setting, &node.content));
            return Err(());
        };
        let mut texts = Vec::with_capacity(items.len());
        for item in items {
            match &item.content {
                Content::Text(text) => texts.push(text.clone()),
                content => {
                    let message =
                        format!("the items of '{}' must be strings, not {}", setting.key, content.noun());
                    self.at_line(item.line, message);
                }
            }
        }
        if texts.len() == items.len() { Ok(Value::Texts(texts)) } else { Err(()) }
    }

    fn rows(&mut self, setting: &Setting, columns: &'static [Setting], node: &Node) -> Result<Value, ()> {
        let Content::List(items) = &node.content else {
            self.at_line(node.line, value::wrong_kind(setting, &node.content));
            return Err(());
        };
        let mut rows = Vec::with_capacity(items.len());
        for item in items {
            match &item.content {
                Content::Table(members) => {
                    rows.push(Row::Table(self.row(setting.key, columns, members, item.line)));
                }
                Content::Text(text) => {
                    let place = Place::file(self.values.file.as_deref().unwrap_or("file"), item.line);
                    rows.push(Row::Text(TextRow { text: text.clone(), place }));
                }
                content => {
                    let message =
                        format!("the items of '{}' must be tables, not {}", setting.key, content.noun());
                    self.at_line(item.line, message);
                }
            }
        }
        if rows.len() == items.len() { Ok(Value::Rows(rows)) } else { Err(()) }
    }

    fn row(&mut self, array: &str, columns: &'static [Setting], members: &[Member], line: usize) -> Values {
        let settings: Vec<&'static Setting> = columns.iter().collect();
        let mut row = Values {
            program: self.values.program,
            file: self.values.file.clone(),
            json: self.json,
            line,
            settings: settings.clone(),
            entries: BTreeMap::new(),
            broken: BTreeSet::new(),
        };
        let outside = Some((array, &self.values.settings[..]));
        Walk { known: &settings, outside, json: self.json, problems: self.problems, values: &mut row }
            .members(members, "");
        fill_defaults(&mut row);
        row
    }
}

/// The full dotted key of a member, even if it was written as `a.b.c = ...`.
fn dotted(member: &Member) -> String {
    match &member.node.content {
        Content::Table(inner) if !inner.is_empty() => format!("{}.{}", member.key, dotted(&inner[0])),
        _ => member.key.clone(),
    }
}
