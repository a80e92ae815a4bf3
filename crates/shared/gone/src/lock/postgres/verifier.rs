//! Checks a server's certificate as libpq does.
//!
//! PostgreSQL's manual makes certificates that rustls refuses: self-signed ones that are also a CA, ones of version 1,
//! and ones that have their name only as the common name. They count if the operator's own file vouches for them.

use std::sync::{Arc, Once};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode, EncodeValue};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

/// What must be right for a connection to be made. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
pub(super) enum Check {
    Nothing,
    Issuer,
    Name,
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// The certificates in the operator's file.
    own: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    check: Check,
    /// If set, what is wrong but tolerated is logged once.
    warning: Option<Arc<Once>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        own: Vec<CertificateDer<'static>>,
        with_system: bool,
        check: Check,
        warns: bool,
    ) -> Self {
        let (mut roots, algorithms) =
            (RootCertStore::empty(), aws_lc_rs::default_provider().signature_verification_algorithms);
        roots.add_parsable_certificates(own.iter().cloned());
        if with_system {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Self { own, roots, check, warning: warns.then(|| Arc::new(Once::new())), algorithms }
    }

    fn check_issuer(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let usual = ParsedCertificate::try_from(leaf).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, self.algorithms.all)
        });
        let (Err(error), Ok(parsed)) = (&usual, Certificate::from_der(leaf)) else { return usual };
        // Without extensions, there is nothing to check but the signature and the dates.
        let is_plain = parsed.tbs_certificate.extensions.is_none();
        let vouches =
            |root: &CertificateDer<'_>| root == leaf || is_plain && self.has_signed(root, &parsed).is_some();
        let validity = parsed.tbs_certificate.validity;
        let [from, until] =
            [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
        match self.own.iter().any(vouches) {
            true if now.as_secs() < from => Err(CertificateError::NotValidYet.into()),
            true if now.as_secs() > until => Err(CertificateError::Expired.into()),
            true => Ok(()),
            false if is_plain || error.to_string().contains("CaUsedAsEndEntity") => {
                Err(CertificateError::UnknownIssuer.into())
            }
            false => usual,
        }
    }

    fn has_signed(&self, root: &CertificateDer<'_>, leaf: &Certificate) -> Option<()> {
        let root = Certificate::from_der(root).ok()?.tbs_certificate;
        let is_unlimited = root.get::<NameConstraints>().is_ok_and(|limits| limits.is_none());
        let (key, signed) = (root.subject_public_key_info, leaf.tbs_certificate.to_der().ok()?);
        let (mut key_kind, mut signature_kind) = (Vec::new(), Vec::new());
        key.algorithm.encode_value(&mut key_kind).ok()?;
        leaf.signature_algorithm.encode_value(&mut signature_kind).ok()?;
        let algorithm = self.algorithms.all.iter().find(|algorithm| {
            *algorithm.public_key_alg_id() == key_kind[..]
                && *algorithm.signature_alg_id() == signature_kind[..]
        })?;
        algorithm
            .verify_signature(key.subject_public_key.as_bytes()?, &signed, leaf.signature.as_bytes()?)
            .ok()?;
        (is_unlimited && root.subject == leaf.tbs_certificate.issuer).then_some(())
    }

    /// Needs only the key of the certificate, whatever its version.
    fn check_handshake(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = Certificate::from_der(leaf)
            .and_then(|leaf| leaf.tbs_certificate.subject_public_key_info.to_der());
        let key = SubjectPublicKeyInfoDer::from(key.map_err(|_| CertificateError::BadEncoding)?);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

fn check_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let usual = ParsedCertificate::try_from(leaf).and_then(|parsed| verify_server_name(&parsed, name));
    let Ok(Certificate { tbs_certificate: leaf, .. }) = Certificate::from_der(leaf) else { return usual };
    let is_of_its_kind = |other: &GeneralName| match name {
        ServerName::IpAddress(_) => matches!(other, GeneralName::IpAddress(_)),
        _ => matches!(other, GeneralName::DnsName(_)),
    };
    let lacks_names = leaf
        .get::<SubjectAltName>()
        .is_ok_and(|names| names.is_none_or(|(_, names)| !names.0.iter().any(is_of_its_kind)));
    let common = leaf.subject.0.iter().flat_map(|part| part.0.iter()).find(|part| part.oid == COMMON_NAME);
    match common.filter(|_| lacks_names && usual.is_err()) {
        Some(common) if is_match(common.value.value(), &name.to_str()) => Ok(()),
        Some(_) => Err(CertificateError::NotValidForName.into()),
        None => usual,
    }
}

/// `*` stands for one label.
fn is_match(pattern: &[u8], name: &str) -> bool {
    match (pattern.strip_prefix(b"*."), name.split_once('.')) {
        (Some(domain), Some((_, own))) => domain.eq_ignore_ascii_case(own.as_bytes()),
        _ => pattern.eq_ignore_ascii_case(name.as_bytes()),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let issuer = self.check_issuer(leaf, chain, now).map_err(|error| (Check::Issuer, error));
        match issuer.and_then(|()| check_name(leaf, name).map_err(|error| (Check::Name, error))) {
            Err((failed, error)) if failed <= self.check => return Err(error),
            Err((_, error)) => self.warning.iter().for_each(|once| {
                once.call_once(|| {
                    tracing::warn!(
                        target: "setup",
                        server = %name.to_str(), %error,
                        "PostgreSQL's certificate could not be verified, so another server could pose as it: set \
                         sslmode=verify-full and sslrootcert"
                    );
                });
            }),
            Ok(()) => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms)
            .or_else(|_| self.check_handshake(message, leaf, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_handshake(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
