//! Handles the CA's routes on port 2377: root download, node admission and certificate renewal.

use super::{
    admit::admit,
    certificate_records,
    signing::{Authority, issue_certificate, no_cluster, requested_key, require_node},
};
use axum::{
    Extension, Json, body::Body, extract::State as AxumState, response::IntoResponse,
    response::Response,
};
use http::{Request, StatusCode, header};
use std::time::SystemTime;
use swarm_pki::{NodeIdentity, Peer};
use swarm_protocol::{
    Call as _, CertificateRecord, IssueRequest, NO_LEADER, RenewRequest, RenewResponse, calls,
};
use swarm_state::{Node, State};
use swarm_store::{
    Leadership,
    call::{CallError, PeerAddr, TextBody},
};
use swarm_types::{Timestamp, limits::NODE_MESSAGE_BYTES_MAX};

/// A request holds only a CSR and a token.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Returns the root certificates to a joining node, or 503 while there is no cluster.
pub async fn root(AxumState(authority): AxumState<Authority>) -> Result<TextBody, CallError> {
    let state = authority.store.state();
    let cluster = state.cluster().ok_or_else(no_cluster)?;

    let pem = cluster.api.tls_info.trust_root.clone();
    Ok(TextBody { content_type: "application/x-pem-file", text: pem.into() })
}

/// Admits a node. A follower forwards the request to the leader.
///
/// Responds with 400 for an invalid token or CSR, and with 503 without a leader.
pub async fn issue(
    AxumState(authority): AxumState<Authority>,
    Extension(PeerAddr(from)): Extension<PeerAddr>,
    request: Request<Body>,
) -> Response {
    authority.issue(from.ip(), request).await.into_response()
}

/// Renews the caller's certificate.
///
/// # Errors
/// 403 for a removed node; 400 for a bad request; 503 while the state cannot be read.
pub async fn renew(
    AxumState(authority): AxumState<Authority>,
    Extension(peer): Extension<Peer>,
    Json(request): Json<RenewRequest>,
) -> Result<Json<RenewResponse>, CallError> {
    authority.renew(swarm_store::call::caller(&peer)?, &request.csr).await.map(Json)
}

pub(super) fn renew_response(
    state: &State,
    node: &Node,
    certificate: String,
) -> Result<RenewResponse, CallError> {
    Ok(RenewResponse {
        role: node.role,
        certificate,
        root_ca: state.cluster().ok_or_else(no_cluster)?.api.tls_info.trust_root.clone(),
    })
}

impl Authority {
    /// Replaces the `current` certificate of an authenticated node.
    pub(super) async fn renew(
        &self,
        current: &NodeIdentity,
        csr: &str,
    ) -> Result<RenewResponse, CallError> {
        let state = self.linearizable_state().await?;

        // All clocks may be behind. A certificate that begins before the current one would then be
        // expired once they are corrected. While the window is open, the operator vouches for the
        // clocks.
        let signed_at = if self.renewal_window.is_open() {
            SystemTime::now()
        } else {
            SystemTime::now().max(current.signed_at())
        };

        let node = require_node(&state, &current.node_id)?;
        self.reissue(&state, node, csr, signed_at).await
    }

    /// Signs and records a certificate for a node of the linearizable `state`.
    pub(super) async fn reissue(
        &self,
        state: &State,
        node: &Node,
        csr: &str,
        signed_at: SystemTime,
    ) -> Result<RenewResponse, CallError> {
        self.check_clock().await?;
        let certificate =
            issue_certificate(&self.peers, state, csr, node.id(), node.role, signed_at).await?;

        let until =
            certificate_records::expiry_of(&certificate, state, Timestamp::from_system(signed_at));
        let record =
            CertificateRecord { node_id: node.id(), key_digest: requested_key(csr)?, until };
        self.record_certificate(&record).await?;

        renew_response(state, node, certificate)
    }

    pub(super) async fn linearizable_state(&self) -> Result<State, CallError> {
        self.store
            .linearizable()
            .await
            .map_err(|e| CallError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()))
    }

    async fn issue(
        &self,
        from: std::net::IpAddr,
        request: Request<Body>,
    ) -> Result<Response, CallError> {
        let body = axum::body::to_bytes(request.into_body(), REQUEST_BYTES_MAX).await;
        let body =
            body.map_err(|e| CallError::new(StatusCode::PAYLOAD_TOO_LARGE, e.to_string()))?;

        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Local { .. } => {
                let parsed: IssueRequest = serde_json::from_slice(&body)
                    .map_err(|e| CallError::new(StatusCode::BAD_REQUEST, e.to_string()))?;
                let issued = admit(self, parsed, from).await?;
                Ok(Json(issued).into_response())
            }
            Leadership::Other(leader) => {
                let request = Request::post(calls::IssueCertificate::PATH)
                    .header(header::CONTENT_TYPE, "application/json")
                    .body(Body::from(body));
                let request = request.map_err(|e| {
                    CallError::new(StatusCode::INTERNAL_SERVER_ERROR, e.to_string())
                })?;
                let response = self.peers.send(&leader.addr, request).await;
                let response = response.map_err(|e| {
                    CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&e))
                })?;

                // Not streamed: a caller that does not read would block the connection to the
                // leader, which all calls share.
                let (head, body) = response.into_parts();
                let body = axum::body::to_bytes(body, NODE_MESSAGE_BYTES_MAX).await;
                let body = body.map_err(|e| {
                    CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&e))
                })?;
                Ok((head, body).into_response())
            }
            Leadership::None => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, NO_LEADER)),
        }
    }
}
