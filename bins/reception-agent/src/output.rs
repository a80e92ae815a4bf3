//! Output formats: JSON for programs, lines for people.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use reception::backend::{Leader, Names};
use reception::{Differences, Instance, Instances, Name, Service, Snapshot, Tag, View};
use serde_json::{Value, json};

/// `{"name","services":[..],"index","stale","age_ms"}`.
pub fn list(name: &Name, view: &View<Snapshot>) -> Value {
    json!({
        "name": name,
        "services": view.services(),
        "index": view.value.index,
        "stale": view.is_stale(),
        "age_ms": millis(view.age()),
    })
}

/// `{"services":[..],"index"}`; `stale` and `age_ms` only while the store does not answer.
pub fn names(view: &View<Names>) -> Value {
    let mut answer = json!({ "services": view.value.names, "index": view.value.index });
    if let (true, Value::Object(fields)) = (view.is_stale(), &mut answer) {
        fields.insert("stale".to_owned(), json!(true));
        fields.insert("age_ms".to_owned(), json!(millis(view.age())));
    }
    answer
}

/// `{"name","leader":{..}|null,"token"}`; the token is 0 if there is no leader.
pub fn leader(name: &Name, leader: Option<&Leader>) -> Value {
    json!({
        "name": name,
        "leader": leader.map(|leader| &leader.service),
        "token": leader.map_or(0, |leader| leader.token),
    })
}

/// The view of only those instances that have all of `tags`.
pub fn with_tags(view: View<Snapshot>, tags: &[Tag]) -> View<Snapshot> {
    if tags.is_empty() { view } else { View { value: view.value.with_tags(tags).into(), ..view } }
}

/// Wraps a value that was just read as an up-to-date view.
pub fn fresh<T>(value: T) -> View<T> {
    View { value: std::sync::Arc::new(value), unsure_since: None, trouble: None }
}

/// `ID ADDRESS:PORT`, followed by any attributes as JSON. Candidates may have no address.
pub fn line(service: &Service) -> String {
    let Service { id, address, port, attributes, .. } = service;
    // Records are untrusted, so escape their text for terminals.
    let mut line = id.escape_debug().to_string();
    let shown = address.escape_debug();
    if address.contains(':') {
        line += &format!(" [{shown}]:{port}");
    } else if !address.is_empty() || *port != 0 {
        line += &format!(" {shown}:{port}");
    }
    if !attributes.is_empty() {
        line += &format!(" {}", json!(attributes));
    }
    line
}

/// Tells the differences between one list and the next, one per line: `-` removed, `+` added, `~` changed. Instances are
/// identified by id, and also by address if several share an id.
#[derive(Debug, Default)]
pub struct Changes {
    last: Instances,
    /// How many instances of the last list have each id.
    id_counts: HashMap<String, usize>,
}

impl Changes {
    /// The lines that lead from the last list to this one.
    pub fn to(&mut self, now: &Instances) -> Vec<String> {
        let differences = self.last.differences(now);
        let lines = self.lines(&differences);

        for instance in &differences.added {
            *self.id_counts.entry(instance.service.id.clone()).or_default() += 1;
        }
        for instance in &differences.removed {
            take_one(&mut self.id_counts, &instance.service.id);
        }
        self.last = now.clone();
        lines
    }

    fn lines(&self, differences: &Differences) -> Vec<String> {
        let removed = services(&differences.removed);
        let added = services(&differences.added);

        // An instance that has only registered again is no change.
        let gone = unmatched(&removed, &added, |service| service);
        let new = unmatched(&added, &removed, |service| service);

        let departed = unmatched(&gone, &new, |service| &service.id);
        let mut lines: Vec<String> = departed.into_iter().map(|old| self.departure(old)).collect();

        let mut ids_gone = counts(&gone, |service| &service.id);
        for service in new {
            let sign = if take_one(&mut ids_gone, &&service.id) { '~' } else { '+' };
            lines.push(format!("{sign} {}", line(service)));
        }
        lines
    }

    fn departure(&self, old: &Service) -> String {
        let is_duplicate = self.id_counts.get(&old.id).is_some_and(|count| *count > 1);
        if is_duplicate { format!("- {}", line(old)) } else { format!("- {}", old.id.escape_debug()) }
    }
}

