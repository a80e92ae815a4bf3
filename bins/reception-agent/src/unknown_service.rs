//! Reports selected services that are not registered, usually because of a typo. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::service_views::ServiceViews;

/// How long a service may take to appear: all programs of a host may have been started together.
const GRACE: Duration = Duration::from_secs(10);
/// Maximum number of suggested names.
const SUGGESTIONS: usize = 3;

/// Builds the message for an unknown service, suggesting similar names.
pub fn describe<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let tolerable = 1 + name.chars().count() / 4;
    let (mut near, mut others) = (Vec::new(), 0);
    for known in known {
        others += 1;
        let distance = strsim::damerau_levenshtein(&name.to_lowercase(), &known.to_lowercase());
        let is_part = known.contains(name) || (known.len() > 2 && name.contains(known));
        if distance <= tolerable || is_part {
            near.push((distance, known));
        }
    }
    near.sort_unstable();
    let near: Vec<String> =
        near.iter().take(SUGGESTIONS).map(|(_, name)| name.escape_debug().to_string()).collect();
    let hint = match (near.is_empty(), others) {
        (false, _) => format!("did you mean {}?", near.join(" or ")),
        (true, 0) => "the store has no services at all: check --backend and --prefix".to_owned(),
        (true, _) => "`reception-agent services` lists the registered services".to_owned(),
    };
    format!("no instance of {name:?} is registered; {hint}")
}

/// Tracks selected services that have never been registered.
#[derive(Debug, Default)]
pub struct MissingServices {
    found: BTreeSet<String>,
    /// Since when each has been missing, and whether it was reported.
    missing: BTreeMap<String, (Duration, bool)>,
}

impl MissingServices {
    /// Returns the messages to log now; each service is reported once. `now` must be monotonic.
    pub fn update(&mut self, now: Duration, selected: &BTreeSet<&str>, views: &ServiceViews) -> Vec<String> {
        let Some(known) = &views.names else { return Vec::new() };
        // In ZooKeeper, services registered by other tools may be absent from the list of names.
        let is_there = |name: &str| {
            known.contains(name) || views.services.get(name).is_some_and(|view| !view.instances.is_empty())
        };
        self.found.extend(selected.iter().filter(|name| is_there(name)).map(|name| (*name).to_owned()));
        self.found.retain(|name| selected.contains(name.as_str()));
        self.missing.retain(|name, _| selected.contains(name.as_str()) && !self.found.contains(name));
        let mut reported = Vec::new();
        for name in selected.iter().filter(|name| !self.found.contains(**name)) {
            let (since, was_reported) = self.missing.entry((*name).to_owned()).or_insert((now, false));
            if !*was_reported && now.saturating_sub(*since) >= GRACE {
                *was_reported = true;
                reported.push(describe(name, known.iter().map(String::as_str)));
            }
        }
        reported
    }

    /// When to check again.
    pub fn due(&self) -> Option<Duration> {
        self.missing.values().filter(|(_, reported)| !reported).map(|(since, _)| *since + GRACE).min()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use reception::Service;

    use super::*;
    use crate::service_views::ServiceView;

    #[test]
    fn similar_names_are_suggested() {
        let unknown = |name, known: &[&'static str]| describe(name, known.iter().copied());
        assert!(unknown("wbe", &["db", "web", "web-admin"]).ends_with("did you mean web?"));
        assert!(unknown("admin", &["db", "web-admin"]).ends_with("did you mean web-admin?"));
        assert!(unknown("cache", &["db"]).contains("`reception-agent services`"));
        assert!(unknown("cache", &[]).contains("--prefix"));
    }

    #[test]
    fn missing_services_are_reported_once() {
        let (selected, at) = (["web", "db"].into(), Duration::from_secs);
        let known = |names: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            ServiceViews { names: Some(Arc::new(names)), ..ServiceViews::default() }
        };
        let mut missing_services = MissingServices::default();
        assert!(missing_services.update(at(0), &selected, &known(&["db"])).is_empty());
        assert_eq!(missing_services.due(), Some(at(10)));
        assert!(missing_services.update(at(9), &selected, &known(&[])).is_empty());
        assert_eq!(missing_services.update(at(10), &selected, &known(&[])).len(), 1, "web alone");
        assert_eq!(
            (missing_services.update(at(90), &selected, &known(&[])).len(), missing_services.due()),
            (0, None)
        );
        missing_services.update(at(91), &selected, &known(&["web"]));
        assert!(missing_services.update(at(200), &selected, &known(&[])).is_empty());
    }

    #[test]
    fn a_service_with_instances_is_not_missing_even_if_the_store_does_not_name_it() {
        let web = ServiceView::confirmed(vec![Service::new("web", "h", 80).unwrap()]);
        let services = [("web".to_owned(), Arc::new(web))].into();
        let views = ServiceViews { names: Some(Arc::default()), services, ..ServiceViews::default() };
        let (selected, mut missing_services) = (["web"].into(), MissingServices::default());
        for now in [0, 10] {
            assert!(missing_services.update(Duration::from_secs(now), &selected, &views).is_empty());
        }
    }
}
