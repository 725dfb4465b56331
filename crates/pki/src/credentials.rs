//! Pairs a node's certificate chain with its private key.

use std::sync::Arc;

use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use crate::crypto::provider;
use crate::identity::{IdentityError, NodeIdentity, peer_identity};
use crate::key::NodeKey;
use crate::x509::{self, PemError};

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("could not read the certificate chain")]
    Pem(#[from] PemError),
    #[error("the certificate is not a node certificate")]
    Identity(#[from] IdentityError),
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    #[error("the private key cannot be used for TLS")]
    Key(#[source] rustls::Error),
}

/// A certificate chain (leaf first) and the matching private key.
#[derive(Debug, Clone)]
pub struct Credentials {
    chain_pem: Arc<str>,
    key: NodeKey,
    identity: NodeIdentity,
    certified: Arc<CertifiedKey>,
}

impl Credentials {
    /// Pairs a PEM chain with the key of its leaf. Does not verify the chain: see
    /// [`crate::RootBundle::check_chain`].
    pub fn new(chain_pem: &str, key: NodeKey) -> Result<Self, CredentialsError> {
        let chain = x509::certificates(chain_pem)?;
        let identity = peer_identity(&chain)?;

        let leaf = x509::parse(&chain[0]).map_err(|_| IdentityError::Unreadable)?;
        if leaf.public_key().raw != key.public_key() {
            return Err(CredentialsError::KeyMismatch);
        }

        let signer = provider()
            .key_provider
            .load_private_key(key.to_der())
            .map_err(CredentialsError::Key)?;
        let certified = Arc::new(CertifiedKey::new(chain, signer));
        Ok(Self { chain_pem: chain_pem.into(), key, identity, certified })
    }

    pub fn chain_pem(&self) -> &str {
        &self.chain_pem
    }

    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }

    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    pub fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    pub(crate) fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.certified)
    }
}
