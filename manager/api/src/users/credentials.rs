//! Issues and verifies the credentials of users. Each one contains the id of its user, and the
//! state has only its digest.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use subtle::ConstantTimeEq as _;
use swarm_access::Principal;
use swarm_admission::port_addresses::host_of;
use swarm_pki::{IssueError, UserCa, credential_digest, random_bytes, unverified_common_name};
use swarm_protocol::Subject;
use swarm_state::{
    ApiCertificate, BrowserSession, Cluster, KeyedChain, PrivateKey, SessionStage, State,
};
use swarm_types::{
    BrowserSessionId, Timestamp, UserId,
    access::{Credential, CredentialKind},
    validate::is_api_host,
};

/// Lets scanners for leaked secrets recognize a token. No DER certificate starts with it, so a
/// certificate never passes as a token.
const TOKEN_PREFIX: &str = "SWMUSR-1-";
/// A login link replaces a certificate of the port that expires sooner.
const CERTIFICATE_TIME_LEFT_MIN: Duration = Duration::from_secs(7 * 86_400);
pub(crate) const LOOPBACK_NAMES: [&str; 3] =
    [swarm_routing::ManagerPorts::SERVER_NAME, "127.0.0.1", "::1"];

/// A credential as a client has presented it.
#[derive(Clone)]
pub(crate) struct Proof {
    user: UserId,
    digest: String,
}

impl Proof {
    pub(crate) fn of_token(token: &str) -> Option<Self> {
        let (user, _) = token.strip_prefix(TOKEN_PREFIX)?.split_once('-')?;
        Some(Self { user: user.parse().ok()?, digest: credential_digest(token.as_bytes()) })
    }

    /// The handshake must have proved that the client has the key.
    pub(crate) fn of_certificate(der: &[u8]) -> Option<Self> {
        Some(Self {
            user: unverified_common_name(der)?.parse().ok()?,
            digest: credential_digest(der),
        })
    }

    /// Also returns the subject of an expired credential.
    pub(crate) fn subject(&self, state: &State) -> Option<Subject> {
        let mut digests = state.access().user(self.user)?.digests.iter();
        let (id, _) =
            digests.find(|(_, stored)| stored.as_bytes().ct_eq(self.digest.as_bytes()).into())?;
        Some(Subject::User(self.user, *id))
    }
}

/// The secret of a link or of a session. It starts with their id and `-`.
pub(crate) struct SessionProof {
    id: Option<BrowserSessionId>,
    stage: SessionStage,
    pub(crate) digest: String,
}

impl SessionProof {
    pub(crate) fn of_code(code: &str) -> Self {
        Self::new(code, SessionStage::Link)
    }

    pub(crate) fn of_session(key: &str, cookie: &str) -> Self {
        Self::new(&format!("{key} {cookie}"), SessionStage::LoggedIn)
    }

    fn new(secret: &str, stage: SessionStage) -> Self {
        Self {
            id: secret.split_once('-').and_then(|(id, _)| id.parse().ok()),
            stage,
            digest: credential_digest(secret.as_bytes()),
        }
    }

    /// Returns `None` also if the link or the session has ended.
    pub(crate) fn verify(&self, state: &State) -> Option<(BrowserSession, Principal)> {
        let session = state.access().session(self.id?)?;
        // The code of a link is no session, and a session cannot be redeemed again.
        if session.stage != self.stage {
            return None;
        }

        let has_secret = bool::from(session.digest.as_bytes().ct_eq(self.digest.as_bytes()));
        if !has_secret {
            return None;
        }

        let principal = Principal::of_session(state, session, crate::now())?;
        Some((BrowserSession::clone(session), principal))
    }
}

pub(crate) fn new_secret<const BYTES: usize>() -> Result<String, IssueError> {
    Ok(hex::encode(random_bytes::<BYTES>()?))
}

/// Has either a token, or a certificate and its key.
#[derive(Default)]
pub(crate) struct CredentialMaterial {
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) token: String,
    pub(crate) digest: String,
}

pub(crate) fn issue(
    root: &KeyedChain,
    user: UserId,
    credential: &Credential,
) -> Result<CredentialMaterial, IssueError> {
    match credential.kind {
        CredentialKind::Token => {
            let secret = new_secret::<32>()?;
            let token = format!("{TOKEN_PREFIX}{user}-{secret}");

            Ok(CredentialMaterial {
                digest: credential_digest(token.as_bytes()),
                token,
                ..CredentialMaterial::default()
            })
        }
        CredentialKind::Certificate => {
            let now = UNIX_EPOCH + credential.created_at.since(Timestamp::default());
            let (issued, digest) = user_ca(root).issue_client(
                user.as_str(),
                now,
                credential.expires_at.since(credential.created_at),
            )?;

            Ok(CredentialMaterial {
                certificate: issued.chain,
                key: issued.key.to_string(),
                token: String::new(),
                digest,
            })
        }
    }
}

pub(crate) fn user_ca(root: &KeyedChain) -> UserCa<'_> {
    UserCa { root: &root.chain, key: &root.key.0 }
}

/// Gives the cluster a CA for users if its API port is on.
pub fn ensure_user_ca(cluster: &mut Cluster) -> Result<(), IssueError> {
    let is_port_on = cluster.api.spec.api.as_ref().is_some_and(|api| api.enabled);
    if is_port_on && cluster.user_ca.is_none() {
        cluster.user_ca = Some(create_root(cluster)?);
    }
    Ok(())
}

pub(crate) fn create_root(cluster: &Cluster) -> Result<KeyedChain, IssueError> {
    let root = UserCa::create_root(cluster.id().as_str(), SystemTime::now())?;
    let expires_at = Timestamp::from_system(root.not_after);
    Ok(KeyedChain {
        chain: root.chain,
        key: PrivateKey(root.key.to_string()),
        issued_at: crate::now(),
        expires_at,
    })
}

/// Returns the stored certificate of the port while it fits all managers, and otherwise a new one.
pub(crate) fn plan_certificate(
    state: &State,
    cluster: &Cluster,
    root: &KeyedChain,
) -> Result<ApiCertificate, IssueError> {
    let mut names = BTreeSet::from(LOOPBACK_NAMES.map(str::to_owned));
    names.extend(state.api_port().into_iter().flat_map(|api| api.hosts.clone()));
    for node in state.managers() {
        let advertised = node.manager_addr.as_deref().map(host_of).unwrap_or_default();
        names.extend(
            [advertised, &node.api.status.addr, &node.api.description.hostname].map(str::to_owned),
        );
    }
    names.retain(|name| is_api_host(name));

    let issued_at = crate::now();
    if let Some(stored) = &cluster.api_certificate
        && stored.names.is_superset(&names)
        && stored.keyed.expires_at.since(issued_at) > CERTIFICATE_TIME_LEFT_MIN
    {
        return Ok(stored.clone());
    }

    // Interfaces come and go, so their addresses alone cause no new certificate.
    names.extend(state.managers().flat_map(|node| &node.host_addresses).map(ToString::to_string));
    let (issued, fingerprint) =
        user_ca(root).issue_server(&Vec::from_iter(names.clone()), SystemTime::now())?;

    let expires_at = Timestamp::from_system(issued.not_after);
    let keyed = KeyedChain {
        chain: issued.chain,
        key: PrivateKey(issued.key.to_string()),
        issued_at,
        expires_at,
    };
    Ok(ApiCertificate { names, keyed, fingerprint })
}
