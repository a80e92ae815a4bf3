//! The `pre_start` hooks of a project. No I/O.
//!
//! Compose runs each in a container that does not get its service's `cgroup_parent`, so no fence would end it. The
//! runner therefore starts each hook as a service of its own, which the hook's service waits for.

use serde_json::{Map, Value, json};

use super::definition::Definition;
use super::uses::{PRE_START, list};

/// What a hook has of its service, unless it has its own. Its networks come without the service's addresses.
const INHERITED: [&str; 8] = [
    "depends_on",
    "environment",
    "network_mode",
    "profiles",
    "user",
    "volumes",
    "volumes_from",
    "working_dir",
];

impl Definition {
    /// Returns the names of the new services. `project` is the project's name.
    pub(super) fn turn_hooks_into_services(&mut self, project: &str) -> Vec<String> {
        let mut names = Vec::new();
        for (name, mut service) in self.services.clone() {
            let image = self.image_of(&name, project);
            let hooks = list(&service, PRE_START).to_vec();
            service.remove(PRE_START);

            // Each hook inherits the wait for the one before it.
            for (index, hook) in hooks.iter().filter_map(Value::as_object).enumerate() {
                let hook_name = format!("{name}-{PRE_START}-{index}");
                self.services.insert(hook_name.clone(), as_service(hook, &service, &image));

                let dependencies = service.entry("depends_on").or_insert(json!({}));
                dependencies[&hook_name] = json!({"condition": "service_completed_successfully"});
                names.push(hook_name);
            }
            self.services.insert(name, service);
        }
        names
    }
}

fn as_service(hook: &Map<String, Value>, service: &Map<String, Value>, image: &str) -> Map<String, Value> {
    let mut result = service.clone();
    result.retain(|key, _| INHERITED.contains(&key.as_str()));
    result.insert("image".into(), json!(image));

    if let Some(networks) = service.get("networks").and_then(Value::as_object) {
        result.insert("networks".into(), networks.keys().map(|key| json!(key)).collect());
    }

    for (key, value) in hook.iter().filter(|(key, _)| *key != "per_replica") {
        match (key.as_str(), result.get_mut(key), value) {
            ("environment", Some(Value::Object(all)), Value::Object(own)) => all.extend(own.clone()),
            ("volumes", Some(Value::Array(all)), Value::Array(own)) => all.extend(own.clone()),
            _ => drop(result.insert(key.clone(), value.clone())),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROJECT: &str = "
name: notes
services:
  web:
    image: web
    command: [serve]
    ports: ['80:80']
    environment: {A: a, B: b}
    volumes: ['data:/data']
    networks: {back: {ipv4_address: 172.20.0.2}}
    depends_on: {db: {condition: service_healthy}}
    pre_start:
    - {image: migrations, environment: {B: own}}
    - {command: [warm-up]}
";

    #[test]
    fn hooks_run_in_their_order_with_the_files_and_variables_of_their_service() {
        let mut definition = Definition::parse(PROJECT).unwrap();
        assert_eq!(definition.turn_hooks_into_services("notes"), ["web-pre_start-0", "web-pre_start-1"]);

        let services = json!(definition.services);
        let first = json!({
            "image": "migrations",
            "environment": {"A": "a", "B": "own"},
            "volumes": ["data:/data"],
            "networks": ["back"],
            "depends_on": {"db": {"condition": "service_healthy"}},
        });
        let completed = json!({"condition": "service_completed_successfully"});

        assert_eq!(services["web-pre_start-0"], first);
        assert_eq!(services["web-pre_start-1"]["image"], "web");
        assert_eq!(services["web-pre_start-1"]["depends_on"]["web-pre_start-0"], completed);
        assert_eq!(services["web"]["depends_on"]["web-pre_start-1"], completed);
        assert_eq!(services["web"].get(PRE_START), None);
    }
}
