//! Obtains and saves the first certificate of a node that joins with a token.

use super::{
    address::{HostPort, listen_for},
    manager_requests,
    record::{NodeRecord, Phase, RecordError, RecordFile},
    request::JoinPlan,
    role_of,
};
use crate::membership::JoinError;
use std::{
    net::SocketAddr,
    time::{Duration, SystemTime},
};
use swarm_pki::{
    CertStore, ChainError, ClockFault, Credentials, JoinToken, NodeKey, RootBundle, RootDigest,
    StoreError,
};
use swarm_protocol::{IssueRequest, IssueResponse};
use swarm_rpc::{Connection, RpcError};
use swarm_types::{Backoff, NodeId, RemoteManager};

/// The number of attempts to fetch the root certificate, and the delay between them, are Docker's.
const ROOT_ATTEMPTS_MAX: u32 = 5;
const ROOT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// An advertised address that takes longer counts as unreachable. A wrong verdict only changes
/// which address the node dials first.
const ADVERTISED_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Applies while the cluster cannot issue a certificate, for example without a leader.
const ISSUE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));

/// A verified first certificate that is not saved yet.
#[derive(Debug)]
pub struct JoinOutcome {
    pub issued: IssueResponse,
    pub credentials: Credentials,
    pub roots: RootBundle,
    /// The local address of the connection to the manager.
    pub local_addr: SocketAddr,
    /// See [`NodeRecord::alternate_addrs`].
    pub alternate_addr: Option<RemoteManager>,
}

/// Obtains a certificate. Once the root is verified, temporary errors are retried without limit.
/// Writes nothing, so the future may be dropped at any time.
pub async fn bootstrap(plan: &JoinPlan) -> Result<JoinOutcome, JoinError> {
    let roots = fetch_verified_roots(&plan.remote, &plan.token).await?;

    let unusable = |error: swarm_pki::KeyError| JoinError::State(error.to_string());
    let key = NodeKey::generate().map_err(unusable)?;
    let csr = key.csr_pem().map_err(unusable)?;
    let request =
        IssueRequest { csr, token: plan.token.to_string(), availability: plan.availability };

    let (issued, connection) = issue(&plan.remote, &roots, &request).await?;
    let mut joined = verify_certificate(issued, key, connection.local_addr(), SystemTime::now())?;

    if let Some(node_id) = manager_requests::manager_id(&connection)
        && !is_advertised_reachable(node_id, &plan.remote, &joined).await
    {
        tracing::info!(
            addr = plan.remote,
            "the manager does not respond at its advertised address; keeping the join address"
        );
        joined.alternate_addr = Some(RemoteManager { node_id, addr: plan.remote.clone() });
    }
    Ok(joined)
}

/// Whether the manager that responded at `remote` also responds at its advertised address.
async fn is_advertised_reachable(node_id: NodeId, remote: &str, joined: &JoinOutcome) -> bool {
    let managers = &joined.issued.managers;
    if managers.iter().any(|manager| manager.addr == remote) {
        return true;
    }
    let Some(manager) = managers.iter().find(|manager| manager.node_id == node_id) else {
        return false;
    };

    let probe = manager_requests::probe(&manager.addr, &joined.roots);
    matches!(tokio::time::timeout(ADVERTISED_PROBE_TIMEOUT, probe).await, Ok(Ok(())))
}

/// Fetches the root bundle and verifies it against the digest in the token.
async fn fetch_verified_roots(remote: &str, token: &JoinToken) -> Result<RootBundle, JoinError> {
    let mut attempt = 1;
    let pem = loop {
        match manager_requests::fetch_roots(remote).await {
            Ok(pem) => break pem,
            Err(error) if attempt == ROOT_ATTEMPTS_MAX => return Err(join_error(error)),
            Err(error) => {
                tracing::warn!(%error, attempt, "could not get the root certificate of the swarm")
            }
        }
        attempt += 1;
        tokio::time::sleep(ROOT_RETRY_DELAY).await;
    };

    let expected = token.root_digest();
    if RootDigest::of(&pem) != expected {
        return Err(JoinError::Token(
            swarm_pki::DigestMismatch { expected: expected.hex() }.to_string(),
        ));
    }

    let unreadable = |reason: String| {
        JoinError::NotManager(format!("the root certificate of the swarm cannot be used: {reason}"))
    };
    let text = std::str::from_utf8(&pem).map_err(|error| unreadable(error.to_string()))?;
    RootBundle::from_pem(text).map_err(|error| unreadable(error.to_string()))
}

