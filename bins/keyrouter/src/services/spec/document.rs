//! Parses the top level of the file and its services.

use std::collections::HashMap;
use std::sync::Arc;

use common::ring::{Algorithm, HashTag};
use toml::de::{DeTable, DeValue};

use super::super::quote::quoted;
use super::reader::Reader;
use super::table::{Field, noun};
use super::types::{ServiceSpec, Spec};
use crate::settings::PROGRAM;

/// Where a file without a list of services has a key that only a file of settings can have.
fn settings_key(table: &DeTable<'_>) -> Option<usize> {
    let has_list = table.iter().any(|(key, value)| {
        key.get_ref().eq_ignore_ascii_case("Services") && matches!(value.get_ref(), DeValue::Array(_))
    });
    let is_setting = |name: &str, value: &DeValue<'_>| match name {
        "algorithm" => false,
        "services" => matches!(value, DeValue::String(_)),
        _ => PROGRAM.has_setting(name),
    };
    let settings =
        table.iter().filter(|(key, value)| !has_list && is_setting(key.get_ref(), value.get_ref()));
    settings.map(|(key, _)| key.span().start).min()
}

impl Reader<'_, '_> {
    /// Parses the file into a spec.
    pub(super) fn read(mut self, default: Algorithm) -> Option<Spec> {
        let table = self.parse()?;
        if let Some(at) = settings_key(table.get_ref()) {
            let message = "this is a file of keyrouter's settings, not of services: pass it with --config";
            self.findings.error(self.line_of(at), message.to_owned());
            return None;
        }
        let [algorithm, services] = self.fields(table.get_ref(), ["Algorithm", "Services"]);
        // `None` if the algorithm is invalid; checks that depend on it are then skipped.
        let top = algorithm.map(|field| self.algorithm(field));
        let default = top.unwrap_or(Some(default));
        let omits_services = services.is_none();
        let services = services.map(|field| self.services(field, default)).unwrap_or_default();
        Some(Spec { algorithm: top.flatten(), services, omits_services })
    }

    fn algorithm(&mut self, field: Field<'_>) -> Option<Algorithm> {
        let text = self.text("Algorithm", field)?;
        let known = Algorithm::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(text));
        if known.is_none() {
            let message = format!(
                "{} is not an algorithm: choose one of {}",
                quoted(text),
                Algorithm::NAMES.join(", ")
            );
            self.findings.error(field.line, message);
        }
        known
    }

    fn hash_tag(&mut self, field: Field<'_>) -> Option<HashTag> {
        let hash_tag = HashTag::new(self.text("HashTag", field)?);
        if hash_tag.is_none() {
            let message = "'HashTag' must be two ASCII characters, such as \"{}\"";
            self.findings.error(field.line, message.to_owned());
        }
        hash_tag
    }

    fn services(&mut self, field: Field<'_>, default: Option<Algorithm>) -> Vec<Arc<ServiceSpec>> {
        let DeValue::Array(items) = field.value.get_ref() else {
            let noun = noun(field.value.get_ref());
            let message =
                format!("'Services' must be a list of tables, each starting with [[Services]], not {noun}");
            self.findings.error(field.line, message);
            return Vec::new();
        };
        let mut services = Vec::with_capacity(items.len());
        let mut lines: HashMap<&str, usize> = HashMap::with_capacity(items.len());
        for item in items.iter() {
            if self.findings.is_full() {
                break;
            }
            let line = self.line_of(item.span().start);
            let DeValue::Table(table) = item.get_ref() else {
                let message = format!("'Services' must contain tables, not {}", noun(item.get_ref()));
                self.findings.error(line, message);
                continue;
            };
            let Some((name, service)) = self.service(table, line, default) else { continue };
            match lines.get(name) {
                None => {
                    lines.insert(name, line);
                    services.push(Arc::new(service));
                }
                Some(first) => {
                    let message =
                        format!("service {} is already defined on line {first}: merge the two", quoted(name));
                    self.findings.error(line, message);
                }
            }
        }
        services
    }

    fn service<'t>(
        &mut self,
        table: &'t DeTable<'t>,
        line: usize,
        default: Option<Algorithm>,
    ) -> Option<(&'t str, ServiceSpec)> {
        let [name, algorithm, hash_tag, nodes] =
            self.fields(table, ["Name", "Algorithm", "HashTag", "Nodes"]);
        if name.is_none() && !self.findings.has_syntax_errors() {
            let message = "service has no name: write Name = \"...\" (Name = \"\" is allowed)";
            self.findings.error(line, message.to_owned());
        }
        let name = name.and_then(|field| self.text("Name", field));
        let own = algorithm.map(|field| self.algorithm(field));
        let hash_tag = hash_tag.and_then(|field| self.hash_tag(field));
        let called = name.unwrap_or("without a name");
        let nodes = nodes.map(|field| self.nodes(called, field, own.unwrap_or(default)));
        let name = name?;
        Some((
            name,
            ServiceSpec {
                name: name.into(),
                algorithm: own.flatten(),
                hash_tag,
                omits_nodes: nodes.is_none(),
                ..nodes.unwrap_or_default()
            },
        ))
    }
}
