//! TLS of the listeners, and [upstream TLS](upstream) for connections to nodes.

pub mod upstream;

use daemon::settings::{Problems, Values, key};
use daemon::tls::{ClientAuth, ListenerTls, Tls, TlsKeys};

/// TLS of the two listeners.
#[derive(Debug, Clone, Default)]
pub struct ListenersTls {
    /// For the proxy listener; `None` without TLS.
    pub proxy: Option<ListenerTls>,
    /// For the API listener; `None` without TLS.
    pub api: Option<ListenerTls>,
}

impl ListenersTls {
    /// Reads the settings and the files they refer to; `None` if there is a problem with one of them.
    pub fn of(values: &Values, problems: &mut Problems) -> Option<Self> {
        let own = TlsKeys { certificate: key!("tls.api-cert"), key: key!("tls.api-key"), ..TlsKeys::ONE };
        let has_own = [own.certificate, own.key].into_iter().any(|key| values.opt_path(key).is_some());
        let api = if has_own { own } else { TlsKeys::ONE };
        let api = ListenerTls::from_values(values, problems, api, ClientAuth::Optional);
        let proxy = TlsKeys { client_ca: key!("tls.proxy-client-ca"), ..TlsKeys::ONE };
        let proxy = ListenerTls::from_values(values, problems, proxy, ClientAuth::Required);
        Some(Self { proxy: proxy?, api: api? })
    }

    /// Whether changes through the API require a certificate.
    pub fn api_asks(&self) -> bool {
        self.api.as_ref().is_some_and(|tls| tls.asks)
    }
}

/// The TLS configuration in use. A reload replaces it.
#[derive(Clone)]
pub struct ActiveTls {
    /// For the proxy listener; `None` without TLS.
    pub proxy: Option<Tls>,
    /// For the API listener; `None` without TLS.
    pub api: Option<Tls>,
    api_asks: bool,
}

impl ActiveTls {
    /// The initial configuration.
    pub fn new(config: &ListenersTls) -> Self {
        Self {
            proxy: Tls::of(config.proxy.as_ref()),
            api: Tls::of(config.api.as_ref()),
            api_asks: config.api_asks(),
        }
    }

    /// Whether a reload can switch to this configuration.
    ///
    /// # Errors
    /// If that requires a restart.
    pub fn can_switch_to(&self, new: &ListenersTls) -> Result<(), String> {
        Tls::can_become(self.proxy.as_ref(), new.proxy.as_ref())?;
        Tls::can_become(self.api.as_ref(), new.api.as_ref())?;
        if self.api_asks == new.api_asks() {
            return Ok(());
        }
        Err("tls.client-ca was added or removed: that needs a restart".to_owned())
    }

    /// Uses this configuration for all further handshakes.
    pub fn switch_to(&self, new: ListenersTls) {
        for (tls, new) in [(&self.proxy, new.proxy), (&self.api, new.api)] {
            if let (Some(tls), Some(new)) = (tls, new) {
                tls.replace(new.config);
            }
        }
    }
}
