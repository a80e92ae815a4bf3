//! A group's settings file. It is the only record of what the group runs, so an operator's changes reach the machines
//! that join later.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{anyhow, bail, ensure};
use floating_address::FloatingAddress;
use managed_service::{ComposeProject, Options, Plan, STANDBY, Service};
use serde::Deserialize;
use service_needs::Overrides;
use toml_edit::{Array, DocumentMut, Value, table, value};

/// The entry of a state directory that has the service's files.
pub(crate) const DATA: &str = "data";
const FIRST_PORT: u16 = 7160;
const PORTS_OF_A_GROUP: u16 = 10;
const MOST_GROUPS: u16 = 50;

/// Where one machine listens for the others. All machines of a group have the same ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) runner: SocketAddr,
}

impl Addresses {
    /// The addresses of the first group on a machine, of the second, and so on.
    pub(crate) fn usual(ip: IpAddr) -> impl Iterator<Item = Self> {
        (0..MOST_GROUPS)
            .map(move |group| Self { runner: SocketAddr::new(ip, FIRST_PORT + group * PORTS_OF_A_GROUP) })
    }

    pub(crate) fn beginning_at(runner: SocketAddr) -> anyhow::Result<Self> {
        let highest = u16::MAX - PORTS_OF_A_GROUP;
        ensure!(
            (1..=highest).contains(&runner.port()),
            "a group needs several ports in a row: give --advertise one from 1 to {highest}"
        );
        Ok(Self { runner })
    }

    pub(crate) fn ip(self) -> IpAddr {
        self.runner.ip()
    }

    /// The addresses of another machine of the group.
    pub(crate) fn at(self, ip: IpAddr) -> Self {
        Self { runner: SocketAddr::new(ip, self.runner.port()) }
    }

    pub(crate) fn api(self) -> SocketAddr {
        self.offset(1)
    }

    pub(crate) fn store_clients(self) -> SocketAddr {
        self.offset(2)
    }

    pub(crate) fn store_peers(self) -> SocketAddr {
        self.offset(3)
    }

    pub(crate) fn invitations(self) -> SocketAddr {
        self.offset(4)
    }

    fn offset(self, offset: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), self.runner.port().saturating_add(offset))
    }

    pub(crate) fn port_range(self) -> String {
        format!("{} to {}", self.runner.port(), self.invitations().port())
    }

    pub(crate) fn all(self) -> [SocketAddr; 5] {
        [self.runner, self.api(), self.store_clients(), self.store_peers(), self.invitations()]
    }
}

