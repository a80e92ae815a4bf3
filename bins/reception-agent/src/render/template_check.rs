//! Tests a template with sample instances, for `--check-config`.
//!
//! Each service has two instances. Every attribute that the template reads has the value `1`.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use minijinja::value::{Enumerator, Object, Value};
use minijinja::{ErrorKind, context};
use serde::{Deserialize, Serialize};

use super::template::{Template, TemplateError};
use crate::service_views::ServiceSelection;

/// The methods of every map.
const METHODS: [&str; 4] = ["get", "items", "keys", "values"];
/// The fields of an instance.
const FIELDS: [&str; 6] = ["id", "address", "port", "authority", "attributes", "tags"];

/// Why a template could not be rendered with sample instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFailure {
    /// What is wrong, and where.
    pub error: TemplateError,
    /// The template fails with any instances. If false, it may work with real attributes.
    pub certain: bool,
}

pub(super) fn check_here(
    template: &Template,
    selection: &ServiceSelection,
    elections: &[String],
) -> Result<(), CheckFailure> {
    let environment = template.environment().map_err(|error| CheckFailure { error, certain: true })?;
    let unknown_fields = UnknownFields::default();
    let instances = instances(&unknown_fields);
    let leader = instances.get_item_by_index(0).unwrap_or_default();
    let leaders: BTreeMap<&str, Value> =
        elections.iter().map(|name| (name.as_str(), leader.clone())).collect();
    let services = match selection {
        ServiceSelection::All => Value::from_object(Anything(instances)),
        ServiceSelection::Named(names) => {
            let services: BTreeMap<&str, Value> =
                names.iter().map(|name| (name.as_str(), instances.clone())).collect();
            Value::from(services)
        }
    };
    let compiled = template.compiled(&environment).map_err(|error| CheckFailure { error, certain: true })?;
    let rendered = compiled.render(context! { services, leaders => Value::from(leaders), index => 1 });
    if let Some(field) = unknown_fields.first() {
        // Filters such as `join` and `default` hide the error, but their output is never what was meant.
        let undefined = rendered.err().filter(|error| error.kind() == ErrorKind::UndefinedError);
        let error = template.wrong(&undefined.unwrap_or_else(|| ErrorKind::UndefinedError.into()));
        return Err(CheckFailure { error: TemplateError { what: no_field(&field), ..error }, certain: true });
    }
    let globals: HashSet<&str> = environment.globals().map(|(name, _)| name).collect();
    let mut unknown = compiled.undeclared_variables(true).into_iter().collect::<Vec<_>>();
    unknown.retain(|name| is_unknown(name, selection, elections, &globals));
    unknown.sort_unstable();
    let mut nothing = format!("undefined variable: {}", unknown.join(", "));
    if unknown.iter().any(|name| name.starts_with("leaders.")) {
        nothing += "; name each election in `elections`";
    }
    let Err(error) = rendered else {
        // `is defined`, `default` and `length` accept undefined variables.
        let error =
            TemplateError { line: 0, what: nothing, ..template.wrong(&ErrorKind::UndefinedError.into()) };
        return if unknown.is_empty() { Ok(()) } else { Err(CheckFailure { error, certain: false }) };
    };
    let mut failed = CheckFailure { error: template.wrong(&error), certain: true };
    match error.kind() {
        ErrorKind::UndefinedError if !unknown.is_empty() => failed.error.what = nothing,
        ErrorKind::UnknownFilter
        | ErrorKind::UnknownTest
        | ErrorKind::UnknownFunction
        | ErrorKind::UnknownMethod => {}
        _ => {
            let what = &failed.error.what;
            failed.error.what =
                format!("fails with sample instances, whose attributes are all \"1\": {what}");
            failed.certain = false;
        }
    }
    Err(failed)
}

/// Whether a variable such as `services.web` is undefined in templates.
fn is_unknown(
    name: &str,
    selection: &ServiceSelection,
    elections: &[String],
    globals: &HashSet<&str>,
) -> bool {
    let mut parts = name.split('.');
    match (parts.next().unwrap_or_default(), parts.next(), selection) {
        ("services", Some(name), ServiceSelection::Named(names)) => {
            !METHODS.contains(&name) && !names.iter().any(|known| known == name)
        }
        ("leaders", Some(name), _) => {
            !METHODS.contains(&name) && !elections.iter().any(|known| known == name)
        }
        ("services" | "leaders" | "index", ..) => false,
        (name, ..) => !globals.contains(name),
    }
}

fn no_field(name: &str) -> String {
    let near = FIELDS.into_iter().map(|field| (strsim::damerau_levenshtein(field, name), field)).min();
    match near.filter(|(distance, _)| 3 * distance <= name.len()) {
        Some((_, near)) => format!("an instance has no {name:?}: did you mean {near:?}?"),
        None => format!(
            "an instance has no {name:?}, only {}; custom values are in attributes, as in \
             attributes.get('zone', '')",
            FIELDS.join(", ")
        ),
    }
}

