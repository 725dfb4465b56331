//! Checks the stored logins and the credentials of services with their registries. The results stay
//! in memory, so a check writes nothing.

use super::driver::{Controller, LeaderTerm, PassResult};
use futures_util::future::join_all;
use std::{collections::HashMap, sync::Arc, time::Duration};
use swarm_access::login_for_service;
use swarm_admission::registries::{LocalEngine, LoginVerdict, check_login};
use swarm_deploy::repository_of;
use swarm_health::{LoginFailure, LoginOwner};
use swarm_nodes::registries::current_credentials;
use swarm_state::{Event, Key, Object, RegistryLogin, Service, State};
use swarm_types::{RegistryAuth, Timestamp};
use tokio::{sync::watch, time::Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The expired token of a service does not recover, and registries block an address after many
/// refusals.
const REFUSED_SERVICE_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause between two checks for services, for the same reason. Each CI job may have left
/// another token.
const SERVICE_PAUSE: Duration = Duration::from_secs(10);
const LOGINS_PER_PASS_MAX: usize = 16;

/// Services with the same credentials share a check.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Credentials {
    registry: String,
    auth: Arc<RegistryAuth>,
    /// The version of a stored login, so that a repeated login is checked again. `None` for the
    /// credentials of a service.
    login_index: Option<u64>,
}

struct Check {
    due_at: Instant,
    /// The start of the failures, and the last reason.
    failure: Option<(Timestamp, String)>,
}

pub(super) struct RegistryLogins {
    engine: LocalEngine,
    failures_tx: watch::Sender<Vec<LoginFailure>>,
    checks: HashMap<Credentials, Check>,
    next_service_at: Instant,
}

impl RegistryLogins {
    pub(super) fn new(engine: LocalEngine, failures_tx: watch::Sender<Vec<LoginFailure>>) -> Self {
        Self { engine, failures_tx, checks: HashMap::new(), next_service_at: Instant::now() }
    }

    /// Returns the stored logins that are due, and the service's credentials that have waited
    /// longest. New ones come first.
    fn take_due(&mut self, owners: &[(LoginOwner, Credentials)]) -> Vec<Credentials> {
        let now = Instant::now();
        let due_at =
            |credentials: &Credentials| self.checks.get(credentials).map(|check| check.due_at);
        let mut due: Vec<_> = owners
            .iter()
            .map(|(_, credentials)| credentials)
            .filter(|credentials| due_at(credentials).is_none_or(|at| at <= now))
            .cloned()
            .collect();
        due.sort_by_key(due_at);

        let of_service = if self.next_service_at <= now {
            due.iter().find(|credentials| credentials.login_index.is_none()).cloned()
        } else {
            None
        };
        if of_service.is_some() {
            self.next_service_at = now + SERVICE_PAUSE;
        }

        due.into_iter()
            .filter(|credentials| credentials.login_index.is_some())
            .take(LOGINS_PER_PASS_MAX)
            .chain(of_service)
            .collect()
    }

    /// A registry that does not respond changes no verdict.
    fn record(&mut self, credentials: Credentials, verdict: LoginVerdict) {
        let earlier = self.checks.remove(&credentials).and_then(|check| check.failure);
        let failure = match verdict {
            LoginVerdict::Accepted => None,
            LoginVerdict::Refused(reason) => {
                Some((earlier.map_or_else(crate::now, |(since, _)| since), reason))
            }
            LoginVerdict::Unknown(reason) => {
                tracing::debug!(registry = credentials.registry, reason, "could not check a login");
                earlier
            }
        };

        let interval = if failure.is_some() && credentials.login_index.is_none() {
            REFUSED_SERVICE_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        self.checks.insert(credentials, Check { due_at: Instant::now() + interval, failure });
    }

    fn publish(&self, owners: &[(LoginOwner, Credentials)]) {
        let failures = owners.iter().filter_map(|(owner, credentials)| {
            let (since, error) = self.checks.get(credentials)?.failure.clone()?;
            Some(LoginFailure {
                owner: owner.clone(),
                registry: credentials.registry.clone(),
                error,
                since,
            })
        });
        self.failures_tx.send_replace(failures.collect());
    }
}

impl Controller for RegistryLogins {
    const NAME: &str = "registry logins";
    const PAUSE: Duration = Duration::from_millis(500);

    fn wakes_on(&self, event: &Event) -> bool {
        let auth =
            |object: &Option<Object>| object.as_ref()?.as_service()?.current.registry_auth.clone();
        matches!(event.key, Key::RegistryLogin(_)) || auth(&event.old) != auth(&event.new)
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let owners = list_credentials(&term.store.state());
        self.checks = owners
            .iter()
            .filter_map(|(_, credentials)| self.checks.remove_entry(credentials))
            .collect();
        self.publish(&owners);

        let due = self.take_due(&owners);
        let verdicts =
            join_all(due.iter().map(|credentials| check(&self.engine, credentials))).await;
        for (credentials, verdict) in due.into_iter().zip(verdicts) {
            self.record(credentials, verdict);
        }
        self.publish(&owners);

        Ok((!owners.is_empty()).then_some(SERVICE_PAUSE))
    }
}

/// Omits the credentials of a service that has a stored login, because they are only its fallback.
fn list_credentials(state: &State) -> Vec<(LoginOwner, Credentials)> {
    let of_logins = state.access().registry_logins().map(credentials_of_login);
    let of_services = state.services().filter_map(|service| credentials_of_service(state, service));
    of_logins.chain(of_services).collect()
}

fn credentials_of_login(login: &Arc<RegistryLogin>) -> (LoginOwner, Credentials) {
    let credentials = Credentials {
        registry: login.registry.clone(),
        auth: Arc::clone(&login.auth),
        login_index: Some(login.version.index),
    };
    (LoginOwner::of(login), credentials)
}

fn credentials_of_service(state: &State, service: &Service) -> Option<(LoginOwner, Credentials)> {
    let spec = &service.current.spec;
    let auth = service.current.registry_auth.clone()?;
    if login_for_service(state, spec).is_some() {
        return None;
    }

    let registry = repository_of(spec)?.0;
    Some((LoginOwner::Service(service.id), Credentials { registry, auth, login_index: None }))
}

async fn check(
    engine: &LocalEngine,
    Credentials { registry, auth, login_index }: &Credentials,
) -> LoginVerdict {
    // The credentials that a client has sent must not name a helper.
    if login_index.is_none() {
        return check_login(engine, registry, auth).await;
    }

    match current_credentials(registry, auth).await {
        Ok(auth) => check_login(engine, registry, &auth).await,
        Err(error) => LoginVerdict::Refused(error.to_string()),
    }
}
