//! Lets a process replace its TLS credentials while connections are open.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::credentials::Credentials;

/// The credentials shared by a process's TLS configurations. After [`LiveIdentity::replace`], new
/// handshakes use the new credentials. Open connections are not affected.
#[derive(Debug)]
pub struct LiveIdentity(RwLock<Arc<Credentials>>);

impl LiveIdentity {
    pub fn new(credentials: Credentials) -> Self {
        Self(RwLock::new(Arc::new(credentials)))
    }

    pub fn replace(&self, credentials: Credentials) {
        // A poisoned lock still holds consistent credentials, because one assignment replaces them.
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(credentials);
    }

    pub fn current(&self) -> Arc<Credentials> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ResolvesServerCert for LiveIdentity {
    fn resolve(&self, _client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().certified_key())
    }
}

impl ResolvesClientCert for LiveIdentity {
    fn resolve(
        &self,
        _root_hint_subjects: &[&[u8]],
        _sigschemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        // Always offer the certificate: a failed verification gives a clearer error than a missing
        // certificate.
        Some(self.current().certified_key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
