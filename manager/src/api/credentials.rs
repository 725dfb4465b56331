//! Issues and verifies the credentials of users. Each one contains the id of its user, and the state has only its digest.

use std::time::{SystemTime, UNIX_EPOCH};
use subtle::ConstantTimeEq as _;
use swarm_pki::{IssueError, UserCa, credential_digest, random_bytes, unverified_common_name};
use swarm_protocol::Subject;
use swarm_state::{Cluster, KeyedChain, PrivateKey, State};
use swarm_types::{
    Timestamp, UserId,
    access::{Credential, CredentialKind},
};

/// Lets scanners for leaked secrets recognize a token. No DER certificate starts with it, so a certificate never passes as a token.
const TOKEN_PREFIX: &str = "SWMUSR-1-";

/// A credential as a client has presented it.
#[derive(Clone)]
pub(super) struct Proof {
    user: UserId,
    digest: String,
}

impl Proof {
    pub(super) fn of_token(token: &str) -> Option<Self> {
        let (user, _) = token.strip_prefix(TOKEN_PREFIX)?.split_once('-')?;
        Some(Self { user: user.parse().ok()?, digest: credential_digest(token.as_bytes()) })
    }

    /// The handshake must have proved that the client has the key.
    pub(super) fn of_certificate(der: &[u8]) -> Option<Self> {
        Some(Self { user: unverified_common_name(der)?.parse().ok()?, digest: credential_digest(der) })
    }

    /// Also returns the subject of an expired credential.
    pub(super) fn subject(&self, state: &State) -> Option<Subject> {
        let mut digests = state.access().user(self.user)?.digests.iter();
        let (id, _) = digests.find(|(_, stored)| stored.as_bytes().ct_eq(self.digest.as_bytes()).into())?;
        Some(Subject::User(self.user, *id))
    }
}

/// Has either a token, or a certificate and its key.
#[derive(Default)]
pub(super) struct CredentialMaterial {
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) token: String,
    pub(super) digest: String,
}

pub(super) fn issue(root: &KeyedChain, user: UserId, credential: &Credential) -> Result<CredentialMaterial, IssueError> {
    match credential.kind {
        CredentialKind::Token => {
            let secret: String = random_bytes::<32>()?.iter().map(|byte| format!("{byte:02x}")).collect();
            let token = format!("{TOKEN_PREFIX}{user}-{secret}");
            Ok(CredentialMaterial { digest: credential_digest(token.as_bytes()), token, ..CredentialMaterial::default() })
        }
        CredentialKind::Certificate => {
            let now = UNIX_EPOCH + credential.created_at.since(Timestamp::default());
            let (issued, digest) = user_ca(root).issue_client(user.as_str(), now, credential.expires_at.since(credential.created_at))?;
            Ok(CredentialMaterial { certificate: issued.chain, key: issued.key.to_string(), token: String::new(), digest })
        }
    }
}

pub(super) fn user_ca(root: &KeyedChain) -> UserCa<'_> {
    UserCa { root: &root.chain, key: &root.key.0 }
}

/// Gives the cluster a CA for users if its API port is on.
pub(crate) fn ensure_user_ca(cluster: &mut Cluster) -> Result<(), IssueError> {
    if cluster.user_ca.is_none() && cluster.api.spec.api.as_ref().is_some_and(|api| api.enabled) {
        cluster.user_ca = Some(create_root(cluster)?);
    }
    Ok(())
}

pub(super) fn create_root(cluster: &Cluster) -> Result<KeyedChain, IssueError> {
    let root = UserCa::create_root(cluster.id().as_str(), SystemTime::now())?;
    let expires_at = Timestamp::from_system(root.not_after);
    Ok(KeyedChain { chain: root.chain, key: PrivateKey(root.key.to_string()), issued_at: crate::now(), expires_at })
}

/// Returns the host of `host:port` or `[host]:port`.
pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
