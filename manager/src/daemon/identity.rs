//! Loads the certificate of this manager, or creates it with the root CA of a new cluster.

use anyhow::{Context, Result, bail};
use std::time::{Duration, SystemTime};
use swarm_admission::ca::external::{self, ExternalCaClient};
use swarm_pki::{CertStore, NodeKey, NodeSubject, RootBundle, RootCa, StateIndex, StoredIdentity};
use swarm_protocol::InitFile;
use swarm_state::State;
use swarm_types::{ClusterId, NodeId};

/// The identity of this manager and, during `swarm init`, the new root CA.
pub(super) struct Identity {
    pub(super) stored: StoredIdentity,
    pub(super) node_id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) new_root: Option<NewRootCa>,
    /// The state of a backup, until Raft has it.
    pub(super) restored: Option<State>,
}

impl Identity {
    pub(super) fn load(certs: &CertStore) -> Result<Self> {
        let stored = certs
            .load()
            .context("could not read this node's certificates")?
            .context("this node has no certificate")?;
        let identity = stored.credentials.identity();
        if identity.role != swarm_pki::Role::Manager {
            bail!("this node's certificate is not a manager's");
        }

        let node_id = NodeId::parse(&identity.node_id)?;
        let cluster_id = ClusterId::parse(&identity.cluster_id)?;
        Ok(Self { stored, node_id, cluster_id, new_root: None, restored: None })
    }

    /// Creates the root CA and this node's certificate, or obtains both from the first external CA
    /// if it names its root.
    pub(super) async fn create(init: &InitFile, certs: &CertStore) -> Result<Self> {
        let now = SystemTime::now();
        let cluster_id = ClusterId::from_random(rand::random());
        let key = NodeKey::generate().context("could not create this node's key")?;
        let csr = key.csr_pem()?;
        let subject = NodeSubject {
            node_id: init.node_id.as_str(),
            role: swarm_pki::Role::Manager,
            cluster_id: cluster_id.as_str(),
            issued_from: Some(StateIndex::default()),
        };

        let ca_config = &init.request.spec.ca_config;
        let external =
            ca_config.external_cas.first().filter(|first| !first.ca_cert.trim().is_empty());
        let (new_root, chain) = match external {
            Some(first) => {
                let root = &first.ca_cert;
                let roots = RootBundle::from_pem(root)
                    .context("could not use the external CA's root certificate")?;
                let authorities = external::cas_for_root(&ca_config.external_cas, root, root);
                let chain =
                    ExternalCaClient::default().sign(&authorities, root, &csr, subject).await?;
                (NewRootCa { roots, ca_key: String::new() }, chain)
            }
            None => {
                let ca = RootCa::create(now).context("could not create the root certificate")?;
                let expiry_nanos = u64::try_from(ca_config.node_cert_expiry).unwrap_or(0);
                let validity = swarm_pki::node_validity(Duration::from_nanos(expiry_nanos));
                let chain = ca
                    .sign_csr(&csr, subject, validity, now)
                    .context("could not sign this node's certificate")?;
                (NewRootCa { roots: ca.roots().clone(), ca_key: ca.key_pem().to_string() }, chain)
            }
        };

        let credentials = swarm_pki::Credentials::new(&chain, key)?;
        certs.save_roots(&new_root.roots).context("could not write the root certificate")?;
        certs.save(&credentials).context("could not write this node's certificate")?;

        let stored = StoredIdentity { roots: new_root.roots.clone(), credentials };
        Ok(Self {
            stored,
            node_id: init.node_id,
            cluster_id,
            new_root: Some(new_root),
            restored: None,
        })
    }
}

pub(super) struct NewRootCa {
    pub(super) roots: RootBundle,
    /// PEM; empty if an external CA holds the key.
    pub(super) ca_key: String,
}
