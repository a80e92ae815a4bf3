//! Which services of a project start, and with which volumes. No I/O.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Map, Value, json};

use super::definition::Definition;
use super::selection::{PinnedVolume, Selection};
use super::uses::{DefinedMount, Source, list, mounts};

impl Definition {
    /// Leaves only the services that start, and names their volumes. Without a selection, the tool decides.
    pub(super) fn select(&mut self, selection: &Selection) -> anyhow::Result<()> {
        if selection.is_empty() {
            return Ok(());
        }
        for service in &selection.services {
            ensure!(
                self.has_service(service),
                "the project has no service {service}: correct `compose-with`"
            );
        }

        let active = self.active(&selection.profiles, &selection.services);
        self.services.retain(|name, _| active.contains(name));
        for service in self.services.values_mut() {
            service.remove("profiles");
            if let Some(dependencies) = service.get_mut("depends_on").and_then(Value::as_object_mut) {
                dependencies.retain(|name, _| active.contains(name));
            }
        }

        selection.volumes.iter().for_each(|volume| self.pin(volume));
        Ok(())
    }

    /// The profiles with which these services start, and their names too if others would start with them.
    pub(super) fn selection_of(&self, running: &BTreeSet<String>) -> (Vec<String>, Vec<String>) {
        let running: BTreeSet<String> =
            running.iter().filter(|name| self.has_service(name)).cloned().collect();
        let starts_only_running =
            |profile: &&str| self.active(&[(*profile).to_owned()], &[]).is_subset(&running);

        let mut profiles = Vec::new();
        for service in running.iter().map(|name| &self.services[name]) {
            if !is_enabled(service, &profiles) {
                let fitting = profiles_of(service).find(starts_only_running);
                profiles.extend(fitting.or(profiles_of(service).next()).map(str::to_owned));
            }
        }

        let is_exact = self.active(&profiles, &[]) == running;
        (profiles, if is_exact { Vec::new() } else { running.into_iter().collect() })
    }

    fn active(&self, profiles: &[String], named: &[String]) -> BTreeSet<String> {
        let enabled = self.services.iter().filter(|(_, service)| is_enabled(service, profiles));
        let by_default = || enabled.map(|(name, _)| name.clone()).collect();
        self.with_dependencies(if named.is_empty() { by_default() } else { named.to_vec() })
    }

    pub(super) fn with_dependencies(&self, mut pending: Vec<String>) -> BTreeSet<String> {
        let mut active = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if let Some(service) = self.services.get(&name).filter(|_| active.insert(name.clone())) {
                pending.extend(dependencies(service).into_iter().map(str::to_owned));
            }
        }
        active
    }

    /// If the file has come to name a source for that place, it has the last word.
    fn pin(&mut self, volume: &PinnedVolume) {
        let Some(service) = self.services.get_mut(&volume.service) else { return };
        let is_named =
            |mount: &DefinedMount| mount.target == volume.target && mount.source != Source::Unnamed;
        if mounts(service).iter().any(is_named) {
            return;
        }

        let is_elsewhere =
            |entry: &&Value| DefinedMount::parse(entry).is_none_or(|mount| mount.target != volume.target);
        let mut entries: Vec<Value> = list(service, "volumes").iter().filter(is_elsewhere).cloned().collect();
        entries.push(json!({"type": "volume", "source": volume.name, "target": volume.target}));

        service.insert("volumes".into(), json!(entries));
        self.rest.entry("volumes").or_insert(json!({}))[&volume.name] =
            json!({"external": true, "name": volume.name});
    }
}

fn profiles_of(service: &Map<String, Value>) -> impl Iterator<Item = &str> {
    list(service, "profiles").iter().filter_map(Value::as_str)
}

fn is_enabled(service: &Map<String, Value>, profiles: &[String]) -> bool {
    list(service, "profiles").is_empty()
        || profiles_of(service).any(|own| profiles.iter().any(|on| on == own))
}

/// The services that compose starts before this one.
fn dependencies(service: &Map<String, Value>) -> Vec<&str> {
    let declared = service.get("depends_on").and_then(Value::as_object).into_iter().flatten();
    let required =
        declared.filter(|(_, options)| options["required"] != false).map(|(name, _)| name.as_str());

    let listed = ["depends_on", "links", "volumes_from"].into_iter().flat_map(|key| list(service, key));
    let shared = ["network_mode", "pid", "ipc"].into_iter().filter_map(|key| service.get(key));
    let shared = shared.filter_map(Value::as_str).filter(|mode| mode.starts_with("service:"));
    let references = listed.filter_map(Value::as_str).chain(shared);

    required
        .chain(references.filter_map(|text| text.trim_start_matches("service:").split(':').next()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROJECT: &str = "
services:
  web: {depends_on: {db: {condition: service_started}}}
  db: {volumes: [/data]}
  admin: {}
  mail: {profiles: [all, mail]}
  debug: {profiles: [all], network_mode: 'service:web'}
";

    #[test]
    fn the_selection_starts_exactly_the_services_that_run() {
        for (running, profiles, services) in [
            ("admin db web", "", ""),
            ("admin db mail web", "mail", ""),
            ("admin db debug mail web", "all", ""),
            ("db web", "", "db web"),
            ("db debug web", "all", "db debug web"),
        ] {
            let mut definition = Definition::parse(PROJECT).unwrap();
            let found = definition.selection_of(&running.split(' ').map(str::to_owned).collect());
            assert_eq!((found.0.join(" "), found.1.join(" ")), (profiles.into(), services.into()));

            let name = Some("notes".to_owned());
            let selection = Selection { name, profiles: found.0, services: found.1, ..Selection::default() };
            definition.select(&selection).unwrap();
            assert_eq!(definition.services.into_keys().collect::<Vec<_>>().join(" "), running);
        }
    }

    #[test]
    fn a_service_brings_its_dependencies_and_an_unnamed_volume_keeps_its_name() {
        let volume = PinnedVolume { service: "db".into(), name: "0f".into(), target: "/data".into() };
        let selection =
            Selection { services: vec!["debug".into()], volumes: vec![volume], ..Selection::default() };
        let mut definition = Definition::parse(PROJECT).unwrap();
        definition.select(&selection).unwrap();

        assert_eq!(definition.services.keys().collect::<Vec<_>>(), ["db", "debug", "web"]);
        assert_eq!(
            definition.services["db"]["volumes"],
            json!([{"type": "volume", "source": "0f", "target": "/data"}])
        );
        assert_eq!(definition.volumes("notes"), [("0f".to_owned(), true)].into());
    }
}
