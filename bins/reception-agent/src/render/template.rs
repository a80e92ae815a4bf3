//! Renders files from an operator's template.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, UndefinedBehavior};
use reception::Service;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::address::authority;
use super::control_characters::Escaping;
use super::schedule::{ServicesSnapshot, election_of};
use super::{control_characters, filters, saved_lists, template_newlines};

/// Maximum template size, in bytes.
const LARGEST: u64 = 1 << 20;
/// Maximum size of the output, in bytes.
const LARGEST_OUTPUT: usize = 64 << 20;
/// Maximum number of evaluation steps: 10,000 instances in 10 loops of 100 steps each.
const STEPS: u64 = 10_000_000;
/// How many attributes with control characters are tried without escapes. Each costs an evaluation.
const MOST_SPARED: usize = 16;

/// An error in a template, with its location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{file}{}: {what}", if *line == 0 { String::new() } else { format!(":{line}") })]
pub struct TemplateError {
    /// The template's file.
    pub file: String,
    /// Starts at 1; 0 means the file as a whole.
    pub line: usize,
    /// The error message.
    pub what: String,
    /// The template is not the cause, so another attempt may succeed.
    pub may_pass: bool,
}

/// The content of a file.
#[derive(Serialize, Deserialize)]
pub(super) struct Rendered {
    pub(super) text: String,
    /// If control characters had to be escaped, an instance that has some.
    pub(super) escaped_for: Option<String>,
}

/// A template with valid syntax.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    pub(super) file: String,
    source: String,
}

/// The variables of a template.
#[derive(Serialize)]
struct Context<'a> {
    services: BTreeMap<&'a str, Vec<Instance<'a>>>,
    leaders: BTreeMap<&'a str, Option<Instance<'a>>>,
    index: u64,
}

#[derive(Serialize)]
struct Instance<'a> {
    id: &'a str,
    address: &'a str,
    port: u16,
    /// Address and port in URL form.
    authority: String,
    attributes: BTreeMap<String, String>,
    tags: Vec<String>,
}

impl Template {
    /// Reads a template without checking it.
    pub(super) fn read_unchecked(path: &Path) -> Result<Self, TemplateError> {
        let file = path.display().to_string();
        let wrong = |what: String| Self::of(&file, "").error(what);
        let size = std::fs::metadata(path).map_err(|error| wrong(error.to_string()))?.len();
        if size > LARGEST {
            return Err(wrong(format!("the template is {size} bytes; the limit is {LARGEST}")));
        }
        let source = std::fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
        Ok(Self::of(&file, &source))
    }

    /// Creates a template from source text without checking it.
    pub(super) fn of(file: &str, source: &str) -> Self {
        Self { file: file.into(), source: template_newlines::keep_lines(source).into() }
    }

    pub(super) fn parse_here(&self) -> Result<(), TemplateError> {
        self.environment().map(drop)
    }

    /// Filters get the text of attributes as it is. Only an attribute whose control characters reach the output is
    /// escaped. That shows in a comparison, because a template may print line breaks of its own.
    pub(super) fn render_here(&self, snapshot: &ServicesSnapshot) -> Result<Rendered, TemplateError> {
        let instances = || snapshot.values().flat_map(|list| list.iter());
        let mut spared = BTreeSet::new();

        let (text, printed) = self.evaluate(snapshot, &Escaping::Nothing)?;
        let everything = Escaping::AllBut(spared.clone());
        if printed == 0 || !instances().any(|instance| everything.changes(instance)) {
            return Ok(Rendered { text, escaped_for: None });
        }

        let (mut escaped_text, printed_anyway) = self.evaluate(snapshot, &everything)?;
        if printed <= printed_anyway {
            return Ok(Rendered { text, escaped_for: None });
        }

        for key in control_characters::attributes_with_any(instances()).into_iter().take(MOST_SPARED) {
            spared.insert(key);
            match self.evaluate(snapshot, &Escaping::AllBut(spared.clone()))? {
                (text, printed) if printed <= printed_anyway => escaped_text = text,
                _ => _ = spared.remove(key),
            }
        }

        let escaping = Escaping::AllBut(spared);
        let suspect = instances().find(|instance| escaping.changes(instance));
        let escaped_for = suspect.map(|suspect| format!("{} of {}", suspect.id, suspect.name));
        Ok(Rendered { text: escaped_text, escaped_for })
    }

