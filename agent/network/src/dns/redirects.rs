//! Gives cluster names to the containers whose DNS server is not a gateway of their networks: those
//! that joined their first cluster network after their creation, and those that have left the
//! network of their server.
//!
//! A *mixed* container needs a redirect too. It also has a network of the engine, and the embedded
//! resolver would answer `web` from that bridge before it asks the agent about the overlay.
//!
//! The redirects follow the driver's endpoints. dockerd 20.10 creates the namespace of a starting
//! container after its last driver call, so the loop polls for that namespace while dockerd
//! configures it.

use super::{DnsService, gateways};
use crate::{
    config::NetworkConfig,
    driver_state::{DriverState, Endpoint},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use swarm_dataplane::{
    Error,
    dns::{EMBEDDED_RESOLVER, Redirect, RedirectListener, remove_redirect},
};
use swarm_types::{NetworkId, error_chain::chain};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

/// Much shorter than the time that dockerd needs between creating a namespace and starting its
/// process.
const NAMESPACE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// After this time only the periodic pass finds the namespace.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(30);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct DnsRedirects {
    dns: Arc<DnsService>,
    state: Arc<Mutex<DriverState>>,
    config: watch::Receiver<NetworkConfig>,
    /// By the path of the container's namespace. The lock also serializes the changes.
    active: Mutex<BTreeMap<PathBuf, (Redirect, RedirectListener)>>,
    namespace_expected: Notify,
}

impl DnsRedirects {
    pub(crate) fn new(
        dns: Arc<DnsService>,
        state: Arc<Mutex<DriverState>>,
        config: watch::Receiver<NetworkConfig>,
    ) -> Arc<Self> {
        Arc::new(Self {
            dns,
            state,
            config,
            active: Mutex::default(),
            namespace_expected: Notify::new(),
        })
    }

    /// Updates the redirect of the endpoint's container after the endpoint has joined or left.
    pub(crate) async fn on_endpoint_changed(self: &Arc<Self>, id: &str) {
        let endpoint =
            self.state.lock().unwrap_or_else(PoisonError::into_inner).endpoints().get(id).cloned();
        let Some(endpoint) = endpoint else { return };
        let Some(resolver) = resolver_of(&endpoint) else { return };
        let Some(container) = endpoint.sandbox.clone() else { return };

        // The rules of a previous agent would keep the container from the embedded resolver.
        let is_mixed = is_mixed(
            &endpoint,
            self.state.lock().unwrap_or_else(PoisonError::into_inner).mixed_containers(),
        );
        let may_have_rules = resolver == EMBEDDED_RESOLVER || is_mixed;
        let inherited = if may_have_rules { Some(container) } else { None };
        let has_all_namespaces = self.reconcile(inherited).await;
        if !has_all_namespaces {
            self.namespace_expected.notify_one();
        }
    }

    /// Runs until the config's channel closes.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut config_rx = self.config.clone();
        if config_rx.wait_for(|config| !matches!(config, NetworkConfig::Unknown)).await.is_err() {
            return;
        }

        let mut poll_until = Instant::now();
        loop {
            let is_waiting = !self.reconcile(None).await && Instant::now() < poll_until;
            let pause = if is_waiting { NAMESPACE_POLL_INTERVAL } else { RECONCILE_INTERVAL };

            tokio::select! {
                () = self.namespace_expected.notified() => {
                    poll_until = Instant::now() + NAMESPACE_TIMEOUT;
                }
                () = sleep(pause) => {}
            }
        }
    }

    /// Returns `false` if a namespace does not exist yet. The container `inherited` may have rules
    /// without being in `active`.
    pub(crate) async fn reconcile(self: &Arc<Self>, inherited: Option<PathBuf>) -> bool {
        let this = Arc::clone(self);
        let reconciled =
            tokio::task::spawn_blocking(move || this.ensure_redirects(inherited)).await;
        reconciled
            .inspect_err(
                |error| tracing::warn!(%error, "could not redirect the DNS queries of containers"),
            )
            .unwrap_or(true)
    }

    fn ensure_redirects(&self, inherited: Option<PathBuf>) -> bool {
        let mut active = self.active.lock().unwrap_or_else(PoisonError::into_inner);
        let view =
            self.config.borrow().member().map(|member| member.view.clone()).unwrap_or_default();
        let is_gateway = |network, address| {
            view.tables.get(&network).is_some_and(|table| gateways(table).contains(&address))
        };
        let desired = {
            let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            plan_redirects(state.endpoints().values(), state.mixed_containers(), is_gateway)
        };

        let warn = |container: &Path, error: Error| {
            tracing::warn!(
                namespace = %container.display(),
                error = %chain(&error),
                "could not change the DNS redirect of a container"
            );
        };
        let obsolete: BTreeSet<_> = active
            .keys()
            .cloned()
            .chain(inherited)
            .filter(|container| !desired.contains_key(container))
            .collect();
        for container in obsolete {
            match remove_redirect(&container) {
                Ok(()) => drop(active.remove(&container)),
                Err(error) => warn(&container, error),
            }
        }

        let mut has_all_namespaces = true;
        for (container, redirect) in desired {
            if active.get(&container).is_some_and(|(loaded, _)| *loaded == redirect) {
                continue;
            }
            match self.dns.server.redirect(&container, redirect.clone()) {
                Ok(Some(listener)) => drop(active.insert(container, (redirect, listener))),
                Ok(None) => has_all_namespaces = false,
                Err(error) => warn(&container, error),
            }
        }
        has_all_namespaces
    }
}

