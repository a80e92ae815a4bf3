//! Adds to a machine's settings what `protect` and `ignore` have recorded for the group.

use std::path::{Path, PathBuf};

use standby::{Amendments, public_number};
use toml_edit::{Array, DocumentMut, value};

use crate::data::state_dir::StateDir;
use crate::host::Host;
use crate::settings::Settings;

/// The settings as the runner applies them.
pub(crate) fn as_applied(host: &Host, settings: Settings) -> anyhow::Result<Settings> {
    // A damaged file must not bar the ways out. Without it, `leave` keeps the added directories aside, and a machine
    // that joins learns of them from the store.
    let record = host.runner.last_record(settings.state_dir()).ok().flatten();
    let Some(amendments) = record.map(|record| record.amendments).filter(|added| !added.is_empty()) else {
        return Ok(settings);
    };

    let data = StateDir::of(host, &settings).data();
    let mut in_copy = Vec::new();
    for directory in &amendments.directories {
        if host.disk.exists(&data.join(directory.strip_prefix("/")?))? {
            in_copy.push(directory.as_path());
        }
    }
    with_amendments(&settings, &amendments, &in_copy)
}

fn with_amendments(
    settings: &Settings,
    amendments: &Amendments,
    in_copy: &[&Path],
) -> anyhow::Result<Settings> {
    let text = |path: &PathBuf| path.display().to_string();
    let is_new_port =
        |port: &String| settings.ports().iter().all(|own| public_number(own) != public_number(port));
    let address = settings.addresses().runner.to_string();

    let mut file: DocumentMut = settings.text().parse()?;
    let mirrored = amendments.mirrored(settings.directories(), |directory| in_copy.contains(&directory));
    // An empty copy is about to be filled, and the settings need a directory until then.
    if let Some(listed) = file["directories"].as_array_mut().filter(|_| !mirrored.is_empty()) {
        listed.retain(|entry| entry.as_str().is_some_and(|entry| mirrored.contains(&entry.into())));
    }

    extend(&mut file, "directories", mirrored.iter().map(text));
    extend(&mut file, "equal-files", amendments.files.iter().map(text));
    extend(&mut file, "ports", amendments.ports_at(&address).filter(is_new_port));
    extend(&mut file, "unit", amendments.units.iter().cloned());
    extend(&mut file, "ignore-unprotected", amendments.ignored.iter().cloned());
    Settings::parse(&file.to_string())
}

fn extend(file: &mut DocumentMut, key: &str, additions: impl Iterator<Item = String>) {
    for addition in additions {
        let list = file.entry(key).or_insert(value(Array::new())).as_array_mut();
        if let Some(list) = list.filter(|list| list.iter().all(|entry| entry.as_str() != Some(&addition))) {
            list.push(addition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_addition_reaches_its_setting_once() {
        let own = "id = 'a'\nadvertise = '10.0.0.1:7160'\nlock = 'b'\nsecret-file = 'c'\nstate-dir = 'd'\n\
                   unit = ['e']\ndirectories = ['/f']\nports = ['80']\n[api]\naddress = '10.0.0.1:7161'\n";
        let amendments = Amendments {
            directories: ["/f".into(), "/g".into()].into(),
            files: ["/etc/h".into()].into(),
            ports: ["0.0.0.0:80".into(), "{host}:81".into()].into(),
            ..Amendments::default()
        };

        let in_copy = ["/f", "/g"].map(Path::new);
        let amended = with_amendments(&Settings::parse(own).unwrap(), &amendments, &in_copy).unwrap();
        assert_eq!(amended.directories(), ["/f", "/g"].map(PathBuf::from));
        assert_eq!(amended.equal_files(), [PathBuf::from("/etc/h")]);
        assert_eq!(amended.ports(), ["80", "10.0.0.1:81"]);
        assert_eq!(with_amendments(&amended, &amendments, &in_copy).unwrap().text(), amended.text());
    }
}