    /// Returns the output, and the number of control characters in the printed values.
    fn evaluate(
        &self,
        snapshot: &ServicesSnapshot,
        escaping: &Escaping<'_>,
    ) -> Result<(String, usize), TemplateError> {
        let mut environment = self.environment()?;
        let printed = control_characters::count_printed(&mut environment);
        let template = self.compiled(&environment)?;

        let index = if self.source.contains("index") { index(snapshot) } else { 0 };
        let mut context = Context { services: BTreeMap::new(), leaders: BTreeMap::new(), index };
        for (key, list) in snapshot {
            let mut instances = list.iter().map(|service| instance(service, escaping));
            if let Some(election) = election_of(key) {
                context.leaders.insert(election, instances.next());
            } else {
                context.services.insert(key, instances.collect());
            }
        }

        let text = template.render(Serde(context)).map_err(|error| self.wrong(&error))?;
        if text.len() > LARGEST_OUTPUT {
            return Err(
                self.error(format!("the output is {} bytes; the limit is {LARGEST_OUTPUT}", text.len()))
            );
        }
        Ok((text, printed.load(Ordering::Relaxed)))
    }

    pub(super) fn compiled<'a>(
        &self,
        environment: &'a Environment<'_>,
    ) -> Result<minijinja::Template<'a, 'a>, TemplateError> {
        environment.get_template(&self.file).map_err(|error| self.wrong(&error))
    }

    pub(super) fn environment(&self) -> Result<Environment<'_>, TemplateError> {
        let mut environment = Environment::new();
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        // The output is never HTML, whatever the file extension.
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        // Support Python's string, list and dict methods, which Jinja users expect.
        environment.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
        filters::add(&mut environment);
        // A line with only a tag produces no output. `template_newlines` handles the other lines.
        let syntax = SyntaxConfig::builder()
            .trim_blocks(true)
            .lstrip_blocks(true)
            .keep_trailing_newline(true)
            .build()
            .map_err(|error| self.wrong(&error))?;
        environment.set_syntax(syntax);
        environment.set_fuel(Some(STEPS));
        environment.add_template(&self.file, &self.source).map_err(|error| self.wrong(&error))?;
        Ok(environment)
    }

    pub(super) fn wrong(&self, error: &minijinja::Error) -> TemplateError {
        let mut what = error.kind().to_string();
        if let Some(detail) = error.detail() {
            what = format!("{what}: {detail}");
        }
        TemplateError { line: error.line().unwrap_or(0), ..self.error(what) }
    }

    /// An error of the template as a whole.
    pub(super) fn error(&self, what: String) -> TemplateError {
        TemplateError { file: self.file.clone(), line: 0, what, may_pass: false }
    }
}

fn instance<'a>(service: &'a Service, escaping: &Escaping<'_>) -> Instance<'a> {
    Instance {
        id: &service.id,
        address: &service.address,
        port: service.port,
        authority: authority(service),
        attributes: service
            .attributes
            .iter()
            .map(|(key, value)| (escaping.name(key), escaping.value(key, value)))
            .collect(),
        tags: service.tags().iter().map(|tag| escaping.name(tag)).collect(),
    }
}

