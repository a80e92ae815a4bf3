//! Reads the server, the namespace and the credentials of one context from kubeconfig files, as kubectl does.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;

const LARGEST: u64 = 16 << 20;
/// Keys that change whom we trust, how we get there or who we are, so that ignoring them would be wrong.
const UNSUPPORTED_OF_CLUSTER: [&str; 3] = ["insecure-skip-tls-verify", "tls-server-name", "proxy-url"];
const UNSUPPORTED_OF_USER: [&str; 4] = ["exec", "auth-provider", "username", "as"];

/// A certificate and its key, in PEM.
type Identity = [Option<Vec<u8>>; 2];

/// What proves who we are, beside a certificate.
#[derive(Clone)]
pub(super) enum Token {
    Given(String),
    /// Read for each request, because it is replaced before it expires.
    InFile(PathBuf),
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(..)")
    }
}

/// One context.
pub(super) struct Context {
    pub(super) server: String,
    pub(super) namespace: String,
    pub(super) ca: Option<Vec<u8>>,
    user: Option<Entry>,
}

/// An item of `clusters`, `users` or `contexts`, with the file to which its paths are relative.
struct Entry(Value, PathBuf);

/// The files that kubectl would read.
pub(super) fn usual_files() -> Vec<PathBuf> {
    let files = match std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
        Some(list) => std::env::split_paths(&list).collect(),
        None => Vec::from_iter(std::env::home_dir().map(|home| home.join(".kube/config"))),
    };
    files.into_iter().filter(|path| path.exists()).collect()
}

/// Whether `KUBECONFIG` selects a context. In a Pod, kubectl then prefers that to the service account.
pub(super) fn is_selected_by_variable() -> bool {
    // A file that cannot be read counts, so that its error is shown and the lease is not taken in another cluster.
    let selects = |path: &PathBuf| parse(path).map_or(true, |file| text(&file, "current-context").is_some());
    std::env::var_os("KUBECONFIG").is_some_and(|list| !list.is_empty()) && usual_files().iter().any(selects)
}

impl Context {
    /// The named context, or else the current one. Of each name, the first file counts.
    pub(super) fn read(paths: &[PathBuf], name: Option<&str>) -> Result<Self, String> {
        let files: Vec<_> =
            paths.iter().map(|path| Ok((parse(path)?, path))).collect::<Result<_, String>>()?;
        let find = |kind: &str, name: &str| {
            let in_file = |(file, path): &(Value, &PathBuf)| {
                let item = file[format!("{kind}s")].as_array()?.iter().find(|item| item["name"] == name)?;
                Some(Entry(item[kind].clone(), (*path).clone()))
            };
            files.iter().find_map(in_file).ok_or_else(|| format!("the kubeconfig has no {kind} {name:?}"))
        };
        let current = || files.iter().find_map(|(file, _)| text(file, "current-context"));
        let context = find(
            "context",
            name.or_else(current).ok_or("the kubeconfig has no current-context; add ?context=NAME")?,
        )?;
        let cluster = find("cluster", text(&context.0, "cluster").unwrap_or_default())?;
        cluster.refuse(&UNSUPPORTED_OF_CLUSTER, "add ?server=HOST:PORT&ca=PATH&token-file=PATH")?;
        Ok(Self {
            server: text(&cluster.0, "server")
                .ok_or("the cluster in the kubeconfig has no server")?
                .to_owned(),
            namespace: text(&context.0, "namespace").unwrap_or("default").to_owned(),
            ca: cluster.pem("certificate-authority")?,
            user: text(&context.0, "user").map(|name| find("user", name)).transpose()?,
        })
    }

    /// The user's token, certificate and key.
    pub(super) fn credentials(&self) -> Result<(Option<Token>, Identity), String> {
        let Some(user) = &self.user else { return Ok(Default::default()) };
        user.refuse(&UNSUPPORTED_OF_USER, "add ?token-file=PATH with the token of a service account")?;
        let token = (user.path("tokenFile").map(Token::InFile))
            .or_else(|| text(&user.0, "token").map(|token| Token::Given(token.to_owned())));
        Ok((token, [user.pem("client-certificate")?, user.pem("client-key")?]))
    }
}

fn parse(path: &Path) -> Result<Value, String> {
    let text = text_file::read(path, LARGEST).map_err(|error| format!("the kubeconfig {error}"))?;
    // Like kubectl, this reads only the first document, so a `---` at the end does no harm.
    let Some(document) = serde_yaml_ng::Deserializer::from_str(&text).next() else { return Ok(Value::Null) };

    // The parser's own message may quote a token.
    let mut file = Value::deserialize(document).map_err(|error| {
        let line = error.location().map(|place| format!(" at line {}", place.line())).unwrap_or_default();
        format!("the kubeconfig {} is not valid YAML{line}", path.display())
    })?;
    apply_merge_keys(&mut file);
    Ok(file)
}

/// Replaces each `<<` by the entries of the mappings that it names. A key that is already there wins. The parser's
/// own `apply_merge` misses a merged mapping that has a `<<` itself.
fn apply_merge_keys(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(apply_merge_keys),
        Value::Object(entries) => {
            entries.values_mut().for_each(apply_merge_keys);

            let sources = match entries.remove("<<") {
                Some(Value::Array(sources)) => sources,
                source => Vec::from_iter(source),
            };
            for (key, merged) in sources.iter().filter_map(Value::as_object).flatten() {
                entries.entry(key).or_insert_with(|| merged.clone());
            }
        }
        _ => {}
    }
}

fn text<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object[key].as_str().filter(|text| !text.is_empty())
}

impl Entry {
    fn refuse(&self, keys: &[&str], advice: &str) -> Result<(), String> {
        match keys.iter().find(|key| !self.0[key].is_null() && self.0[key] != false && self.0[key] != "") {
            Some(key) => Err(format!("`{key}` in {} is not supported; {advice}", self.1.display())),
            None => Ok(()),
        }
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        text(&self.0, key).map(|path| self.1.parent().unwrap_or(Path::new("")).join(path))
    }

    /// The content of `KEY-data`, or else of the file that `KEY` names.
    fn pem(&self, key: &str) -> Result<Option<Vec<u8>>, String> {
        if let Some(data) = text(&self.0, &format!("{key}-data")) {
            let decoded = STANDARD.decode(data.split_whitespace().collect::<String>());
            return decoded
                .map(Some)
                .map_err(|_| format!("{key}-data in {} is not base64", self.1.display()));
        }
        let read = |path: PathBuf| {
            http_fetch::pem::read(&path).map_err(|error| format!("reading {}: {error}", path.display()))
        };
        self.path(key).map(read).transpose()
    }
}