async fn issue(
    remote: &str,
    roots: &RootBundle,
    request: &IssueRequest,
) -> Result<(IssueResponse, Connection), JoinError> {
    let mut backoff = ISSUE_BACKOFF;
    loop {
        // The check comes first, because a certificate leaves a node in the state of the swarm.
        let attempt = match manager_requests::is_outdated(remote, roots).await {
            Ok(true) => return Err(JoinError::OutdatedManager),
            Ok(false) => manager_requests::issue(remote, roots, request).await,
            Err(error) => Err(error),
        };

        match attempt {
            Ok(issued) => return Ok(issued),
            Err(error) if is_retryable(&error) => {
                tracing::warn!(%error, "the swarm cannot issue a certificate yet");
            }
            Err(error) => return Err(join_error(error)),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

fn is_retryable(error: &RpcError) -> bool {
    match error {
        RpcError::Connect { .. } | RpcError::Broken { .. } | RpcError::Timeout { .. } => true,
        RpcError::Status { status, .. } => status.is_server_error(),
        RpcError::Tls { .. } | RpcError::Clock(_) | RpcError::Codec { .. } => false,
    }
}

fn join_error(error: RpcError) -> JoinError {
    match error {
        RpcError::Status { status, message, .. } => {
            JoinError::Refused { status: status.as_u16(), message }
        }
        RpcError::Connect { .. } | RpcError::Timeout { .. } => {
            JoinError::Unavailable(error.to_string())
        }
        RpcError::Clock(fault) => JoinError::Clock(fault),
        RpcError::Tls { .. } | RpcError::Broken { .. } | RpcError::Codec { .. } => {
            JoinError::NotManager(error.to_string())
        }
    }
}

/// Verifies that the certificate matches our key, chains to the roots, and names the node, cluster
/// and role of the response.
fn verify_certificate(
    issued: IssueResponse,
    key: NodeKey,
    local_addr: SocketAddr,
    now: SystemTime,
) -> Result<JoinOutcome, JoinError> {
    let refused = |reason: String| {
        JoinError::NotManager(format!(
            "the swarm issued a certificate that cannot be used: {reason}"
        ))
    };

    let roots =
        RootBundle::from_pem(&issued.root_ca).map_err(|error| refused(error.to_string()))?;
    let credentials =
        Credentials::new(&issued.certificate, key).map_err(|error| refused(error.to_string()))?;

    let identity = credentials.identity();
    roots.check_chain(credentials.chain(), now).map_err(|error| match error {
        // The certificate is new, so a clock must be wrong.
        ChainError::Expired => {
            JoinError::Clock(ClockFault::differs_from_managers(now, identity.signed_at()))
        }
        error => refused(error.to_string()),
    })?;

    let matches_response = identity.node_id == issued.node_id.as_str()
        && identity.cluster_id == issued.cluster_id.as_str()
        && role_of(identity.role) == issued.role;
    if !matches_response {
        return Err(refused("it is for another node".to_owned()));
    }

    Ok(JoinOutcome { issued, credentials, roots, local_addr, alternate_addr: None })
}

#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Certificates(#[from] StoreError),
}

/// Saves the membership. The record names the node first; the certificate is the commit point. A
/// crash therefore leaves a complete membership or none. After an error the caller must wipe the
/// state.
pub fn save(
    file: &RecordFile,
    certificates: &CertStore,
    plan: &JoinPlan,
    joined: &JoinOutcome,
) -> Result<NodeRecord, SaveError> {
    let default_advertise = || HostPort { host: joined.local_addr.ip(), port: plan.listen.port };
    let advertise = plan.advertise.clone().unwrap_or_else(default_advertise);
    let mut record = NodeRecord {
        phase: Phase::Joining,
        node_id: Some(joined.issued.node_id),
        cluster_id: Some(joined.issued.cluster_id),
        listen_addr: listen_for(&plan.listen, advertise.host).to_string(),
        advertise_addr: advertise.to_string(),
        managers: joined.issued.managers.clone(),
        alternate_addrs: joined.alternate_addr.iter().cloned().collect(),
        ..initial_record(plan)
    };

    file.save(&record)?;
    certificates.save_roots(&joined.roots)?;
    certificates.save(&joined.credentials)?;

    record.phase = Phase::Active;
    file.save(&record)?;
    Ok(record)
}

/// Returns the record of a join that has no certificate yet.
#[must_use]
pub fn initial_record(plan: &JoinPlan) -> NodeRecord {
    NodeRecord {
        listen_addr: plan.listen.to_string(),
        advertise_addr: plan.advertise.as_ref().map(ToString::to_string).unwrap_or_default(),
        advertise_name: plan.advertise_name.clone(),
        data_path_addr: plan.data_path.map(|ip| ip.to_string()).unwrap_or_default(),
        ..NodeRecord::new(Phase::Joining)
    }
}
