//! Checks the root certificate that an update of the cluster asks for, and begins its rotation.
//! `manager/src/ca/rotation.rs` describes all steps, and completes them.

use super::external::{ExternalCaClient, ExternalCaError, cas_for_root};
use std::time::SystemTime;
use swarm_pki::{CaError, CrossSignError, RootBundle, RootCa, check_successor};
use swarm_state::{Cluster, RootRotation};
use swarm_types::CaConfig;

/// The messages are Docker's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error("if a signing CA key is provided, the signing CA cert must also be provided")]
    KeyWithoutCertificate,
    #[error(
        "there must be at least one valid, reachable external CA corresponding to the {0} CA \
         certificate"
    )]
    NoAuthority(&'static str),
    #[error("invalid protocol: {0:?}")]
    Protocol(String),
    /// Cross-signing needs at least one of the two keys.
    #[error("rotating from one external CA to a different external CA is not supported")]
    BothExternal,
    #[error("{}", crate::chain(.0))]
    ExternalCa(#[from] ExternalCaError),
    #[error("invalid CA certificate or key: {}", crate::chain(.0))]
    InvalidRoot(#[source] CaError),
    #[error("{}", crate::chain(.0))]
    InvalidCertificate(#[from] CrossSignError),
    /// The current root cannot be read, or a new root cannot be generated.
    #[error("error loading cluster rootCA for update: {}", crate::chain(.0))]
    CurrentRoot(#[source] CaError),
}

#[derive(Debug)]
pub struct NewRoot {
    pub roots: RootBundle,
    /// `None` if an external CA holds the key.
    pub signer: Option<RootCa>,
}

impl From<RootCa> for NewRoot {
    fn from(ca: RootCa) -> Self {
        Self { roots: ca.roots().clone(), signer: Some(ca) }
    }
}

impl NewRoot {
    /// Returns the key as PEM, or an empty string if an external CA holds it.
    fn key(&self) -> String {
        self.signer.as_ref().map(|signer| signer.key_pem().to_string()).unwrap_or_default()
    }

    fn matches(&self, pem: &str) -> bool {
        self.roots.pem().trim() == pem.trim()
    }
}

/// Returns the root that `spec` requests, or `None` if the root stays unchanged.
pub fn requested_root(
    current: &CaConfig,
    spec: &CaConfig,
    now: SystemTime,
) -> Result<Option<NewRoot>, RotationError> {
    if let Some(other) =
        spec.external_cas.iter().find(|ca| !ca.protocol.eq_ignore_ascii_case("cfssl"))
    {
        return Err(RotationError::Protocol(other.protocol.clone()));
    }

    let signer = |ca: RootCa| Some(NewRoot::from(ca));
    let certificate = &spec.signing_ca_cert;
    match (certificate.trim(), spec.signing_ca_key.trim()) {
        ("", "") if spec.force_rotate == current.force_rotate => Ok(None),
        // The operator forces a rotation without naming a root.
        ("", "") => RootCa::create(now).map(signer).map_err(RotationError::CurrentRoot),
        ("", _) => Err(RotationError::KeyWithoutCertificate),
        // An external CA holds the key of the new root.
        (_, "") => {
            let roots = RootBundle::from_pem(certificate)
                .map_err(|error| RotationError::InvalidRoot(error.into()))?;
            Ok(Some(NewRoot { roots, signer: None }))
        }
        (_, key) => {
            RootCa::from_pem(certificate, key).map(signer).map_err(RotationError::InvalidRoot)
        }
    }
}

/// Checks that each root whose key the cluster lacks has a reachable external CA in `spec`. If an
/// external CA holds the current key, also has it cross-sign the new root, and returns that
/// certificate.
pub async fn prepare(
    external: &ExternalCaClient,
    cluster: &Cluster,
    spec: &CaConfig,
    new_root: Option<&NewRoot>,
) -> Result<Option<String>, RotationError> {
    let current = &cluster.api.tls_info.trust_root;
    let cas_for = |root: &str| cas_for_root(&spec.external_cas, root, current);
    let ensure = async |root: &str, is_needed: bool, which: &'static str| {
        let is_usable = !is_needed || external.is_any_reachable(&cas_for(root), root).await;
        if is_usable { Ok(()) } else { Err(RotationError::NoAuthority(which)) }
    };

    let receives_key = new_root.is_some_and(|root| root.signer.is_some() && root.matches(current));
    ensure(current, cluster.ca_key.is_empty() && !receives_key, "current").await?;

    let pending = cluster.root_rotation.as_ref();
    let root = match (new_root, pending) {
        (None, None) => return Ok(None),
        (None, Some(pending)) => {
            return ensure(&pending.root, pending.key.is_empty(), "next").await.map(|()| None);
        }
        (Some(root), _) => root,
    };
    ensure(root.roots.pem(), root.signer.is_none(), "desired").await?;

    let is_known =
        root.matches(current) || pending.is_some_and(|pending| root.matches(&pending.root));
    match &root.signer {
        Some(signer) if cluster.ca_key.is_empty() && !is_known => {
            Ok(Some(external.cross_sign(&cas_for(current), current, signer).await?))
        }
        _ => Ok(None),
    }
}

/// Starts a rotation to `root`. Passing the current root cancels a running rotation. Passing the
/// target of a running rotation only updates its key. `external_cross_cert` is the result of
/// [`prepare`].
pub fn begin(
    cluster: &mut Cluster,
    root: &NewRoot,
    external_cross_cert: Option<String>,
    now: SystemTime,
) -> Result<(), RotationError> {
    let current = RootBundle::from_pem(&cluster.api.tls_info.trust_root)
        .map_err(|error| RotationError::CurrentRoot(error.into()))?;
    if root.matches(current.pem()) {
        cluster.root_rotation = None;
        cluster.ca_key = root.key();
        publish_issuer(cluster, &current);
        return Ok(());
    }

    let cross_signed = match &cluster.root_rotation {
        // The rotation to this root is already running.
        Some(rotation) if root.matches(&rotation.root) => rotation.cross_signed.clone(),
        _ => {
            check_successor(&root.roots, &current, now)?;
            if cluster.ca_key.is_empty() {
                // An external CA holds the current key.
                external_cross_cert.ok_or(RotationError::BothExternal)?
            } else {
                let signer = RootCa::from_pem(current.pem(), &cluster.ca_key)
                    .map_err(RotationError::CurrentRoot)?;
                signer.cross_sign(&root.roots, now).map_err(CrossSignError::Sign)?
            }
        }
    };

    cluster.root_rotation =
        Some(RootRotation { root: root.roots.pem().to_owned(), key: root.key(), cross_signed });
    publish_issuer(cluster, &root.roots);
    Ok(())
}

/// Publishes the issuer that agents must renew to. The trusted root is unchanged.
fn publish_issuer(cluster: &mut Cluster, roots: &RootBundle) {
    let issuer = roots.tls_info();
    let info = &mut cluster.api.tls_info;
    info.cert_issuer_subject = issuer.cert_issuer_subject;
    info.cert_issuer_public_key = issuer.cert_issuer_public_key;
    cluster.api.root_rotation_in_progress = cluster.root_rotation.is_some();
}
