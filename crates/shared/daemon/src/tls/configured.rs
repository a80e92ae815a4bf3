//! Reads a listener's TLS configuration from the settings, in the same way for every daemon.
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;

use super::{ClientAuth, TlsFiles};
use crate::settings::{Key, Problems, Values, read_as};

/// The keys of a listener's TLS settings.
#[derive(Debug, Clone, Copy)]
pub struct TlsKeys {
    /// The certificate with its chain.
    pub certificate: Key<read_as::Path>,
    /// Its private key.
    pub key: Key<read_as::Path>,
    /// The CA for client certificates.
    pub client_ca: Key<read_as::Path>,
}

impl TlsKeys {
    /// The keys for a daemon with one listener.
    pub const ONE: Self = Self {
        certificate: Key::unchecked("tls.cert"),
        key: Key::unchecked("tls.key"),
        client_ca: Key::unchecked("tls.client-ca"),
    };
}

/// The paths of a certificate and its private key, which must be set together. `None` if a problem was
/// reported, `Some(None)` if neither is set.
pub fn key_pair(
    values: &Values,
    problems: &mut Problems,
    [certificate, key]: [Key<read_as::Path>; 2],
) -> Option<Option<(PathBuf, PathBuf)>> {
    let (given, lacking, sentence) = match (values.opt_path(certificate), values.opt_path(key)) {
        (Some(certificate), Some(key)) => return Some(Some((certificate, key))),
        (None, None) => return Some(None),
        (Some(_), None) => (certificate, key, "a certificate needs its key"),
        (None, Some(_)) => (key, certificate, "a key needs its certificate"),
    };
    problems.report_combination(values, given.untyped(), format!("{sentence}: set {lacking} too"));
    None
}

/// A listener's TLS configuration. Its files are loaded with the settings, so a reload applies only valid
/// ones.
#[derive(Debug, Clone)]
pub struct ListenerTls {
    /// The loaded certificate, key and client verifier.
    pub config: Arc<ServerConfig>,
    /// Whether clients are asked for a certificate.
    pub asks: bool,
}

impl ListenerTls {
    /// Loads the files that the settings name. `None` if a problem was reported, `Some(None)` without TLS.
    /// `ask` determines whether a client CA makes certificates optional or required.
    pub fn from_values(
        values: &Values,
        problems: &mut Problems,
        keys: TlsKeys,
        ask: fn(PathBuf) -> ClientAuth,
    ) -> Option<Option<Self>> {
        let client_auth = values.opt_path(keys.client_ca).map_or(ClientAuth::None, ask);
        let asks = client_auth != ClientAuth::None;
        let Some((certificate, key)) = key_pair(values, problems, [keys.certificate, keys.key])? else {
            if !asks {
                return Some(None);
            }
            let sentence = "client certificates require TLS: set";
            let message = format!("{sentence} {} and {} too", keys.certificate, keys.key);
            problems.report_combination(values, keys.client_ca.untyped(), message);
            return None;
        };
        let files = TlsFiles { certificate, key, client_auth };
        match files.load() {
            Ok(config) => Some(Some(Self { config, asks })),
            Err(error) => {
                let name = [keys.key, keys.client_ca].into_iter().find(|name| {
                    values.opt_path(*name).is_some_and(|path| path.display().to_string() == error.file())
                });
                problems.report_combination(
                    values,
                    name.unwrap_or(keys.certificate).untyped(),
                    error.to_string(),
                );
                None
            }
        }
    }
}