/// The settings that the operator has given as flags: each key as in the file, such as `api.token-file`, and its value.
pub type Choices = Vec<(&'static str, String)>;

/// The keys that the installer needs.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Keys {
    id: String,
    lock: String,
    advertise: SocketAddr,
    secret_file: PathBuf,
    state_dir: PathBuf,
    #[serde(default)]
    unit: Vec<String>,
    compose: Option<PathBuf>,
    #[serde(default)]
    compose_with: Vec<String>,
    directories: Vec<PathBuf>,
    #[serde(default)]
    ports: Vec<String>,
    #[serde(default)]
    equal_files: Vec<PathBuf>,
    /// One text, or a list.
    floating_address: Option<toml::Value>,
    on_takeover: Option<String>,
    /// One value, or a list.
    ignore_unprotected: Option<toml::Value>,
    #[serde(default)]
    api: ApiKeys,
    #[serde(default)]
    check: CheckKeys,
    #[serde(default)]
    tls: BTreeMap<String, PathBuf>,
    #[serde(flatten)]
    overrides: Overrides,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ApiKeys {
    address: Option<toml::Value>,
    token_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct CheckKeys {
    url: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    text: String,
    keys: Keys,
    service: Service,
}

/// What `setup` has decided.
pub(crate) struct Draft<'a> {
    pub(crate) id: &'a str,
    pub(crate) secret_file: PathBuf,
    pub(crate) state_dir: PathBuf,
    pub(crate) addresses: Addresses,
    pub(crate) lock: String,
    pub(crate) service: &'a Service,
    pub(crate) directories: &'a [PathBuf],
    pub(crate) ports: &'a [String],
    pub(crate) equal_files: &'a [PathBuf],
    /// As values of the setting `ignore-unprotected`.
    pub(crate) accepted: &'a [String],
    /// Paths and units about which the owner has yet to decide.
    pub(crate) undecided: &'a [String],
}

impl Draft<'_> {
    pub(crate) fn into_settings(self) -> anyhow::Result<Settings> {
        let text = |path: &PathBuf| path.display().to_string();

        let mut file = DocumentMut::new();
        file["id"] = value(self.id);
        file["advertise"] = value(self.addresses.runner.to_string());
        file["lock"] = value(self.lock);
        file["secret-file"] = value(text(&self.secret_file));
        file["state-dir"] = value(text(&self.state_dir));
        match self.service {
            Service::Units(units) => file["unit"] = value(Array::from_iter(units)),
            Service::Compose(project) => {
                file["compose"] = value(text(&project.file));
                file["compose-with"] = value(Array::from_iter(project.entries()));
            }
            Service::Command(_) => bail!("a plain command is set up by hand"),
        }
        file["directories"] = value(Array::from_iter(self.directories.iter().map(text)));
        file["ports"] = value(Array::from_iter(self.ports));

        let optional_lists = [
            ("equal-files", Array::from_iter(self.equal_files.iter().map(text))),
            ("ignore-unprotected", Array::from_iter(self.accepted)),
            ("undecided", Array::from_iter(self.undecided)),
        ];
        for (key, list) in optional_lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            file[key] = value(list);
        }

        Settings::parse(&format!(
            "# Written by `standby-runner setup`. Make each change on all machines, and restart their runners in turn.\n\
             {file}\n[api]\naddress = \"{}\"\n",
            self.addresses.api()
        ))
    }
}

impl Settings {
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let keys: Keys = toml::from_str(text)?;
        let service = match keys.compose.clone() {
            Some(file) => {
                let project = ComposeProject::new(file, &keys.compose_with);
                Service::Compose(project.map_err(|mistake| anyhow!("cannot use `compose-with`: {mistake}"))?)
            }
            None => Service::Units(keys.unit.clone()),
        };
        Ok(Self { text: text.to_owned(), keys, service })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn id(&self) -> &str {
        &self.keys.id
    }

    pub(crate) fn lock(&self) -> &str {
        &self.keys.lock
    }

    pub(crate) fn addresses(&self) -> Addresses {
        Addresses { runner: self.keys.advertise }
    }

    pub(crate) fn secret_file(&self) -> &PathBuf {
        &self.keys.secret_file
    }

    pub(crate) fn state_dir(&self) -> &PathBuf {
        &self.keys.state_dir
    }

    pub(crate) fn api_token_file(&self) -> Option<&PathBuf> {
        self.keys.api.token_file.as_ref()
    }

    /// By their keys within the table `tls`.
    pub(crate) fn tls_files(&self) -> &BTreeMap<String, PathBuf> {
        &self.keys.tls
    }

