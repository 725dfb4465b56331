//! Sends the network attachment requests of standalone containers to the managers, over port 2377.

use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use swarm_host::{identity::manager_requests::check_history, session::SessionState};
use swarm_network::{AttachmentApi, ManagersUnavailable};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{
    AttachRequest, AttachResponse, Call, DetachRequest, FindNetworkRequest, FindNetworkResponse,
    calls, history::HistoryMarks,
};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::RemoteManager;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

/// Long enough for a leader election, and shorter than the 15 s that the engine waits for a network
/// driver.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Short, because starting containers wait for a detach request to finish.
const DETACH_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct AttachmentClient {
    pub(super) identity: Arc<LiveIdentity>,
    pub(super) roots: watch::Receiver<RootBundle>,
    pub(super) managers: watch::Receiver<Vec<RemoteManager>>,
    pub(super) history_rx: watch::Receiver<HistoryMarks>,
    /// The manager that holds the session is tried first.
    pub(super) session: watch::Receiver<SessionState>,
}

impl AttachmentClient {
    async fn call<C: Call>(
        &self,
        addr: &str,
        request: &C::Request,
    ) -> Result<C::Response, RpcError> {
        let config =
            swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
        let mut connection = Connection::open(
            addr,
            config.into(),
            swarm_pki::manager_server_name(),
            ConnectOptions::AGENT,
        )
        .await?;

        let has_session = self.session.borrow().manager.as_deref() == Some(addr);
        if !has_session {
            let history = self.history_rx.borrow().clone();
            check_history(&mut connection, &history).await?;
        }

        connection.call::<C>(request).await
    }

    /// Tries the managers in rounds until a response passes `check` or the time limit expires.
    async fn call_any<C: Call>(
        &self,
        time_limit: Duration,
        request: &C::Request,
        check: impl Fn(&C::Response) -> Result<(), String>,
    ) -> Result<C::Response, ManagersUnavailable> {
        let deadline = Instant::now() + time_limit;
        let mut failure = ManagersUnavailable {
            reason: "no manager is known".to_owned(),
            may_have_applied: false,
        };

        loop {
            for addr in self.manager_addresses() {
                let response = match timeout_at(deadline, self.call::<C>(&addr, request)).await {
                    Ok(response) => response,
                    Err(_) => Err(RpcError::Timeout { addr }),
                };

                match response {
                    Ok(response) => match check(&response) {
                        Ok(()) => return Ok(response),
                        Err(reason) => {
                            failure = ManagersUnavailable { reason, may_have_applied: true }
                        }
                    },
                    Err(error) => {
                        let is_unsent =
                            matches!(error, RpcError::Connect { .. } | RpcError::Tls { .. });
                        let may_have_applied = failure.may_have_applied || !is_unsent;
                        failure =
                            ManagersUnavailable { reason: error.to_string(), may_have_applied };
                    }
                }
            }

            if Instant::now() + RETRY_INTERVAL >= deadline {
                return Err(failure);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn manager_addresses(&self) -> Vec<String> {
        let first = self.session.borrow().manager.clone();
        let others: Vec<_> = self
            .managers
            .borrow()
            .iter()
            .map(|manager| manager.addr.clone())
            .filter(|addr| Some(addr) != first.as_ref())
            .collect();
        first.into_iter().chain(others).collect()
    }
}

impl AttachmentApi for AttachmentClient {
    fn find(
        &self,
        network: String,
    ) -> BoxFuture<'_, Result<FindNetworkResponse, ManagersUnavailable>> {
        Box::pin(async move {
            let check = |response: &FindNetworkResponse| match response {
                FindNetworkResponse::Unavailable(reason) => Err(reason.clone()),
                _ => Ok(()),
            };
            self.call_any::<calls::FindNetwork>(
                REQUEST_TIMEOUT,
                &FindNetworkRequest { network },
                check,
            )
            .await
        })
    }

    fn attach(
        &self,
        request: AttachRequest,
    ) -> BoxFuture<'_, Result<AttachResponse, ManagersUnavailable>> {
        Box::pin(async move {
            let check = |response: &AttachResponse| match response {
                AttachResponse::Unavailable(reason) => Err(reason.clone()),
                _ => Ok(()),
            };
            self.call_any::<calls::AttachContainer>(REQUEST_TIMEOUT, &request, check).await
        })
    }

    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), ManagersUnavailable>> {
        Box::pin(async move {
            self.call_any::<calls::DetachContainers>(DETACH_TIMEOUT, &request, |()| Ok(())).await
        })
    }
}