fn instances(unknown_fields: &UnknownFields) -> Value {
    let one = |id: &str, address: &str, authority: &str| {
        let attributes = Value::from_object(Anything(Value::from("1")));
        let fields =
            [id.into(), address.into(), 80.into(), authority.into(), attributes, vec!["example"].into()];
        Value::from_object(Example { fields, unknown_fields: unknown_fields.clone() })
    };
    [one("example-1", "192.0.2.1", "192.0.2.1:80"), one("example-2", "2001:db8::1", "[2001:db8::1]:80")]
        .into_iter()
        .collect()
}

/// Fields that the template reads and no instance has.
#[derive(Clone, Debug, Default)]
struct UnknownFields(Arc<Mutex<BTreeSet<String>>>);

impl UnknownFields {
    fn add(&self, field: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(field.to_owned());
    }

    fn first(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).first().cloned()
    }
}

/// A sample instance.
#[derive(Debug)]
struct Example {
    /// Values in the order of [`FIELDS`].
    fields: [Value; FIELDS.len()],
    unknown_fields: UnknownFields,
}

impl Object for Example {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str()?;
        let Some(at) = FIELDS.iter().position(|field| *field == name) else {
            self.unknown_fields.add(name);
            return None;
        };
        Some(self.fields[at].clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&FIELDS)
    }
}

/// A map that returns the same value for every key.
#[derive(Debug)]
struct Anything(Value);

impl Object for Anything {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        Some(self.0.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["example"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tried(source: &str) -> Result<(), (bool, usize, String)> {
        let selection = ServiceSelection::Named(vec!["web".to_owned()]);
        let failed = check_here(&Template::of("t", source), &selection, &["db".to_owned()]);
        failed.map_err(|CheckFailure { error, certain }| (certain, error.line, error.what))
    }

    #[test]
    fn errors_independent_of_instances_are_certain() {
        let good = "{% for i in services.web %}{{ i.attributes.zone }}{{ i.attributes.get('weight', 1) | int }}{% endfor %}{{ index }}{{ range(3) }}";
        assert_eq!(tried(good), Ok(()));
        for (source, what) in [
            ("{{ servces }}", "undefined variable: servces"),
            ("{% for i in services.wbe %}{% endfor %}", "undefined variable: services.wbe"),
            (
                "{{ leaders.db.id }}{{ leaders.bd.id }}",
                "undefined variable: leaders.bd.id; name each election",
            ),
            ("{{ index | hex }}", "hex"),
            ("{{ index is even_more }}", "even_more"),
            ("{{ now() }}", "now"),
        ] {
            let (certain, line, found) = tried(&format!("\n{source}")).unwrap_err();
            assert!(certain && line == 2 && found.contains(what), "{source}: {found}");
        }
    }

    #[test]
    fn unknown_field_is_reported_with_a_suggestion() {
        for (source, what) in [
            ("{{ services.web[0].adress }}", "no \"adress\": did you mean \"address\"?"),
            ("{% for i in services.web %}{{ i['prot'] }}{% endfor %}", "did you mean \"port\"?"),
            // These hide the error, but their output is never what was meant.
            ("{{ services.web | map(attribute='authorty') | join(',') }}", "did you mean \"authority\"?"),
            (
                "{{ services.web[0].weight | default(1) }}",
                "only id, address, port, authority, attributes, tags;",
            ),
            ("{{ services.web[0].ip }}", "only id, address,"),
            ("{{ services.web[0].get('zone') }}", "attributes.get('zone', '')"),
        ] {
            let (certain, _, found) = tried(source).unwrap_err();
            assert!(certain && found.contains(what), "{source}: {found}");
        }
        assert_eq!(tried("\n{{ services.web[0].adress }}").unwrap_err().1, 2, "the line");
        let whole = "{% for i in services.web %}{{ i | tojson }}{% for k, v in i.items() %}{{ k }}{% endfor %}{% endfor %}";
        assert_eq!(tried(whole), Ok(()));
    }

    #[test]
    fn errors_that_real_attributes_may_fix_are_not_certain() {
        let (certain, line, _) =
            tried("{{ services.web[0].attributes.url.split(':')[2].port }}").unwrap_err();
        assert!(!certain && line == 1);
        assert!(!tried("{{ services.web[7].port }}").unwrap_err().0);
    }

    #[test]
    fn any_service_may_be_used_where_all_are_selected() {
        let source = "{% for name, list in services.items() %}{{ name }}{{ list[1].port }}{% endfor %}{{ services.db[0].id }}";
        assert_eq!(check_here(&Template::of("t", source), &ServiceSelection::All, &[]), Ok(()));
    }
}
