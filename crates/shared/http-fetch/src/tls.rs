//! TLS client configuration: trusted CAs and the client certificate.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};

use crate::error::FetchError;
use crate::pem;

/// Certificates, as PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// The CAs to trust; `None` for the system's trust store.
    pub ca: Option<Vec<u8>>,
    /// Our own certificate, with its chain, and its key.
    pub client: Option<(Vec<u8>, Vec<u8>)>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never print the private key.
        f.debug_struct("Tls")
            .field("own_ca", &self.ca.is_some())
            .field("client", &self.client.is_some())
            .finish()
    }
}

impl Tls {
    /// The configuration for a client of another protocol than HTTP.
    ///
    /// # Errors
    /// [`FetchError::Tls`] when certificates or a key cannot be used.
    pub fn client_config(&self) -> Result<ClientConfig, FetchError> {
        client_config(Some(self))
    }
}

/// Without a `Tls`, no CA is trusted, so a plaintext client that is given an `https` URL fails.
pub(crate) fn client_config(tls: Option<&Tls>) -> Result<ClientConfig, FetchError> {
    let wrong = |what: String| FetchError::Tls { what };
    let mut roots = RootCertStore::empty();
    match tls {
        None => {}
        Some(Tls { ca: Some(pem), .. }) => {
            for certificate in
                pem::certificates(pem).map_err(|what| wrong(format!("the CA's file {what}")))?
            {
                roots.add(certificate).map_err(|error| wrong(format!("invalid CA certificate: {error}")))?;
            }
        }
        Some(Tls { ca: None, .. }) => {
            let found = rustls_native_certs::load_native_certs();
            let (added, _) = roots.add_parsable_certificates(found.certs);
            if added == 0 {
                let advice = "specify a CA, install ca-certificates, or check SSL_CERT_FILE";
                return Err(wrong(format!("the system has no CA certificates; {advice}")));
            }
        }
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| wrong(error.to_string()))?
        .with_root_certificates(roots);
    match tls.and_then(|tls| tls.client.as_ref()) {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => {
            let key = pem::private_key(key).map_err(|what| wrong(format!("the key's file {what}")))?;
            let chain =
                pem::certificates(chain).map_err(|what| wrong(format!("the certificate's file {what}")))?;
            Ok(builder.with_client_cert_resolver(pem::identity(chain, &key).map_err(wrong)?))
        }
    }
}

/// The likely mistake behind the message of a failed handshake, if it is a known one. `ca` is the option that names
/// the file of CAs.
pub fn explain_tls(message: &str, ca: &str) -> Option<String> {
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    Some(if has(&["UnknownIssuer", "BadSignature"]) {
        format!("its certificate is not trusted; name the CA that issued it with {ca}=PATH")
    } else if has(&["CaUsedAsEndEntity"]) {
        format!(
            "its certificate is not trusted, since it is that of a CA; give the server one with \
             basicConstraints=CA:FALSE, and name its issuer with {ca}=PATH"
        )
    } else if has(&["NotValidForName", "not valid for name"]) {
        "its certificate is for other names; use one of those in the address".to_owned()
    } else if has(&["certificate: Expired", "certificate expired", "NotValidYet", "not valid yet"]) {
        "its certificate has expired or is not valid yet; renew it, or check the clocks".to_owned()
    } else if has(&["InvalidContentType"]) {
        "it does not use TLS on this port; correct the port, or turn TLS off in the address".to_owned()
    } else {
        return None;
    })
}
