//! Checks that certificates from an external CA match the request.

use std::time::SystemTime;

use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::ca::{NodeSubject, RootCa, SignError, requested_key};
use crate::cross::name;
use crate::identity::{IdentityError, StateIndex, peer_identity};
use crate::key::forget;
use crate::roots::{ChainError, RootBundle};
use crate::x509::{self, PemError};

/// The reason for rejecting a certificate from an external CA.
#[derive(Debug, thiserror::Error)]
pub enum IssuedError {
    #[error("it is no certificate")]
    Pem(#[from] PemError),
    #[error("it is not a node's certificate")]
    Identity(#[from] IdentityError),
    #[error("it is for {found}, not for {wanted}")]
    Subject { found: String, wanted: String },
    #[error("it does not hold for the name {0}")]
    Name(String),
    #[error("it certifies another key")]
    Key,
    #[error(transparent)]
    Request(#[from] SignError),
    #[error("it does not hold under the root certificate")]
    Chain(#[from] ChainError),
}

/// Returns the subject alternative names of a node certificate.
pub fn node_names(subject: NodeSubject<'_>) -> Vec<String> {
    let mut names = vec![subject.role.organizational_unit().to_owned(), subject.node_id.to_owned()];
    if subject.role == crate::Role::Manager {
        names.push(crate::ROOT_NAME.to_owned());
    }
    names.extend(subject.issued_from.map(StateIndex::dns_name));
    names
}

/// Checks that a chain (PEM, leaf first) matches the CSR and the subject, and is valid under `roots` at `now`.
pub fn check_issued(
    chain_pem: &str,
    csr_pem: &str,
    subject: NodeSubject<'_>,
    roots: &RootBundle,
    now: SystemTime,
) -> Result<(), IssuedError> {
    let chain = x509::certificates(chain_pem)?;
    let identity = peer_identity(&chain)?;
    let found = format!("{} {} of cluster {}", identity.role, identity.node_id, identity.cluster_id);
    let wanted = format!("{} {} of cluster {}", subject.role, subject.node_id, subject.cluster_id);
    if found != wanted {
        return Err(IssuedError::Subject { found, wanted });
    }
    let names = x509::parse(&chain[0]).map(|leaf| dns_names(&leaf)).unwrap_or_default();
    if let Some(missing) = node_names(subject).into_iter().find(|name| !names.contains(name)) {
        return Err(IssuedError::Name(missing));
    }
    if key_of(&chain[0]).as_deref() != Some(requested_key(csr_pem)?.der_bytes()) {
        return Err(IssuedError::Key);
    }
    Ok(roots.check_chain(&chain, now)?)
}

impl RootCa {
    /// Returns a CSR (PEM) for this root's name and key, for another CA to cross-sign.
    pub fn csr_pem(&self) -> Result<String, SignError> {
        let root = x509::parse(self.certificate()).map_err(|_| SignError::IssuerName)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(root.subject()).ok_or(SignError::IssuerName)?;
        let pair = KeyPair::from_pem(self.key_pem()).map_err(SignError::Sign)?;
        let pem = params.serialize_request(&pair).and_then(|request| request.pem());
        forget(pair);
        pem.map_err(SignError::Sign)
    }

    pub fn common_name(&self) -> String {
        let root = x509::parse(self.certificate()).ok();
        let name = root.as_ref().and_then(|root| root.subject().iter_common_name().next()?.as_str().ok());
        name.unwrap_or_default().to_owned()
    }

    /// Checks that `cross_signed` (PEM) is a CA certificate with this root's name and key, signed by a root in `old`.
    pub fn check_cross_signed(&self, cross_signed: &str, old: &RootBundle) -> Result<(), SignError> {
        let certificates = x509::certificates(cross_signed).map_err(|_| SignError::IssuerName)?;
        let own = x509::parse(self.certificate()).map_err(|_| SignError::IssuerName)?;
        let cross = x509::parse(&certificates[0]).map_err(|_| SignError::IssuerName)?;
        let is_own = cross.subject().as_raw() == own.subject().as_raw() && cross.public_key().raw == own.public_key().raw;
        let is_signed = old
            .certificates()
            .iter()
            .filter_map(|der| x509::parse(der).ok())
            .any(|root| cross.issuer().as_raw() == root.subject().as_raw() && cross.verify_signature(Some(root.public_key())).is_ok());
        if is_own && is_signed && cross.is_ca() { Ok(()) } else { Err(SignError::IssuerName) }
    }
}

/// Returns the DNS names among the subject alternative names.
pub(crate) fn dns_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|extension| &extension.value.general_names);
    let dns = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    dns.collect()
}

fn key_of(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    x509::parse(der).ok().map(|certificate| certificate.public_key().subject_public_key.data.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NODE_VALIDITY_DEFAULT, NodeKey, Role};

    #[test]
    fn only_what_was_asked_for_is_taken() {
        let (now, root, other) = (SystemTime::now(), RootCa::create(SystemTime::now()), RootCa::create(SystemTime::now()));
        let (root, other) = (root.expect("a root"), other.expect("a root"));
        let csr = || NodeKey::generate().expect("a key").csr_pem().expect("a request");
        let (asked, foreign) = (csr(), csr());
        let subject = |node_id, role| NodeSubject { node_id, role, cluster_id: "c1", issued_from: None };
        let wanted = subject("n1", Role::Worker);
        let signed = |ca: &RootCa, csr: &str, subject| ca.sign_csr(csr, subject, NODE_VALIDITY_DEFAULT, now).expect("signs");
        let check = |chain: String| check_issued(&chain, &asked, wanted, root.roots(), now);
        check(signed(&root, &asked, wanted)).expect("is as asked for");
        assert!(matches!(check(signed(&root, &foreign, wanted)), Err(IssuedError::Key)));
        assert!(matches!(check(signed(&other, &asked, wanted)), Err(IssuedError::Chain(ChainError::UnknownAuthority))));
        let more = check(signed(&root, &asked, subject("n1", Role::Manager))).expect_err("a manager's");
        assert_eq!(more.to_string(), "it is for manager n1 of cluster c1, not for worker n1 of cluster c1");
        assert!(matches!(check("x".into()), Err(IssuedError::Pem(_))));
    }

    #[test]
    fn a_word_for_a_new_root_is_that_of_the_old_one() {
        let root = || RootCa::create(SystemTime::now()).expect("a root");
        let (old, new, other) = (root(), root(), root());
        let cross = old.cross_sign(new.roots(), SystemTime::now()).expect("signs");
        new.check_cross_signed(&cross, old.roots()).expect("is the old one's");
        assert!(new.check_cross_signed(&cross, other.roots()).is_err());
        assert!(other.check_cross_signed(&cross, old.roots()).is_err());
        assert!(new.csr_pem().expect("a request").contains("CERTIFICATE REQUEST"));
        assert_eq!(new.common_name(), crate::ROOT_NAME);
    }
}
