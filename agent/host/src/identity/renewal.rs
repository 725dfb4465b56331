//! Renews the node's certificate before it expires, and when the cluster changes the node's role,
//! its root or its epoch.
//!
//! TLS rejects a certificate that expired while the host was off. The agent then requests one for
//! the same key, which the managers grant after `swarm ca --renew-expired`. A regular renewal with
//! a new key follows at once.

use super::{manager_requests, role_of};
use crate::{
    identity::manager_dir::ManagerDir,
    manager_socket::{self, ManagerCallError},
};
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_backend::Endpoint;
use swarm_pki::{
    CertStore, ClockFault, Credentials, LiveIdentity, NodeIdentity, NodeKey, RootBundle, StoreError,
};
use swarm_protocol::{
    ErrorCode, RenewExpiredRequest, RenewRequest, RenewResponse, calls, history::HistoryMarks,
};
use swarm_rpc::RpcError;
use swarm_types::{Backoff, NodeId, RemoteManager, Role};
use tokio::{sync::watch, time::Instant};

/// Delays a requested renewal, so that a role change can reach all managers first.
const ROLE_PROPAGATION_DELAY: Duration = Duration::from_millis(500);
/// For requested renewals.
const ROLE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// For renewals because of age. The values are Docker's.
const AGE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(3600));
/// The operator's command must take effect within seconds.
const EXPIRED_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// The local manager needs a linearizable read before it signs.
const LOCAL_MANAGER_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The wall clock may be set while the loop sleeps.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A larger jump means that the clock was set. Drift is corrected in smaller steps.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(60);
/// Limits the renewals that a wrong clock causes.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The desired properties of the certificate. A difference triggers a renewal; `None` accepts any
/// value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RenewalRequest {
    pub role: Option<Role>,
    /// The public key of the issuer, as `CertIssuerPublicKey`.
    pub issuer: Option<String>,
    /// The oldest acceptable epoch. A renewal proves the epoch to former managers, and records the
    /// node's key in a restored state.
    pub epoch: u64,
    /// Each increment forces a renewal.
    pub forced: u64,
}

/// The outcome of the last attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RenewalState {
    #[default]
    Idle,
    Renewed {
        role: Role,
        /// Counts renewals, so that watchers can distinguish them.
        count: u64,
        /// Set if the new certificate contradicts this host's clock.
        clock_fault: Option<ClockFault>,
    },
    /// The attempt failed and will be retried.
    Failing {
        error: String,
        is_expired: bool,
        /// Set if this host's clock caused the error. The certificate may still be valid then.
        clock_fault: Option<ClockFault>,
    },
    /// The node was removed from the cluster.
    Removed(String),
}

impl RenewalState {
    #[must_use]
    pub fn clock_fault(&self) -> Option<ClockFault> {
        match self {
            Self::Renewed { clock_fault, .. } | Self::Failing { clock_fault, .. } => *clock_fault,
            Self::Idle | Self::Removed(_) => None,
        }
    }
}

#[derive(Debug)]
pub struct Renewal {
    pub certificates: CertStore,
    pub identity: Arc<LiveIdentity>,
    /// A renewal may replace the roots.
    pub roots: Arc<watch::Sender<RootBundle>>,
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    /// A manager that lacks these marks decides neither the role, the roots nor a removal.
    pub history_rx: watch::Receiver<HistoryMarks>,
    /// The socket exists only while a manager runs on this host.
    pub local_manager_socket: PathBuf,
    pub manager_dir: ManagerDir,
    pub request_rx: watch::Receiver<RenewalRequest>,
    pub state: Arc<watch::Sender<RenewalState>>,
}

