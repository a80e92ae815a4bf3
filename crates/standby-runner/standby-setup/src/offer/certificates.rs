//! The certificates with which the members of the store and their clients know each other.
//!
//! They do not expire. Every machine has the authority's key, so that any of them can let another in. A stolen
//! certificate comes with that key, and an end date would protect nothing. It could only stop the group one day.

use std::net::{IpAddr, Ipv4Addr};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde::{Deserialize, Serialize};

pub(crate) const AUTHORITY: &str = "authority.pem";
pub(crate) const AUTHORITY_KEY: &str = "authority.key";
pub(crate) const CERTIFICATE: &str = "machine.pem";
pub(crate) const KEY: &str = "machine.key";
/// What a member or a client needs.
pub(crate) const CREDENTIALS: [&str; 3] = [AUTHORITY, CERTIFICATE, KEY];

/// A group's certificate authority, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authority {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        Ok(Self { certificate: authority_parameters().self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// A certificate for the machine with this address and this key.
    pub(crate) fn sign(&self, ip: IpAddr, key: &str) -> anyhow::Result<String> {
        let mut parameters = CertificateParams::new([ip.to_string(), Ipv4Addr::LOCALHOST.to_string()])?;
        parameters.distinguished_name.push(DnType::CommonName, ip.to_string());
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

        let issuer = Issuer::new(authority_parameters(), KeyPair::from_pem(&self.key)?);
        Ok(timeless(parameters).signed_by(&KeyPair::from_pem(key)?, &issuer)?.pem())
    }
}

/// A repeated run keeps the machine's key, so that it matches the certificate at every moment.
pub(crate) fn usable_key(earlier: Option<String>) -> anyhow::Result<String> {
    match earlier.filter(|pem| KeyPair::from_pem(pem).is_ok()) {
        Some(pem) => Ok(pem),
        None => Ok(KeyPair::generate()?.serialize_pem()),
    }
}

fn authority_parameters() -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.distinguished_name.push(DnType::CommonName, "standby-runner");
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    timeless(parameters)
}

/// RFC 5280 reserves the year 9999 for this. The early start lets a machine with a wrong clock in.
fn timeless(mut parameters: CertificateParams) -> CertificateParams {
    parameters.not_before = date_time_ymd(1975, 1, 1);
    parameters.not_after = date_time_ymd(9999, 12, 31);
    parameters
}
