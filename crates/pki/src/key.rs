//! Generates and parses node keys, and creates certificate signing requests (CSRs) for them.

use std::fmt;

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest as _, Sha256};
use yasna::models::ObjectIdentifier;
use zeroize::Zeroizing;

const OID_RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const OID_EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
/// P-256 and P-384.
const OID_CURVES: [&[u64]; 2] = [&[1, 2, 840, 10_045, 3, 1, 7], &[1, 3, 132, 0, 34]];

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("could not generate a key")]
    Generate(#[source] rcgen::Error),
    #[error("no PKCS#8 private key found in PEM text")]
    Pem(#[source] pem::Error),
    #[error("the private key is not an ECDSA P-256 key")]
    NotP256(#[source] rcgen::Error),
    #[error("could not create a certificate signing request")]
    Request(#[source] rcgen::Error),
}

/// An ECDSA P-256 private key. It is zeroized on drop and hidden from `Debug`.
pub struct NodeKey {
    pkcs8: Zeroizing<PrivatePkcs8KeyDer<'static>>,
    pem: Zeroizing<String>,
    public_key: Vec<u8>,
}

impl NodeKey {
    pub fn generate() -> Result<Self, KeyError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(KeyError::Generate)?;
        Ok(Self::from_pair(pair))
    }

    /// Parses the first PKCS#8 private key (`BEGIN PRIVATE KEY`) in `text`.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).map_err(KeyError::Pem)?;
        let der = Zeroizing::new(der);
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ECDSA_P256_SHA256)
            .map_err(KeyError::NotP256)?;
        Ok(Self::from_pair(pair))
    }

    /// The key as PKCS#8 PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the `SubjectPublicKeyInfo` as DER.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    /// Returns the SHA-256 of [`Self::public_key`] in hexadecimal.
    pub fn digest(&self) -> String {
        key_digest(&self.public_key)
    }

    /// Returns a PKCS#10 request for this key as PEM. The subject is empty, because the CA assigns
    /// the node's identity.
    pub fn csr_pem(&self) -> Result<String, KeyError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();

        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&self.pkcs8, &PKCS_ECDSA_P256_SHA256)
            .map_err(KeyError::Request)?;
        let pem = params.serialize_request(&pair).and_then(|request| request.pem());
        into_zeroizing(pair);
        pem.map_err(KeyError::Request)
    }

    pub(crate) fn to_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.pkcs8.clone_key())
    }

    fn from_pair(pair: KeyPair) -> Self {
        Self {
            pem: Zeroizing::new(pair.serialize_pem()),
            public_key: pair.subject_public_key_info(),
            pkcs8: into_zeroizing(pair),
        }
    }
}

impl Clone for NodeKey {
    fn clone(&self) -> Self {
        Self {
            pkcs8: Zeroizing::new(self.pkcs8.clone_key()),
            pem: self.pem.clone(),
            public_key: self.public_key.clone(),
        }
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(<secret>)")
    }
}

pub(crate) fn key_digest(public_key: &[u8]) -> String {
    hex::encode(Sha256::digest(public_key))
}

/// Parses the first private key in `text`: PKCS#8, SEC1 (`BEGIN EC PRIVATE KEY`) or PKCS#1
/// (`BEGIN RSA PRIVATE KEY`).
pub(crate) fn parse_root_key(text: &str) -> Option<KeyPair> {
    let der = Zeroizing::new(PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()?);

    let parse = |pkcs8: &[u8]| KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8)).ok();
    match &*der {
        PrivateKeyDer::Pkcs1(_) => parse(&wrap_in_pkcs8(der.secret_der(), OID_RSA, None)),
        PrivateKeyDer::Sec1(_) => OID_CURVES
            .into_iter()
            .find_map(|curve| parse(&wrap_in_pkcs8(der.secret_der(), OID_EC, Some(curve)))),
        _ => parse(der.secret_der()),
    }
}

/// Returns the `PrivateKeyInfo` of RFC 5208, because the state stores the key in that format.
fn wrap_in_pkcs8(key: &[u8], algorithm: &[u64], curve: Option<&[u64]>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(yasna::construct_der(|writer| {
        writer.write_sequence(|info| {
            info.next().write_u8(0);
            info.next().write_sequence(|identifier| {
                identifier.next().write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => {
                        identifier.next().write_oid(&ObjectIdentifier::from_slice(curve))
                    }
                    None => identifier.next().write_null(),
                }
            });
            info.next().write_bytes(key);
        });
    }))
}

/// Moves the encoded key into memory that is zeroized on drop. `KeyPair` does not zeroize it.
pub(crate) fn into_zeroizing(pair: KeyPair) -> Zeroizing<PrivatePkcs8KeyDer<'static>> {
    Zeroizing::new(PrivatePkcs8KeyDer::from(pair))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn pem_round_trips_and_debug_is_silent() {
        let key = NodeKey::generate().unwrap();
        let read = NodeKey::from_pem(key.pem()).unwrap();
        assert_eq!(read.pem(), key.pem());
        assert_eq!(read.public_key(), key.public_key());
        assert_eq!(format!("{key:?}"), "NodeKey(<secret>)");
        assert_ne!(NodeKey::generate().unwrap().public_key(), key.public_key());
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in ".*") {
            let _ = NodeKey::from_pem(&text);
        }
    }
}
