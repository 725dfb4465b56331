//! The configuration of the reverse proxy as a node receives it, and the messages of the proxy's
//! control socket.

use crate::TaskLifecycle;
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::Ipv4Addr, sync::Arc, time::Duration};
use swarm_routing::Route;
use swarm_types::{
    NetworkId, NodeId, ProxySpec, ServiceId, TaskId, Timestamp, canary::CanaryCounts,
};

/// Everything that one proxy serves. It has private keys, so no node writes it to disk. Cheap to
/// clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProxyConfig {
    /// `enabled` says whether this node runs a proxy.
    pub spec: Arc<ProxySpec>,
    /// By [`Route::name`].
    pub routes: OrdMap<String, Arc<Route>>,
    pub tasks: OrdMap<TaskId, Arc<RoutedTask>>,
    pub canaries: OrdMap<ServiceId, Arc<RoutedCanary>>,
    /// The services that are about to serve again, so that a request without a task waits. A hold
    /// ends this long after the proxy has received its value. The awaited task may have no address
    /// yet, and is then not in `tasks`.
    pub holds: OrdMap<ServiceId, Duration>,
    /// By the lower-case name that the certificate serves: a host, a wildcard such as
    /// `*.example.com`, or an IP address. The empty name serves the clients that no other name
    /// matches.
    pub certificates: OrdMap<String, Arc<KeyedCertificate>>,
    /// By the lower-case name that the ACME server validates.
    pub challenges: OrdMap<String, Arc<Challenge>>,
}

/// The longest wait of one held request. It covers 10 s each for the old task's open requests, for
/// the default stop grace period and for a start.
pub const HOLD_MAX: Duration = Duration::from_secs(30);

/// A task of a service that a route leads to. It is listed from its assignment until it ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedTask {
    pub service: ServiceId,
    pub node: NodeId,
    /// The network of `address`. Subnets never overlap, so the address is unique in the cluster.
    pub network: NetworkId,
    pub address: Ipv4Addr,
    pub is_encrypted: bool,
    /// The TCP ports that the proxies may connect to.
    pub ports: BTreeSet<u16>,
    pub readiness: Readiness,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub lifecycle: TaskLifecycle,
}

/// The tasks of a service that get a set share of its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedCanary {
    /// A new value resets the counts.
    pub started: Timestamp,
    pub share_percent: u8,
    pub tasks: BTreeSet<TaskId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The task is running, healthy and desired to run.
    InService,
    /// A manager of the previous release sends the alias while the service has a hold.
    #[serde(alias = "Expected")]
    OutOfService,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedCertificate {
    /// PEM, the leaf first.
    pub chain: String,
    /// PEM.
    pub key: String,
}

impl fmt::Debug for KeyedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyedCertificate(redacted)")
    }
}

/// The response to a pending ACME challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// RFC 8555, section 8.3.
    Http01 { token: String, key_authorization: String },
    /// The certificate for the ALPN protocol `acme-tls/1` (RFC 8737).
    TlsAlpn01(KeyedCertificate),
}

/// The new and modified entries of a map, and `None` for each removed one.
pub type MapDelta<K, V> = Vec<(K, Option<V>)>;

/// Returns the changes that turn `old` into `new`. The cost follows the changes if one map derives
/// from the other.
#[must_use]
pub fn diff_maps<K: Ord + Clone, V: PartialEq + Clone>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
) -> MapDelta<K, V> {
    let to_entry = |item: DiffItem<'_, '_, K, V>| match item {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            (key.clone(), Some(value.clone()))
        }
        DiffItem::Remove(key, _) => (key.clone(), None),
    };
    old.diff(new).map(to_entry).collect()
}

pub fn patch_map<K: Ord + Clone, V: Clone>(
    map: &mut OrdMap<K, V>,
    delta: impl IntoIterator<Item = (K, Option<V>)>,
) {
    for (key, value) in delta {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

/// Changes to a [`ProxyConfig`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyDelta {
    pub spec: Option<Arc<ProxySpec>>,
    pub routes: MapDelta<String, Arc<Route>>,
    pub tasks: MapDelta<TaskId, Arc<RoutedTask>>,
    pub canaries: MapDelta<ServiceId, Arc<RoutedCanary>>,
    pub holds: MapDelta<ServiceId, Duration>,
    pub certificates: MapDelta<String, Arc<KeyedCertificate>>,
    pub challenges: MapDelta<String, Arc<Challenge>>,
}

impl ProxyConfig {
    /// The changes since [`ProxyConfig::default`] describe the whole configuration.
    #[must_use]
    pub fn changes_since(&self, old: &Self) -> ProxyDelta {
        ProxyDelta {
            spec: if self.spec == old.spec { None } else { Some(Arc::clone(&self.spec)) },
            routes: diff_maps(&old.routes, &self.routes),
            tasks: diff_maps(&old.tasks, &self.tasks),
            canaries: diff_maps(&old.canaries, &self.canaries),
            holds: diff_maps(&old.holds, &self.holds),
            certificates: diff_maps(&old.certificates, &self.certificates),
            challenges: diff_maps(&old.challenges, &self.challenges),
        }
    }

    pub fn apply(
        &mut self,
        ProxyDelta { spec, routes, tasks, canaries, holds, certificates, challenges }: ProxyDelta,
    ) {
        if let Some(spec) = spec {
            self.spec = spec;
        }
        patch_map(&mut self.routes, routes);
        patch_map(&mut self.tasks, tasks);
        patch_map(&mut self.canaries, canaries);
        patch_map(&mut self.holds, holds);
        patch_map(&mut self.certificates, certificates);
        patch_map(&mut self.challenges, challenges);
    }
}

/// [`ToProxy::Avoid`] expires after this time, so a stopped agent leaves no task avoided.
pub const AVOIDANCE_LEASE: Duration = Duration::from_secs(5);

/// A frame on the control socket, which accepts several connections at a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ToProxy {
    /// The first update of a connection applies to [`ProxyConfig::default`] and replaces the whole
    /// configuration. `seq` increases.
    Update {
        seq: u64,
        delta: ProxyDelta,
    },
    Metrics,
    RequestCounts,
    CanaryCounts,
    /// Makes exactly these tasks the last choice, because this node cannot reach theirs. It has no
    /// response.
    Avoid(BTreeSet<TaskId>),
}

swarm_types::impl_msgpack!(ToProxy);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromProxy {
    /// The first frame of a connection. It has the value of the flag `--launch-id`.
    Hello {
        launch_id: String,
    },
    /// The proxy serves the updates up to `seq`. The tasks that they took out of service have
    /// answered their requests, or had two seconds for it. `problems` tells the operator which
    /// parts of the current configuration the proxy cannot use.
    Applied {
        seq: u64,
        problems: Vec<String>,
        /// Each of these is also one of the `problems`.
        #[serde(default)]
        port_refusals: Vec<swarm_types::causes::PortRefusal>,
    },
    /// An OpenMetrics text.
    Metrics(String),
    /// Omits the routes without requests.
    RequestCounts(Vec<RequestCount>),
    CanaryCounts(Vec<(ServiceId, CanaryCounts)>),
}

swarm_types::impl_msgpack!(FromProxy);

/// The requests since the proxy first served a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCount {
    pub route: String,
    pub service: ServiceId,
    pub requests: u64,
    /// Responses with a status from 500 to 599.
    pub errors: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_task_of_the_previous_release_is_out_of_service() {
        let encoded = rmp_serde::to_vec("Expected").unwrap();

        assert_eq!(rmp_serde::from_slice::<Readiness>(&encoded).unwrap(), Readiness::OutOfService);
    }
}
