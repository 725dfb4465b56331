//! Cross-signs a new root with the old one, so that certificates from the new key are valid under
//! both roots.

use std::time::{Duration, SystemTime};

use rcgen::string::{BmpString, Ia5String, PrintableString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyUsagePurpose,
    PublicKeyData as _, SubjectPublicKeyInfo,
};
use rustls_pki_types::CertificateDer;
use x509_parser::asn1_rs::Tag;
use x509_parser::x509::X509Name;

use crate::ca::{RootCa, SignError, certificate_time, serial_number};
use crate::identity::NODE_BACKDATE;
use crate::roots::RootBundle;
use crate::x509;

/// The minimum remaining validity of a new root: one year.
const REMAINING_VALIDITY_MIN: Duration = Duration::from_secs(365 * 86_400);

/// The reason for rejecting a new root. The messages are Docker's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum CrossSignError {
    #[error("a root certificate bundle must contain exactly one certificate")]
    Several,
    #[error("CA certificate expires too soon")]
    ExpiresSoon,
    /// Rotation identifies issuers by their key, so the key must change.
    #[error("Cannot update to a cert with an identical key")]
    SameKey,
    #[error("could not sign the new root certificate with the current one")]
    Sign(#[from] SignError),
}

/// Checks that the root `new` may replace `old` at `now`.
pub fn check_successor(
    new: &RootBundle,
    old: &RootBundle,
    now: SystemTime,
) -> Result<(), CrossSignError> {
    let [certificate] = new.certificates() else { return Err(CrossSignError::Several) };
    let root = x509::parse(certificate).map_err(|_| SignError::IssuerName)?;
    if x509::system_time(root.validity().not_after) < now + REMAINING_VALIDITY_MIN {
        return Err(CrossSignError::ExpiresSoon);
    }

    let has_key = |der: &CertificateDer<'_>| {
        x509::parse(der).is_ok_and(|old| old.public_key().raw == root.public_key().raw)
    };
    if old.certificates().iter().any(has_key) { Err(CrossSignError::SameKey) } else { Ok(()) }
}

impl RootCa {
    /// Signs the name and key of `new` with this root, and returns the certificate as PEM. A node
    /// that presents it as an intermediate is accepted under both roots.
    pub fn cross_sign(&self, new: &RootBundle, now: SystemTime) -> Result<String, SignError> {
        if self.not_after <= now {
            return Err(SignError::RootExpired);
        }

        let root = x509::parse(&new.certificates()[0]).map_err(|_| SignError::IssuerName)?;
        let start = now.checked_sub(NODE_BACKDATE).ok_or(SignError::Time)?;
        let end = x509::system_time(root.validity().not_after).min(self.not_after);

        let mut params = CertificateParams::default();
        params.not_before = certificate_time(start).ok_or(SignError::Time)?;
        params.not_after = certificate_time(end).ok_or(SignError::Time)?;
        params.serial_number = Some(serial_number()?);
        params.distinguished_name =
            to_distinguished_name(root.subject()).ok_or(SignError::IssuerName)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = true;

        let key = SubjectPublicKeyInfo::from_der(root.public_key().raw).map_err(SignError::Sign)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(SignError::Sign)?;

        let signed = x509::parse(certificate.der()).map_err(|_| SignError::IssuerName)?;
        // Chain building compares names byte for byte.
        let is_same = signed.subject().as_raw() == root.subject().as_raw()
            && key.der_bytes() == &*root.public_key().subject_public_key.data;
        if !is_same {
            return Err(SignError::IssuerName);
        }
        self.check_issuer_name(certificate.der())?;

        Ok(certificate.pem())
    }
}

/// Converts a parsed name for rcgen. Returns `None` if an attribute has an unsupported string type.
pub(crate) fn to_distinguished_name(from: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for attribute in from.iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter()?.collect();
        let value = attribute.attr_value();
        let text = || std::str::from_utf8(value.data).ok();
        let value = match value.tag() {
            Tag::Utf8String => DnValue::Utf8String(text()?.to_owned()),
            Tag::PrintableString => {
                DnValue::PrintableString(PrintableString::try_from(text()?).ok()?)
            }
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text()?).ok()?),
            Tag::BmpString => {
                DnValue::BmpString(BmpString::from_utf16be(value.data.to_vec()).ok()?)
            }
            _ => return None,
        };
        name.push(DnType::from_oid(&oid), value);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::Credentials;
    use crate::identity::Role;
    use crate::key::NodeKey;
    use crate::{ChainError, NODE_VALIDITY_DEFAULT, NodeSubject};

    fn root() -> RootCa {
        RootCa::create(SystemTime::now()).expect("a root")
    }

    fn credentials(ca: &RootCa, intermediate: &str) -> Credentials {
        let key = NodeKey::generate().expect("a key");
        let subject =
            NodeSubject { node_id: "n1", role: Role::Worker, cluster_id: "c1", issued_from: None };
        let chain = ca
            .sign_csr(
                &key.csr_pem().expect("a request"),
                subject,
                NODE_VALIDITY_DEFAULT,
                SystemTime::now(),
            )
            .expect("signs");
        Credentials::new(&(chain + intermediate), key).expect("a pair")
    }

    #[test]
    fn a_cross_signed_chain_is_valid_under_both_roots() {
        let old = root();
        let new = root();
        let now = SystemTime::now();
        let cross = old.cross_sign(new.roots(), now).expect("signs");
        let node = credentials(&new, &cross);
        old.roots().check_chain(node.chain(), now).expect("valid under the old root");
        new.roots().check_chain(node.chain(), now).expect("valid under the new root");
        let alone = credentials(&new, "");
        assert!(matches!(
            old.roots().check_chain(alone.chain(), now),
            Err(ChainError::UnknownAuthority)
        ));
        let stranger = root();
        assert!(matches!(
            stranger.roots().check_chain(node.chain(), now),
            Err(ChainError::UnknownAuthority)
        ));
        // The new key is the issuer under either root.
        let issuer = new.roots().tls_info().cert_issuer_public_key;
        assert_eq!(
            old.roots()
                .tls_info_of(node.chain())
                .expect("the issuer is found")
                .cert_issuer_public_key,
            issuer
        );
        assert_eq!(
            new.roots()
                .tls_info_of(node.chain())
                .expect("the issuer is found")
                .cert_issuer_public_key,
            issuer
        );
    }

    #[test]
    fn an_unsuitable_new_root_is_rejected() {
        let old = root();
        let now = SystemTime::now();
        let check = |new: &RootCa, now| check_successor(new.roots(), old.roots(), now);
        assert!(matches!(check(&old, now), Err(CrossSignError::SameKey)));
        let late = now + Duration::from_secs(19 * 365 * 86_400 + 7200 + 86_400 * 5);
        assert!(matches!(check(&root(), late), Err(CrossSignError::ExpiresSoon)));
        check(&root(), now).expect("the new root is accepted");
    }
}