    /// Where the group's own programs listen on this machine.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = SocketAddr> {
        let addresses = self.addresses();
        let api = self.keys.api.address.as_ref().and_then(|address| address.as_str()?.parse().ok());
        addresses.all().into_iter().filter(move |address| *address != addresses.api()).chain(api)
    }

    pub(crate) fn directories(&self) -> &[PathBuf] {
        &self.keys.directories
    }

    pub(crate) fn ports(&self) -> &[String] {
        &self.keys.ports
    }

    pub(crate) fn equal_files(&self) -> &[PathBuf] {
        &self.keys.equal_files
    }

    pub(crate) fn floating_addresses(&self) -> anyhow::Result<Vec<FloatingAddress>> {
        let values = self
            .keys
            .floating_address
            .iter()
            .flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        let texts = values.filter_map(toml::Value::as_str).flat_map(str::split_whitespace);
        texts.map(|text| text.parse().map_err(anyhow::Error::msg)).collect()
    }

    pub(crate) fn overrides(&self) -> Overrides {
        self.keys.overrides
    }

    /// Whether `ignore-unprotected` has exactly this value.
    pub(crate) fn ignores(&self, text: &str) -> bool {
        match &self.keys.ignore_unprotected {
            Some(toml::Value::Array(values)) => values.iter().any(|value| value.as_str() == Some(text)),
            single => single.as_ref().and_then(toml::Value::as_str) == Some(text),
        }
    }

    pub(crate) fn on_takeover(&self) -> Option<&String> {
        self.keys.on_takeover.as_ref()
    }

    pub(crate) fn check_url(&self) -> Option<&String> {
        self.keys.check.url.as_ref()
    }

    /// The numbers of the ports that the service keeps.
    pub(crate) fn port_numbers(&self) -> impl Iterator<Item = u16> {
        let kept = self.ports().iter().filter(|port| !port.contains('='));
        kept.filter_map(|port| port.rsplit(':').next()?.parse().ok())
    }

    pub(crate) fn service(&self) -> Service {
        self.service.clone()
    }

    /// The service as the runner would run it. It fails if this machine cannot, and changes nothing.
    pub(crate) fn plan(&self) -> anyhow::Result<Plan> {
        let options = Options {
            owner: STANDBY,
            id: self.id(),
            mirrored: self.directories().to_vec(),
            copy: Some(self.state_dir().join(DATA)),
            ..Options::default()
        };
        Plan::new(&self.service, &options)
    }

    /// The same settings, with this text for one key.
    pub(crate) fn with(&self, key: &str, text: impl Display) -> anyhow::Result<Self> {
        let mut file: DocumentMut = self.text.parse()?;
        let setting = match key.split_once('.') {
            Some((outer, inner)) => &mut file.entry(outer).or_insert(table())[inner],
            None => &mut file[key],
        };
        *setting = value(text.to_string());

        Self::parse(&file.to_string())
    }

    /// The same settings, which also accept what these overrides do.
    pub(crate) fn with_overrides(&self, overrides: Overrides) -> anyhow::Result<Self> {
        let mut file: DocumentMut = self.text.parse()?;
        for key in overrides.settings() {
            file[key] = value(true);
        }
        Self::parse(&file.to_string())
    }

    /// With a check that is slow to move the service, since nobody has said that this page is meant for that.
    pub(crate) fn with_lenient_check(&self, url: &str) -> anyhow::Result<Self> {
        let mut file: DocumentMut = self.text.parse()?;
        file["check"] = table();
        file["check"]["url"] = value(url);
        file["check"]["fails-on"] = value("server-error");
        file["check"]["interval"] = value("10s");
        file["check"]["failures"] = value(6);
        Self::parse(&file.to_string())
    }

    /// With one more value of `ignore-unprotected`.
    pub(crate) fn with_ignored(&self, subject: &str) -> anyhow::Result<Self> {
        let mut file: DocumentMut = self.text.parse()?;
        let setting = file.entry("ignore-unprotected").or_insert(value(Array::new()));
        if let Some(list) = setting.as_array_mut()
            && !list.iter().any(|entry| entry.as_str() == Some(subject))
        {
            list.push(subject);
        }
        Self::parse(&file.to_string())
    }

    pub(crate) fn with_floating_addresses(&self, addresses: &[FloatingAddress]) -> anyhow::Result<Self> {
        let mut file: DocumentMut = self.text.parse()?;
        file["floating-address"] = value(Array::from_iter(addresses.iter().map(ToString::to_string)));
        Self::parse(&file.to_string())
    }

    pub(crate) fn with_choices(self, choices: &Choices) -> anyhow::Result<Self> {
        choices.iter().try_fold(self, |settings, (key, text)| settings.with(key, text))
    }

    /// Keeps what a machine may have chosen for itself when it joined before.
    pub(crate) fn with_choices_of(&self, earlier: &Self) -> anyhow::Result<Self> {
        let mut settings = self.with("state-dir", earlier.state_dir().display())?;
        if let Some(address) = earlier.keys.api.address.as_ref().and_then(toml::Value::as_str) {
            settings = settings.with("api.address", address)?;
        }
        if let Some(file) = earlier.api_token_file() {
            settings = settings.with("api.token-file", file.display())?;
        }
        for (key, file) in earlier.tls_files() {
            settings = settings.with(&format!("tls.{key}"), file.display())?;
        }
        Ok(settings)
    }

    /// The same settings for the machine with this address.
    pub(crate) fn for_machine(&self, ip: IpAddr) -> anyhow::Result<Self> {
        let own = self.addresses().ip();
        let move_address = |setting: &mut Value| {
            let address = setting.as_str().and_then(|text| text.parse::<SocketAddr>().ok());
            if let Some(address) = address.filter(|address| address.ip() == own) {
                let decor = setting.decor().clone();
                *setting = SocketAddr::new(ip, address.port()).to_string().into();
                *setting.decor_mut() = decor;
            }
        };

        let mut file: DocumentMut = self.text.parse()?;
        for key in ["advertise", "listen"] {
            file.get_mut(key).and_then(|item| item.as_value_mut()).map(move_address);
        }
        let api = file.get_mut("api").and_then(|api| api.as_table_like_mut()?.get_mut("address"));
        api.and_then(|item| item.as_value_mut()).map(move_address);
        let ports = file.get_mut("ports").and_then(|ports| ports.as_array_mut());
        ports.into_iter().flat_map(|ports| ports.iter_mut()).for_each(move_address);

        Self::parse(&file.to_string())
    }
}