#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error("no manager is known")]
    NoManager,
    #[error(transparent)]
    Call(#[from] RpcError),
    #[error("the local manager issued no certificate: {0}")]
    LocalManager(String),
    #[error("could not generate a key: {0}")]
    Key(#[from] swarm_pki::KeyError),
    #[error("the new certificate cannot be used: {0}")]
    Unusable(String),
    #[error("the new certificate could not be saved: {0}")]
    Save(#[from] StoreError),
    #[error("could not keep the certificate of the replaced manager: {0}")]
    SetAside(std::io::Error),
}

impl RenewError {
    fn is_removed(&self) -> bool {
        matches!(self, Self::Call(RpcError::Status { code: Some(ErrorCode::NodeRemoved), .. }))
    }

    fn clock_fault(&self) -> Option<ClockFault> {
        match self {
            Self::Call(RpcError::Clock(fault)) => Some(*fault),
            _ => None,
        }
    }
}

/// The wall clock and the monotonic clock at one moment.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    wall: SystemTime,
    at: Instant,
}

impl ClockReading {
    fn now() -> Self {
        Self { wall: SystemTime::now(), at: Instant::now() }
    }

    /// Returns whether the wall clock was set between the two readings.
    fn was_set_before(self, later: Self) -> bool {
        let expected = self.wall + later.at.duration_since(self.at);
        let difference =
            later.wall.duration_since(expected).unwrap_or_else(|error| error.duration());
        difference > CLOCK_STEP_MIN
    }
}

/// Returns when a stored certificate is due for renewal. One that is not valid yet is kept: all
/// clocks may be behind, and its successor would be expired once they are corrected.
fn stored_certificate_due(
    certificate: &NodeIdentity,
    clock: ClockReading,
    fraction: f64,
) -> Instant {
    clock.at + certificate.renew_at(fraction).duration_since(clock.wall).unwrap_or_default()
}

/// Returns when a certificate that was just issued is due for renewal. Either the issuer's clock or
/// ours may be wrong, so the time precedes the expiry by both clocks. It is never immediate.
fn new_certificate_due(certificate: &NodeIdentity, clock: ClockReading, fraction: f64) -> Instant {
    let by_issuer =
        certificate.renew_at(fraction).duration_since(certificate.signed_at()).unwrap_or_default();
    let remaining = certificate.not_after.duration_since(clock.wall).unwrap_or_default();
    clock.at + by_issuer.min((remaining / 5 * 4).max(RENEWAL_INTERVAL_MIN))
}

impl Renewal {
    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut count = 0;
        // Starts at zero, so that renewals that were forced before the loop started count.
        let mut forced_done = 0;
        let mut failures = 0u32;
        let mut clock = ClockReading::now();
        let mut age_due =
            stored_certificate_due(self.identity.current().identity(), clock, rand::random());

        loop {
            let reading = ClockReading::now();
            if clock.was_set_before(reading) {
                tracing::info!("the clock of this host was set");
                self.clear_clock_fault();
                age_due = stored_certificate_due(
                    self.identity.current().identity(),
                    reading,
                    rand::random(),
                );
            }
            clock = reading;

            let request = self.request_rx.borrow_and_update().clone();
            let is_requested = request.forced > forced_done || !self.certificate_matches(&request);
            if !is_requested && age_due > clock.at {
                failures = 0;
                self.clear_failure();
                self.sleep_unless_changed(age_due - clock.at, clock).await;
                continue;
            }

            let wait = match failures {
                0 if is_requested => ROLE_PROPAGATION_DELAY,
                0 => Duration::ZERO,
                _ if self.is_removed() => AGE_BACKOFF.max_delay(),
                _ if self.is_expired() => retry_delay(failures, &EXPIRED_BACKOFF, rand::random()),
                _ if is_requested => retry_delay(failures, &ROLE_BACKOFF, rand::random()),
                _ => retry_delay(failures, &AGE_BACKOFF, rand::random()),
            };
            if self.sleep_unless_changed(wait, clock).await {
                // The request or the clock changed. Restart the back-off, but keep its first delay.
                // A forced cluster may list a node that another one has removed.
                failures = if self.is_removed() { 0 } else { failures.min(1) };
                continue;
            }

            let previous = self.identity.current();
            match self.renew().await {
                Ok(role) => {
                    count += 1;
                    forced_done = request.forced;
                    let current = self.identity.current();
                    age_due = new_certificate_due(
                        current.identity(),
                        ClockReading::now(),
                        rand::random(),
                    );

                    // A manager never signs at an earlier time than that of the previous
                    // certificate. That time says nothing about clocks.
                    let is_evidence = current.identity().signed_at()
                        != previous.identity().signed_at()
                        || previous.identity().not_before <= clock.wall;
                    let clock_fault = if is_evidence {
                        ClockFault::from_new_certificate(current.identity(), SystemTime::now())
                    } else {
                        None
                    };

                    // An expired certificate is renewed for its old key. A new key follows at once.
                    if current.key().public_key() == previous.key().public_key() {
                        age_due = Instant::now();
                    }

                    // An old role or root means that the change has not reached that manager yet.
                    failures = if self.certificate_matches(&request) { 0 } else { failures + 1 };

                    tracing::info!(%role, "the certificate was renewed");
                    if let Some(fault) = clock_fault {
                        tracing::warn!("{fault}");
                    }
                    self.state.send_replace(RenewalState::Renewed { role, count, clock_fault });
                }
                Err(error) => {
                    failures += 1;
                    tracing::warn!(%error, "the certificate could not be renewed");
                    self.state.send_replace(self.failure_state(&error));
                }
            }
        }
    }

    /// Sleeps for `wait`. Returns `true` early if the request changes, or if the wall clock was set
    /// since `clock`.
    async fn sleep_unless_changed(&mut self, wait: Duration, clock: ClockReading) -> bool {
        let until = Instant::now() + wait;
        while Instant::now() < until {
            let wake_at = until.min(Instant::now() + CLOCK_CHECK_INTERVAL);
            // Both are cancel-safe. A closed channel leaves only the timer.
            tokio::select! {
                () = tokio::time::sleep_until(wake_at) => {}
                Ok(()) = self.request_rx.changed() => return true,
            }
            if clock.was_set_before(ClockReading::now()) {
                return true;
            }
        }
        false
    }

    /// A failure is obsolete when no renewal is due any more: the clock was set or the request was
    /// withdrawn.
    fn clear_failure(&self) {
        self.state.send_if_modified(|state| {
            let is_failing = matches!(state, RenewalState::Failing { .. });
            if is_failing {
                *state = RenewalState::Idle;
            }
            is_failing
        });
    }

    fn clear_clock_fault(&self) {
        self.state.send_if_modified(|state| match state {
            RenewalState::Renewed { clock_fault, .. }
            | RenewalState::Failing { clock_fault, .. } => clock_fault.take().is_some(),
            RenewalState::Idle | RenewalState::Removed(_) => false,
        });
    }

    fn role(&self) -> Role {
        role_of(self.identity.current().identity().role)
    }

    fn certificate_matches(&self, request: &RenewalRequest) -> bool {
        let is_issuer = |key: &String| {
            let info = self.roots.borrow().tls_info_of(self.identity.current().chain());
            info.is_ok_and(|info| info.cert_issuer_public_key == *key)
        };

        self.identity.current().identity().epoch() >= request.epoch
            && request.role.is_none_or(|role| role == self.role())
            && request.issuer.as_ref().is_none_or(is_issuer)
    }

    fn is_removed(&self) -> bool {
        matches!(*self.state.borrow(), RenewalState::Removed(_))
    }

    fn failure_state(&self, error: &RenewError) -> RenewalState {
        if error.is_removed() {
            return RenewalState::Removed(error.to_string());
        }

        let clock_fault = error.clock_fault();
        RenewalState::Failing {
            error: error.to_string(),
            is_expired: clock_fault.is_none() && self.is_expired(),
            clock_fault,
        }
    }

    fn is_expired(&self) -> bool {
        self.identity.current().identity().not_after < SystemTime::now()
    }

    /// Tries the managers in random order until one issues a usable certificate.
    async fn renew(&self) -> Result<Role, RenewError> {
        let key = NodeKey::generate()?;
        let csr = key.csr_pem()?;

        let mut managers = self.managers.borrow().clone();
        let history = self.history_rx.borrow().clone();
        let mut last_error = RenewError::NoManager;
        while !managers.is_empty() {
            let manager = managers.swap_remove(rand::random_range(0..managers.len()));
            let roots = self.roots.borrow().clone();
            let renewed = manager_requests::renew(
                &manager.addr,
                Arc::clone(&self.identity),
                &roots,
                &history,
                csr.clone(),
            )
            .await;
            // A manager with a wrong clock may issue an expired certificate. The next manager may
            // not.
            match renewed.map_err(RenewError::from).and_then(|renewed| self.install(&renewed, &key))
            {
                Ok(role) => return Ok(role),
                Err(error) if error.is_removed() => return Err(error),
                // Keep a clock error, because it also explains the later errors.
                Err(_) if last_error.clock_fault().is_some() => {}
                Err(error) => last_error = error,
            }
        }

        if self.is_expired() {
            return self.renew_expired().await.map_err(|error| {
                if last_error.clock_fault().is_some() { last_error } else { error }
            });
        }

        // A manager behind a NAT may not reach its own advertised address.
        if self.role() == Role::Manager
            && matches!(last_error, RenewError::Call(RpcError::Connect { .. }))
        {
            match self.renew_locally(&csr).await {
                Ok(renewed) => return self.install(&renewed, &key),
                Err(error) => {
                    tracing::debug!(%error, "the local manager did not renew the certificate")
                }
            }
        }

        Err(last_error)
    }

    /// Requests a certificate for the current key from each manager, and then from the local one.
    async fn renew_expired(&self) -> Result<Role, RenewError> {
        let current = self.identity.current();
        let node_id = NodeId::parse(&current.identity().node_id)
            .map_err(|error| RenewError::Unusable(error.to_string()))?;
        let request = RenewExpiredRequest { node_id, csr: current.key().csr_pem()? };

        let managers = self.managers.borrow().clone();
        let roots = self.roots.borrow().clone();
        let history = self.history_rx.borrow().clone();
        let mut result = Err(RenewError::NoManager);
        for manager in managers {
            let renewed =
                manager_requests::renew_expired(&manager.addr, &roots, &history, &request).await;
            result = renewed
                .map_err(RenewError::from)
                .and_then(|renewed| self.install(&renewed, current.key()));
            if result.is_ok() {
                return result;
            }
        }

        if self.role() == Role::Manager {
            self.install(&self.renew_locally(&request.csr).await?, current.key())
        } else {
            result
        }
    }

    /// Uses the private socket, which needs no valid certificate.
    async fn renew_locally(&self, csr: &str) -> Result<RenewResponse, RenewError> {
        let endpoint = Endpoint::Unix(self.local_manager_socket.clone());
        let request = RenewRequest { csr: csr.to_owned() };
        let result = manager_socket::call::<calls::RenewOwnCertificate>(
            &endpoint,
            &request,
            LOCAL_MANAGER_TIMEOUT,
            RESPONSE_BYTES_MAX,
        )
        .await;

        result.map_err(|error| match error {
            ManagerCallError::Refused(response) => {
                RpcError::from_response(response.status, &response.headers, &response.body).into()
            }
            error => RenewError::LocalManager(swarm_types::error_chain::chain(&error)),
        })
    }

    /// Verifies and saves a new certificate, and uses it for new connections.
    fn install(&self, renewed: &RenewResponse, key: &NodeKey) -> Result<Role, RenewError> {
        let unusable = |reason: String| RenewError::Unusable(reason);
        let roots = RootBundle::from_pem(&renewed.root_ca).map_err(|e| unusable(e.to_string()))?;
        let credentials = Credentials::new(&renewed.certificate, key.clone())
            .map_err(|e| unusable(e.to_string()))?;
        roots
            .check_chain(credentials.chain(), SystemTime::now())
            .map_err(|e| unusable(e.to_string()))?;

        let old = self.identity.current();
        let new = credentials.identity().clone();
        if old.identity().node_id != new.node_id || old.identity().cluster_id != new.cluster_id {
            return Err(unusable("it is for another node".to_owned()));
        }
        let newest_epoch = old.identity().epoch().max(self.manager_dir.epoch().unwrap_or(0));
        if new.epoch() < newest_epoch {
            return Err(unusable("it is from a swarm that a newer one has replaced".to_owned()));
        }

        // The state of an older epoch needs the old certificate to run again.
        if self.manager_dir.is_older_than(new.epoch()) {
            self.manager_dir.stage_identity().map_err(RenewError::SetAside)?;
        }

        if roots.pem() != self.roots.borrow().pem() {
            self.certificates.save_roots(&roots)?;
            self.roots.send_replace(roots);
        }
        self.certificates.save(&credentials)?;
        self.identity.replace(credentials);
        Ok(role_of(new.role))
    }
}