#[cfg(test)]
impl DnsRedirects {
    /// For tests of a driver whose containers have no namespace.
    pub(crate) fn without_config(state: &Arc<Mutex<DriverState>>) -> Arc<Self> {
        let dns = DnsService::new(
            swarm_dataplane::Prefix::of("redirects"),
            "/nonexistent".into(),
            Arc::default(),
        );
        Self::new(Arc::new(dns), Arc::clone(state), watch::Sender::default().subscribe())
    }
}

fn resolver_of(endpoint: &Endpoint) -> Option<IpAddr> {
    endpoint.attachment.as_ref()?.request.resolver
}

fn is_mixed(endpoint: &Endpoint, mixed_containers: &BTreeMap<String, String>) -> bool {
    let attachment = endpoint.attachment.as_ref();
    attachment
        .is_some_and(|attachment| mixed_containers.contains_key(&attachment.request.container))
}

/// Returns the redirects by the path of the container's namespace.
fn plan_redirects<'a>(
    endpoints: impl Iterator<Item = &'a Endpoint>,
    mixed_containers: &BTreeMap<String, String>,
    is_gateway: impl Fn(NetworkId, IpAddr) -> bool,
) -> BTreeMap<PathBuf, Redirect> {
    let mut by_container = BTreeMap::<&PathBuf, Vec<&Endpoint>>::new();
    for endpoint in endpoints.filter(|endpoint| endpoint.joined.is_some()) {
        if let Some(container) = &endpoint.sandbox {
            by_container.entry(container).or_default().push(endpoint);
        }
    }

    let mut redirects = BTreeMap::new();
    for (container, endpoints) in by_container {
        let with_resolver =
            endpoints.iter().find_map(|endpoint| Some((resolver_of(endpoint)?, endpoint)));
        let Some((resolver, first)) = with_resolver else { continue };

        let reaches_gateway =
            endpoints.iter().any(|endpoint| is_gateway(endpoint.network, resolver));
        let is_mixed = endpoints.iter().any(|endpoint| is_mixed(endpoint, mixed_containers));
        let resolver = match (reaches_gateway, is_mixed) {
            (false, _) => resolver,
            (true, true) => EMBEDDED_RESOLVER,
            // The embedded resolver passes each name of the cluster on to the agent's server.
            (true, false) => continue,
        };

        let redirect =
            Redirect { resolver, client: (first.network.to_string(), first.address.into()) };
        redirects.insert(container.clone(), redirect);
    }
    redirects
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AttachRequest, driver_state::Attachment};
    use swarm_types::TaskId;

    #[test]
    fn only_a_container_that_reaches_no_gateway_or_is_mixed_gets_a_redirect() {
        let network = |number: u8| NetworkId::from_random([number; 16]);
        let gateway = |number: u8| IpAddr::from([10, 0, number, 1]);
        let endpoint = |number: u8, resolver: Option<IpAddr>, is_joined: bool| Endpoint {
            network: network(number),
            address: [10, 0, number, 5].into(),
            ipv6: None,
            mac: [0; 6],
            interface: None,
            sandbox: Some("/container".into()),
            joined: is_joined.then_some(1),
            attachment: Some(Attachment {
                task: TaskId::from_random([number; 16]),
                addresses: vec![],
                request: AttachRequest { resolver, ..AttachRequest::default() },
            }),
        };
        let first = Some(gateway(1));
        let embedded = Some(EMBEDDED_RESOLVER);
        let mixed_containers = BTreeMap::from([("mixed".to_owned(), "id".to_owned())]);
        let mut on_bridge = endpoint(2, Some(gateway(2)), true);
        on_bridge.attachment.as_mut().unwrap().request.container = "mixed".to_owned();

        for (case, endpoints, expected) in [
            (
                "created on its networks",
                vec![endpoint(2, first, true), endpoint(1, first, true)],
                None,
            ),
            (
                "left the network of its server",
                vec![endpoint(1, first, false), endpoint(2, first, true)],
                first,
            ),
            ("also on a bridge", vec![on_bridge], embedded),
            ("connected later", vec![endpoint(2, embedded, true)], embedded),
            ("disconnected again", vec![endpoint(2, embedded, false)], None),
            ("unknown server", vec![endpoint(2, None, true)], None),
        ] {
            let planned = plan_redirects(endpoints.iter(), &mixed_containers, |id, address| {
                (1..=2).any(|n| (network(n), gateway(n)) == (id, address))
            });
            let expected = expected.map(|resolver| Redirect {
                resolver,
                client: (network(2).to_string(), [10, 0, 2, 5].into()),
            });
            assert_eq!(planned.into_values().next(), expected, "{case}");
        }
    }
}
