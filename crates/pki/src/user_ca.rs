//! Issues the certificates of the API port and of its users. Their CA is unrelated to those of the
//! nodes and of the routes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{Issuer, KeyPair, SubjectPublicKeyInfo};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DistinguishedName, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _};

use crate::crypto::provider;
use crate::server_certificate::{
    IssueError, LEAF_VALIDITY, ServerCertificate, new_params, restrict_to_leaf,
};
use crate::{key::key_digest, tls::finish_server, x509};

/// The root and its key, as PEM.
pub struct UserCa<'a> {
    pub root: &'a str,
    pub key: &'a str,
}

impl UserCa<'_> {
    pub fn create_root(cluster_id: &str, now: SystemTime) -> Result<ServerCertificate, IssueError> {
        ServerCertificate::create_named_root(&format!("Swarm users CA {cluster_id}"), now)
    }

    /// Returns a certificate that only a client can use, and its [`credential_digest`].
    pub fn issue_client(
        &self,
        common_name: &str,
        now: SystemTime,
        validity: Duration,
    ) -> Result<(ServerCertificate, String), IssueError> {
        let params = new_params(&[], common_name, now, validity)?;
        let issued = ServerCertificate::sign_leaf(params, &[], ClientAuth, self.root, self.key)?;

        let digest = credential_digest(&CertificateDer::from_pem_slice(issued.chain.as_bytes())?);
        Ok((issued, digest))
    }

    /// Like [`Self::issue_client`], for a client that keeps its key. The public key and the
    /// certificate are PEM.
    pub fn certify_client(
        &self,
        common_name: &str,
        public_key: &str,
        now: SystemTime,
        validity: Duration,
    ) -> Result<(String, String), IssueError> {
        let mut params = new_params(&[], common_name, now, validity)?;
        restrict_to_leaf(&mut params, ClientAuth);

        let issuer = Issuer::from_ca_cert_pem(self.root, KeyPair::from_pem(self.key)?)?;
        let certificate =
            params.signed_by(&SubjectPublicKeyInfo::from_pem(public_key)?, &issuer)?;
        Ok((certificate.pem(), credential_digest(certificate.der())))
    }

    /// Returns a certificate of the API port for these hosts and addresses, and its SHA-256.
    pub fn issue_server(
        &self,
        names: &[String],
        now: SystemTime,
    ) -> Result<(ServerCertificate, String), IssueError> {
        let params = new_params(names, "Swarm API", now, LEAF_VALIDITY)?;
        let issued = ServerCertificate::sign_leaf(params, names, ServerAuth, self.root, self.key)?;

        let fingerprint =
            credential_digest(&CertificateDer::from_pem_slice(issued.chain.as_bytes())?);
        Ok((issued, fingerprint))
    }

    /// Configures the API port with a new certificate.
    pub fn server_config(
        &self,
        names: &[String],
        now: SystemTime,
    ) -> Result<ServerConfig, IssueError> {
        let (issued, _) = self.issue_server(names, now)?;
        Self::server_config_with(&issued.chain, &issued.key)
    }

    /// Configures the API port with this certificate and key, both PEM.
    ///
    /// The handshake only proves that a client has the key of its certificate. The caller must
    /// compare the [`credential_digest`] with a stored one. It can then tell the client why it
    /// refuses a certificate, which a TLS alert cannot.
    pub fn server_config_with(chain: &str, key: &str) -> Result<ServerConfig, IssueError> {
        let leaf = CertificateDer::from_pem_slice(chain.as_bytes())?;
        let issuer = x509::parse(&leaf)
            .map_err(|_| rcgen::Error::CouldNotParseCertificate)?
            .issuer()
            .as_raw()
            .to_vec();

        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(KeyPossessionVerifier { issuers: [issuer.into()] }))
            .with_single_cert(vec![leaf], PrivateKeyDer::from_pem_slice(key.as_bytes())?)?;
        Ok(finish_server(config))
    }
}

/// Whether [`UserCa::certify_client`] accepts this text.
pub fn is_public_key(pem: &str) -> bool {
    SubjectPublicKeyInfo::from_pem(pem).is_ok()
}

/// Returns the SHA-256 of a token or of a DER certificate, in hexadecimal.
pub fn credential_digest(credential: &[u8]) -> String {
    key_digest(credential)
}

/// Returns the common name of a DER certificate without verifying it.
pub fn unverified_common_name(der: &[u8]) -> Option<String> {
    let certificate = x509::parse(der).ok()?;
    let common_name = certificate.subject().iter_common_name().next()?;
    Some(common_name.as_str().ok()?.to_owned())
}

#[derive(Debug)]
struct KeyPossessionVerifier {
    /// Keeps a browser from offering its other certificates.
    issuers: [DistinguishedName; 1],
}

impl ClientCertVerifier for KeyPossessionVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    crate::crypto::verify_handshake_signatures!();
}