/// Where the runner listens for one value of the setting `ports`.
pub(crate) fn listeners_of(value: &str) -> Vec<SocketAddr> {
    let public = value.split('=').next().unwrap_or_default().trim();
    let wildcards: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];

    match public.trim_start_matches(':').parse() {
        Ok(port) => wildcards.map(|ip| SocketAddr::new(ip, port)).into(),
        Err(_) => Vec::from_iter(public.parse().ok()),
    }
}

pub(crate) fn plan_of(id: &str, service: &Service) -> anyhow::Result<Plan> {
    Plan::new(service, &Options { owner: STANDBY, id, ..Options::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_machine_gets_its_own_address_and_all_else_as_it_is() {
        let draft = Draft {
            id: "wiki",
            secret_file: "/etc/secret".into(),
            state_dir: "/var/lib/copy".into(),
            addresses: Addresses { runner: "10.0.0.1:7170".parse().unwrap() },
            lock: "etcd://10.0.0.1:2379".into(),
            service: &Service::Units(vec!["wiki.service".into()]),
            directories: &["/srv/a \"b\"".into()],
            ports: &["80".into(), "10.0.0.1:22".into(), "127.0.0.1:81".into()],
            equal_files: &[],
            accepted: &[],
            undecided: &[],
        };
        let edited = format!("stop-grace = '1m' # slow\n{}", draft.into_settings().unwrap().text());
        let other = Settings::parse(&edited).unwrap().for_machine("fd00::2".parse().unwrap()).unwrap();

        assert_eq!(other.addresses().store_peers().to_string(), "[fd00::2]:7173");
        assert_eq!(other.ports(), ["80", "[fd00::2]:22", "127.0.0.1:81"]);
        assert_eq!(
            (other.lock(), other.directories()),
            ("etcd://10.0.0.1:2379", &["/srv/a \"b\"".into()][..])
        );
        assert!(
            other.text().starts_with("stop-grace = '1m' # slow\n")
                && other.text().contains("\"[fd00::2]:7171\"")
        );

        let with_hook = other.with("on-takeover", "true").unwrap();
        assert_eq!(with_hook.on_takeover().unwrap(), "true");
    }

    #[test]
    fn a_port_without_an_address_is_open_in_both_versions_of_ip() {
        let listeners = |value| Vec::from_iter(listeners_of(value).iter().map(ToString::to_string)).join(" ");

        assert_eq!(listeners("80"), "0.0.0.0:80 [::]:80");
        assert_eq!(listeners(":80 = 127.0.0.1:8080"), "0.0.0.0:80 [::]:80");
        assert_eq!(listeners("[fd00::1]:80"), "[fd00::1]:80");
    }
}
