//! Checks that certificates from an external CA match the request.

use std::time::SystemTime;

use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use rustls_pki_types::CertificateDer;

use crate::ca::cross_signing::to_distinguished_name;
use crate::ca::{RootCa, SignError, verified_csr_key};
use crate::identity::{IdentityError, NodeSubject, node_names, peer_identity};
use crate::key::into_zeroizing;
use crate::roots::{ChainError, RootBundle};
use crate::x509::{self, PemError, dns_names};

/// The reason for rejecting a certificate from an external CA.
#[derive(Debug, thiserror::Error)]
pub enum IssuedCertError {
    #[error("the response is not a PEM certificate")]
    Pem(#[from] PemError),
    #[error("the certificate is not a node certificate")]
    Identity(#[from] IdentityError),
    #[error("the certificate is for {found}, not for {expected}")]
    Subject { found: String, expected: String },
    #[error("the certificate lacks the DNS name {0}")]
    Name(String),
    #[error("the certificate is for another key")]
    Key,
    #[error(transparent)]
    Request(#[from] SignError),
    #[error("the certificate is not valid under the root certificate")]
    Chain(#[from] ChainError),
}

/// Checks that a chain (PEM, leaf first) matches the CSR and the subject, and is valid under
/// `roots` at `now`.
pub fn check_issued(
    chain_pem: &str,
    csr_pem: &str,
    subject: NodeSubject<'_>,
    roots: &RootBundle,
    now: SystemTime,
) -> Result<(), IssuedCertError> {
    let chain = x509::certificates(chain_pem)?;
    let identity = peer_identity(&chain)?;

    let found =
        format!("{} {} of cluster {}", identity.role, identity.node_id, identity.cluster_id);
    let expected =
        format!("{} {} of cluster {}", subject.role, subject.node_id, subject.cluster_id);
    if found != expected {
        return Err(IssuedCertError::Subject { found, expected });
    }

    let names = x509::parse(&chain[0]).map(|leaf| dns_names(&leaf)).unwrap_or_default();
    if let Some(missing) = node_names(subject).into_iter().find(|name| !names.contains(name)) {
        return Err(IssuedCertError::Name(missing));
    }

    let requested_key = verified_csr_key(csr_pem)?;
    if public_key_of(&chain[0]).as_deref() != Some(requested_key.der_bytes()) {
        return Err(IssuedCertError::Key);
    }

    Ok(roots.check_chain(&chain, now)?)
}

impl RootCa {
    /// Returns a CSR (PEM) for this root's name and key, for another CA to cross-sign.
    pub fn csr_pem(&self) -> Result<String, SignError> {
        let root = x509::parse(&self.certificate).map_err(|_| SignError::IssuerName)?;
        let mut params = CertificateParams::default();
        params.distinguished_name =
            to_distinguished_name(root.subject()).ok_or(SignError::IssuerName)?;

        let pair = KeyPair::from_pem(self.key_pem()).map_err(SignError::Sign)?;
        let pem = params.serialize_request(&pair).and_then(|request| request.pem());
        into_zeroizing(pair);
        pem.map_err(SignError::Sign)
    }

    pub fn common_name(&self) -> String {
        let root = x509::parse(&self.certificate).ok();
        let name =
            root.as_ref().and_then(|root| root.subject().iter_common_name().next()?.as_str().ok());
        name.unwrap_or_default().to_owned()
    }

    /// Checks that `cross_signed` (PEM) is a CA certificate with this root's name and key, signed
    /// by a root in `old`.
    pub fn check_cross_signed(
        &self,
        cross_signed: &str,
        old: &RootBundle,
    ) -> Result<(), SignError> {
        let certificates = x509::certificates(cross_signed).map_err(|_| SignError::IssuerName)?;
        let own = x509::parse(&self.certificate).map_err(|_| SignError::IssuerName)?;
        let cross = x509::parse(&certificates[0]).map_err(|_| SignError::IssuerName)?;

        let is_own = cross.subject().as_raw() == own.subject().as_raw()
            && cross.public_key().raw == own.public_key().raw;
        let is_signed = old
            .certificates()
            .iter()
            .filter_map(|der| x509::parse(der).ok())
            .any(|root| crate::roots::signed_by(&cross, &root));
        if is_own && is_signed && cross.is_ca() { Ok(()) } else { Err(SignError::IssuerName) }
    }
}

fn public_key_of(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    x509::parse(der)
        .ok()
        .map(|certificate| certificate.public_key().subject_public_key.data.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NODE_VALIDITY_DEFAULT, NodeKey, Role};

    #[test]
    fn only_a_certificate_that_matches_the_request_is_accepted() {
        let now = SystemTime::now();
        let root = RootCa::create(SystemTime::now());
        let other = RootCa::create(SystemTime::now());
        let root = root.expect("a root");
        let other = other.expect("a root");
        let csr = || NodeKey::generate().expect("a key").csr_pem().expect("a request");
        let requested = csr();
        let foreign = csr();
        let subject =
            |node_id, role| NodeSubject { node_id, role, cluster_id: "c1", issued_from: None };
        let expected = subject("n1", Role::Worker);
        let signed = |ca: &RootCa, csr: &str, subject| {
            ca.sign_csr(csr, subject, NODE_VALIDITY_DEFAULT, now).expect("signs")
        };
        let check = |chain: String| check_issued(&chain, &requested, expected, root.roots(), now);
        check(signed(&root, &requested, expected)).expect("the certificate matches the request");
        assert!(matches!(check(signed(&root, &foreign, expected)), Err(IssuedCertError::Key)));
        assert!(matches!(
            check(signed(&other, &requested, expected)),
            Err(IssuedCertError::Chain(ChainError::UnknownAuthority))
        ));
        let more = check(signed(&root, &requested, subject("n1", Role::Manager)))
            .expect_err("the role differs");
        assert_eq!(
            more.to_string(),
            "the certificate is for manager n1 of cluster c1, not for worker n1 of cluster c1"
        );
        assert!(matches!(check("x".into()), Err(IssuedCertError::Pem(_))));
    }

    #[test]
    fn a_cross_certificate_must_be_signed_by_the_old_root() {
        let root = || RootCa::create(SystemTime::now()).expect("a root");
        let old = root();
        let new = root();
        let other = root();
        let cross = old.cross_sign(new.roots(), SystemTime::now()).expect("signs");
        new.check_cross_signed(&cross, old.roots()).expect("the old root signed it");
        assert!(new.check_cross_signed(&cross, other.roots()).is_err());
        assert!(other.check_cross_signed(&cross, old.roots()).is_err());
        assert!(new.csr_pem().expect("a request").contains("CERTIFICATE REQUEST"));
        assert_eq!(new.common_name(), crate::ROOT_NAME);
    }
}
