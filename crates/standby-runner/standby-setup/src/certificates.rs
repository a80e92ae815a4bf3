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

use crate::home::Home;

pub(crate) const AUTHORITY: &str = "authority.pem";
const AUTHORITY_KEY: &str = "authority.key";
pub(crate) const CERTIFICATE: &str = "machine.pem";
pub(crate) const KEY: &str = "machine.key";

/// A group's certificate authority, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Authority {
    certificate: String,
    key: String,
}

impl Authority {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        Ok(Self { certificate: authority_parameters().self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    pub(crate) fn read(home: &Home) -> anyhow::Result<Self> {
        Ok(Self { certificate: home.read(AUTHORITY)?, key: home.read(AUTHORITY_KEY)? })
    }

    /// Stores it on this machine, with a certificate for the machine's address.
    pub(crate) fn install(&self, home: &Home, ip: IpAddr) -> anyhow::Result<()> {
        let mut parameters = CertificateParams::new([ip.to_string(), Ipv4Addr::LOCALHOST.to_string()])?;
        parameters.distinguished_name.push(DnType::CommonName, ip.to_string());
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

        // A repeated run keeps the key, so that the two files match at every moment.
        let key = home.read(KEY).map_or_else(|_| KeyPair::generate(), |pem| KeyPair::from_pem(&pem))?;
        let issuer = Issuer::new(authority_parameters(), KeyPair::from_pem(&self.key)?);
        let certificate = timeless(parameters).signed_by(&key, &issuer)?;

        home.write(KEY, &key.serialize_pem())?;
        home.write(CERTIFICATE, &certificate.pem())?;
        home.write(AUTHORITY_KEY, &self.key)?;
        home.write(AUTHORITY, &self.certificate)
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