fn services(instances: &[Arc<Instance>]) -> Vec<&Service> {
    instances.iter().map(|instance| &instance.service).collect()
}

/// What is left of `services` when each of the `others` has taken away the first one with its key.
fn unmatched<'a, K: Hash + Eq>(
    services: &[&'a Service],
    others: &[&'a Service],
    key: fn(&'a Service) -> K,
) -> Vec<&'a Service> {
    let mut of_others = counts(others, key);
    services.iter().copied().filter(|service| !take_one(&mut of_others, &key(service))).collect()
}

fn counts<'a, K: Hash + Eq>(services: &[&'a Service], key: fn(&'a Service) -> K) -> HashMap<K, usize> {
    let mut counts = HashMap::new();
    for service in services {
        *counts.entry(key(service)).or_default() += 1;
    }
    counts
}

/// Counts a key down. Returns whether it was there.
fn take_one<K: Hash + Eq>(counts: &mut HashMap<K, usize>, key: &K) -> bool {
    match counts.get_mut(key) {
        None => return false,
        Some(1) => drop(counts.remove(key)),
        Some(count) => *count -= 1,
    }
    true
}

/// Whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use reception::ServiceList;

    use super::*;

    fn web(id: &str, address: &str, port: u16) -> Service {
        Service::new("web", address, port).unwrap().with_id(id).unwrap()
    }

    #[test]
    fn json_has_the_documented_shape() {
        let name = Name::new("web").unwrap();
        let mut a = web("a", "h", 80);
        a.attributes.insert("k".into(), "v".into());
        let view = fresh(Snapshot {
            instances: [Instance { service: a.clone(), created: 9 }].into_iter().collect(),
            index: 7,
        });
        assert_eq!(
            list(&name, &view).to_string(),
            r#"{"name":"web","services":[{"id":"a","address":"h","port":80,"attributes":{"k":"v"}}],"index":7,"stale":false,"age_ms":0}"#
        );
        let led = Leader { service: a, token: 5 };
        assert_eq!(
            leader(&name, Some(&led)).to_string(),
            r#"{"name":"web","leader":{"id":"a","address":"h","port":80,"attributes":{"k":"v"}},"token":5}"#
        );
        assert_eq!(leader(&name, None).to_string(), r#"{"name":"web","leader":null,"token":0}"#);
        let all = fresh(Names { names: vec![name], index: 3 });
        assert_eq!(names(&all).to_string(), r#"{"services":["web"],"index":3}"#);
        let stale = View { unsure_since: Some(supervise::Boottime::now()), ..all };
        assert!(names(&stale).to_string().contains(r#""stale":true,"age_ms":"#));
    }

    #[test]
    fn lines_are_for_terminals() {
        assert_eq!(line(&web("a", "::1", 80)), "a [::1]:80");
        assert_eq!(line(&web("a", "", 0)), "a");
        let mut odd = web("a", "h", 80);
        odd.address = "\u{1b}[2J".into();
        odd.attributes.insert("k".into(), "\u{1b}".into());
        assert_eq!(line(&odd), "a \\u{1b}[2J:80 {\"k\":\"\\u001b\"}");
    }

    fn changes(before: &[Service], now: &[Service]) -> Vec<String> {
        let mut changes = Changes::default();
        changes.to(ServiceList::from(before.to_vec()).as_ref());
        changes.to(ServiceList::from(now.to_vec()).as_ref())
    }

    #[test]
    fn changes_are_listed_by_id() {
        let before = [web("a", "h", 1), web("b", "h", 2)];
        let now = [web("b", "h", 3), web("c", "h", 4)];
        assert_eq!(changes(&before, &now), ["- a", "~ b h:3", "+ c h:4"]);
        assert!(changes(&now, &now).is_empty());
    }

    #[test]
    fn duplicate_ids_are_listed_with_their_addresses() {
        let [one, two] = [web("a", "h", 1), web("a", "i", 2)];
        let both = [one.clone(), two.clone()];
        assert_eq!(changes(&both, std::slice::from_ref(&two)), ["- a h:1"]);
        assert_eq!(changes(std::slice::from_ref(&two), &both), ["+ a h:1"]);
        assert_eq!(changes(&both, &[one, web("a", "i", 3)]), ["~ a i:3"]);
    }
}