/// Subtracts up to half of the delay as jitter. `fraction` is between 0 and 1.
fn retry_delay(failures: u32, backoff: &Backoff, fraction: f64) -> Duration {
    backoff.delay_after(failures).mul_f64(1.0 - fraction.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(issued: SystemTime) -> NodeIdentity {
        let hour = Duration::from_secs(3600);
        NodeIdentity {
            node_id: "n".into(),
            role: swarm_pki::Role::Worker,
            cluster_id: "c".into(),
            not_before: issued - hour,
            not_after: issued + 90 * 24 * hour,
            issuer: Vec::new(),
            issued_from: None,
        }
    }

    #[test]
    fn the_renewal_time_follows_the_wall_clock() {
        let day = Duration::from_secs(24 * 3600);
        let issued = SystemTime::UNIX_EPOCH + 20_000 * day;
        let at = Instant::now();
        let due = |wall: SystemTime| {
            stored_certificate_due(&certificate(issued), ClockReading { wall, at }, 0.0) - at
        };
        assert_eq!(due(issued + 100 * day), Duration::ZERO, "ahead");
        assert_eq!(due(issued + 10 * day), 35 * day, "right again");
        assert_eq!(
            due(issued - 120 * day),
            165 * day,
            "issued by a clock that was ahead, or this one is behind"
        );
        let due = |wall: SystemTime| {
            new_certificate_due(&certificate(issued), ClockReading { wall, at }, 0.0) - at
        };
        assert_eq!(due(issued), 45 * day);
        assert_eq!(
            due(issued + 60 * day),
            24 * day,
            "issued by a clock that is behind, or this one is ahead"
        );
        assert_eq!(due(issued + 90 * day), RENEWAL_INTERVAL_MIN);
    }

    #[test]
    fn a_jump_of_the_wall_clock_is_detected() {
        let wall = SystemTime::UNIX_EPOCH;
        let at = Instant::now();
        let minute = Duration::from_secs(60);
        let before = ClockReading { wall, at };
        let was_set = |wall| before.was_set_before(ClockReading { wall, at: at + 10 * minute });
        assert!(!was_set(wall + 10 * minute) && !was_set(wall + 10 * minute + minute / 2));
        assert!(was_set(wall + 20 * minute) && was_set(wall));
    }

    #[test]
    fn retry_delays_double_up_to_the_maximum() {
        let delays: Vec<u64> =
            (1..=12).map(|n| retry_delay(n, &AGE_BACKOFF, 0.0).as_secs()).collect();
        assert_eq!(delays, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
        assert_eq!(retry_delay(1, &AGE_BACKOFF, 1.0), Duration::from_millis(2500));
        assert_eq!(retry_delay(u32::MAX, &ROLE_BACKOFF, 0.0), ROLE_BACKOFF.max_delay());
    }
}