/// A hash of the snapshot, below 2^48 so that it fits any reader's number type.
fn index(snapshot: &ServicesSnapshot) -> u64 {
    Sha256::digest(saved_lists::encode(snapshot))[..6]
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn template(source: &str) -> Template {
        Template::of("t.conf", source)
    }

    fn snapshot() -> ServicesSnapshot {
        let web = |address: &str, zone: &str| {
            let attributes = [("zone".to_owned(), zone.to_owned())].into();
            Service::new("web", address, 80).unwrap().with_attributes(attributes).unwrap()
        };
        let web = vec![web("10.0.0.1", "<a>"), web("::1", "b")];
        [("web".to_owned(), web.into()), ("db".to_owned(), vec![].into())].into()
    }

    #[test]
    fn a_template_sees_all_of_a_service() {
        let source = "{% for i in services.web %}\nserver {{ i.authority }}; # {{ i.attributes.zone }}\n{% endfor %}\n\
                      {{ services.db | length }} {{ services['web'][0].port + 1 }} {{ services.web[1].address | tojson }}\n";
        let text = template(source).render(&snapshot()).unwrap();
        assert_eq!(text, "server 10.0.0.1:80; # <a>\nserver [::1]:80; # b\n0 81 \"::1\"\n");
    }

    #[test]
    fn a_line_keeps_its_end_unless_it_holds_only_tags() {
        let source = "{% for i in services.web %}\n  server {{ i.port }}{% if i.attributes.zone == 'b' %} backup{% endif %}\n{% endfor %}\n\
                      {% if index %}\n  {% if index %}a{% endif %}\n{% endif %}\n";
        assert_eq!(template(source).render(&snapshot()).unwrap(), "  server 80\n  server 80 backup\n  a\n");
        let source = "{% for i in services.web %} {# all #}\n{{ i.port }}\n{% endfor %} \n{# none #} {% if index %}\n{% endif %}\n";
        assert_eq!(template(source).render(&snapshot()).unwrap(), "80\n80\n");
    }

    #[test]
    fn jinja_as_people_write_it() {
        let source = "{% for name, list in services.items() %}{{ name }}={{ list | length }} {% endfor %}\
                      {% for i in services.web %}{{ i.attributes.get('weight', '1') }}{% endfor %} \
                      {{ ','.join(services.keys()) }} {{ 'a:b'.split(':')[1].upper() }} {{ 'x-%s' | format(1) }}";
        assert_eq!(template(source).render(&snapshot()).unwrap(), "db=0 web=2 11 db,web B x-1");
        let mut named = snapshot();
        let web = named["web"].clone();
        named.insert("items".into(), web);
        let source =
            "{{ services['items'] | length }} {% for name, _ in services.items() %}{{ name }} {% endfor %}";
        assert_eq!(template(source).render(&named).unwrap(), "2 db items web ");
    }

    #[test]
    fn a_line_break_in_an_attribute_adds_no_line_unless_the_template_asks_for_it() {
        let attributes = [("v", "a\r\nb"), ("w", "c\nd"), ("k\n", "1"), ("tags_json", r#"["t\nu"]"#)];
        let attributes = attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let web = Service::new("web", "h", 80).unwrap().with_attributes(attributes).unwrap();
        let snapshot = [("web".to_owned(), vec![web].into())].into();

        for (source, expected) in [
            ("{{ i.attributes.v }}", r"a\r\nb"),
            ("{{ ['x', i.attributes.v ~ '!'] | join('\\n') }}", "x\na\\r\\nb!"),
            ("{% macro m(v) %}{{ v }}\n{% endmacro %}{{ m(i.attributes.v) }}", "a\\r\\nb\n"),
            ("{{ i.attributes | first }}{{ i.tags[0] }}", r"k\nt\nu"),
            ("{{ i.attributes.v | tojson }}{{ '\\n' }}", "\"a\\r\\nb\"\n"),
            ("{{ i.attributes.v.splitlines() | join(',') }}", "a,b"),
            ("{{ i.attributes.v | safe }}", "a\r\nb"),
            ("{{ i.attributes.v | safe }} {{ i.attributes.w }}", "a\r\nb c\\nd"),
            ("{{ i.attributes.v }} {{ i.attributes.w | tojson }}", r#"a\r\nb "c\nd""#),
        ] {
            let text = template(&format!("{{% set i = services.web[0] %}}{source}")).render(&snapshot);
            assert_eq!(text.unwrap(), expected, "{source}");
        }
    }

    #[test]
    fn undefined_value_is_an_error_with_its_line() {
        let error = template("ok\n{{ services.api }}\n").render(&snapshot()).unwrap_err();
        assert_eq!(error.line, 2, "{error}");
        assert!(error.to_string().starts_with("t.conf:2: undefined value"), "{error}");
        let loops = "{% for a in range(9999) %}{% for b in range(9999) %}x{% endfor %}{% endfor %}";
        assert!(template(loops).render(&snapshot()).is_err(), "a template without end");
    }

    #[test]
    fn wrong_syntax_is_found_when_it_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t");
        std::fs::write(&path, "a\nb\n{% for x in %}\n").unwrap();
        let error = Template::read(&path).unwrap_err();
        assert_eq!(error.line, 3, "{error}");
        assert!(error.to_string().contains("/t:3: "), "{error}");
        assert_eq!(Template::read(&dir.path().join("none")).unwrap_err().line, 0);
        std::fs::write(&path, vec![b'x'; (LARGEST + 1) as usize]).unwrap();
        assert!(Template::read(&path).unwrap_err().what.contains("the limit is 1048576"));
    }

    #[test]
    fn the_index_is_the_snapshots_own() {
        let one = snapshot();
        assert_eq!(index(&one), index(&one.clone()));
        let mut other = one.clone();
        let moved = one["web"].iter().map(|instance| Service { port: 81, ..instance.clone() });
        other.insert("web".into(), moved.collect());
        assert_ne!(index(&one), index(&other));
        other = one.clone();
        other.insert("x".into(), vec![].into());
        assert_ne!(index(&one), index(&other));
        assert!(index(&one) < 1 << 48);
        let text = template("{{ index }}").render(&one).unwrap();
        assert_eq!(text, index(&one).to_string());
    }
}
