//! Creates and removes cluster networks, and allocates their subnets and VNIs.
//!
//! The search for a free subnet or VNI starts after that of the newest network, so released values
//! are reused late. A removed network is hidden at once and stays stored until no task has an
//! address on it. The allocator skips its VNI meanwhile, and its subnets while others are free. An
//! operator may request both explicitly.

use crate::pending_rollbacks::{ROLLBACK_HINT, list_rollback_users};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::{net::Ipv6Addr, sync::Arc, time::Duration};
use swarm_specs::predicates::{is_node_gone, needs_ingress};
use swarm_state::{Change, Guard, Key, Network, Object, State, Table};
use swarm_types::{
    IdSource, NetworkId, ServiceId, ServiceSpec, Subnet, TaskId, TaskState, Timestamp,
    VXLAN_ID_MAX, Version,
    validate::{CheckedNetwork, default_gateway, overlap},
};

/// Docker's default address pool.
const POOL_DEFAULT: &str = "10.0.0.0/8";
/// Docker's default prefix length for allocated subnets.
const SUBNET_SIZE_DEFAULT: u8 = 24;
const SUBNET_SIZE_IPV6: u8 = 64;
/// Docker counts from 4096. Its swarm may run on the same hosts, and may leave rules and devices
/// for its VNIs behind.
const VNIS: std::ops::RangeInclusive<u32> = (1 << 20)..=VXLAN_ID_MAX;
/// A removed network stays stored at least this long, because unreachable nodes may still carry it.
const REMOVED_RETENTION: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CreateNetworkError {
    #[error("network with name {0} already exists")]
    NameTaken(String),
    #[error("ingress network ({0}) is already present")]
    IngressPresent(NetworkId),
    #[error("invalid pool request: Pool overlaps with other one on this address space")]
    Overlap,
    #[error(
        "could not find an available, non-overlapping {0} address pool among the defaults to \
         assign to the network"
    )]
    NoSubnet(&'static str),
    #[error("vxlan id {vni} is already in use by network {name}")]
    VniTaken { vni: u32, name: String },
    #[error("no free vxlan id found")]
    NoVni,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NetworkInUse {
    #[error("network {0} is in use by service {1}")]
    Service(NetworkId, ServiceId),
    #[error("network {0} is in use by task {1}")]
    Task(NetworkId, TaskId),
    #[error("ingress network cannot be removed because service {0} depends on it")]
    Ingress(ServiceId),
    #[error("network {0} is in use by service {1}{ROLLBACK_HINT}")]
    Rollback(NetworkId, ServiceId),
}

/// Returns the id, guards and changes that create a network. Propose as `Actor::Operator`.
pub fn new_network(
    state: &State,
    checked: &CheckedNetwork,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(NetworkId, Vec<Guard>, Vec<Change>), CreateNetworkError> {
    let spec = checked.spec.clone();
    if state.network_named(&spec.name).is_some() {
        return Err(CreateNetworkError::NameTaken(spec.name));
    }
    if spec.ingress
        && let Some(present) = state.ingress()
    {
        return Err(CreateNetworkError::IngressPresent(present.id));
    }

    let (subnets, vni) =
        if spec.is_node_local() { (Vec::new(), 0) } else { allocate_overlay(state, checked)? };
    let id = NetworkId::from_random(ids.random());
    let network = Network {
        id,
        version: Version::default(),
        created_at: now,
        spec,
        subnets,
        vni,
        cursors: Vec::new(),
        quarantined: Default::default(),
        slot_addresses: Default::default(),
        removed_at: None,
    };

    // Two concurrent requests may choose the same subnet or VNI.
    let guards = vec![Guard::Unchanged(Table::Networks, state.changed(Table::Networks))];
    Ok((id, guards, vec![Change::create(Object::Network(Arc::new(network)))]))
}

/// Returns the subnets and the VNI of a new overlay network.
fn allocate_overlay(
    state: &State,
    checked: &CheckedNetwork,
) -> Result<(Vec<Subnet>, u32), CreateNetworkError> {
    let mut subnets = checked.subnets.clone();
    let taken = |subnet: &Subnet| {
        state
            .live_networks()
            .flat_map(|n| &n.subnets)
            .any(|other| overlap(&other.subnet, &subnet.subnet))
    };
    if subnets.iter().any(taken) {
        return Err(CreateNetworkError::Overlap);
    }

    if !subnets.iter().any(|s| s.subnet.addr().is_ipv4()) {
        let subnet = choose_subnet(state, &subnets, ipv4_pools(state))
            .ok_or(CreateNetworkError::NoSubnet("IPv4"))?;
        subnets.insert(0, with_default_gateway(subnet));
    }
    if checked.spec.ipv6_enabled && !subnets.iter().any(|s| s.subnet.addr().is_ipv6()) {
        let subnet = choose_subnet(state, &subnets, ipv6_pool(state))
            .ok_or(CreateNetworkError::NoSubnet("IPv6"))?;
        subnets.push(with_default_gateway(subnet));
    }

    let vni = match checked.vni {
        Some(vni) => match state.live_networks().find(|n| n.vni == vni) {
            Some(other) => {
                return Err(CreateNetworkError::VniTaken { vni, name: other.spec.name.clone() });
            }
            None => vni,
        },
        None => choose_vni(state).ok_or(CreateNetworkError::NoVni)?,
    };

    Ok((subnets, vni))
}

/// Returns the guards and changes that mark a network as removed. Tasks that are stopping may still
/// use it. Propose as `Actor::Operator`.
pub fn remove_network(
    state: &State,
    network: &Network,
    now: Timestamp,
) -> Result<(Vec<Guard>, Vec<Change>), NetworkInUse> {
    let id = network.id;
    let needs_network = |spec: &ServiceSpec| {
        if network.spec.ingress {
            needs_ingress(spec)
        } else {
            spec.task_template.networks.iter().any(|n| n.target == id.as_str())
        }
    };

    let user = state.services().find(|s| s.active_specs().any(|own| needs_network(&own.spec)));
    match user {
        Some(service) if network.spec.ingress => return Err(NetworkInUse::Ingress(service.id)),
        Some(service) => return Err(NetworkInUse::Service(id, service.id)),
        None => {}
    }

    let needs_or_names_network = |spec: &ServiceSpec| {
        needs_network(spec)
            || spec.task_template.networks.iter().any(|n| n.target == network.spec.name)
    };
    if let Some(service) = list_rollback_users(state, needs_or_names_network).first() {
        return Err(NetworkInUse::Rollback(id, service.id));
    }

    if !network.spec.ingress {
        let holders = state.addresses_of(id).filter_map(|(_, holder)| match holder {
            Key::Task(task) => state.task(task),
            _ => None,
        });
        // The tasks of a node-local network hold no addresses.
        let unindexed = if network.spec.is_node_local() {
            Some(state.tasks().filter(|t| t.attachments.iter().any(|a| a.network == id)))
        } else {
            None
        };
        // The planner is about to stop the tasks of a deleted service. The removal of a stack does
        // not wait for that. A node that is down cannot detach its containers.
        let is_active = |t: &&Arc<swarm_state::Task>| {
            let is_kept = t.service_id.is_none_or(|id| state.service(id).is_some());
            let is_lost = t.node_id.is_some_and(|node| is_node_gone(state, node));
            is_kept
                && !is_lost
                && t.desired_state <= TaskState::Running
                && t.status.state <= TaskState::Running
        };
        if let Some(task) = holders.chain(unindexed.into_iter().flatten()).find(is_active) {
            return Err(NetworkInUse::Task(id, task.id));
        }
    }

    let removed = Network { removed_at: Some(now), ..network.clone() };
    // The guard catches a service that starts to use the network. An attachment has its own guard
    // on the network's version.
    let guards = vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))];
    Ok((guards, vec![Change::update(Object::Network(Arc::new(removed)))]))
}

/// Deletes the removed networks that are unused and old enough. Returns the time of the next check.
pub(crate) fn delete_removed(
    state: &State,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Option<Timestamp> {
    let mut next_check = None;
    for network in state.networks() {
        let Some(removed_at) = network.removed_at else { continue };
        let until = removed_at.after(REMOVED_RETENTION);
        if state.addresses_of(network.id).next().is_some() {
            // The release of the last address triggers another pass.
            continue;
        }

        if until > now {
            next_check = Some(next_check.map_or(until, |other: Timestamp| other.min(until)));
        } else {
            changes.push(Change::delete(&Object::Network(Arc::clone(network))));
        }
    }

    next_check
}

fn with_default_gateway(subnet: IpNet) -> Subnet {
    Subnet {
        subnet,
        gateway: default_gateway(&subnet),
        range: None,
        reserved: std::collections::BTreeMap::new(),
    }
}

/// Returns the first subnet after that of the newest network that overlaps no network and contains
/// no node address. The subnets of removed networks come later. Their reuse is safe, because each
/// network has its own VNI and namespace. Those that a node routes come last.
fn choose_subnet(
    state: &State,
    requested: &[Subnet],
    all: impl Iterator<Item = IpNet> + Clone,
) -> Option<IpNet> {
    let taken: Vec<IpNet> =
        state.live_networks().flat_map(|n| &n.subnets).chain(requested).map(|s| s.subnet).collect();
    let released: Vec<IpNet> = state
        .networks()
        .filter(|n| n.removed_at.is_some())
        .flat_map(|n| &n.subnets)
        .map(|s| s.subnet)
        .collect();
    let nodes: Vec<std::net::IpAddr> = state
        .nodes()
        .filter_map(|n| n.data_path_addr.or_else(|| n.api.status.addr.parse().ok()))
        .collect();
    let is_free = |net: &IpNet| {
        !taken.iter().any(|t| overlap(t, net)) && !nodes.iter().any(|node| net.contains(node))
    };

    let pool_of = |net: &IpNet| {
        all.clone().next().is_some_and(|first| {
            first.prefix_len() == net.prefix_len() && first.addr().is_ipv4() == net.addr().is_ipv4()
        })
    };
    let newest_first = {
        let mut networks: Vec<&Arc<Network>> = state.networks().collect();
        networks.sort_by_key(|n| std::cmp::Reverse(n.created_at));
        networks
    };
    let last = newest_first.iter().flat_map(|n| &n.subnets).map(|s| s.subnet).find(pool_of);
    let following =
        last.into_iter().flat_map(|last| all.clone().skip_while(move |net| *net != last).skip(1));
    let mut free = following.chain(all.clone()).filter(is_free);

    let routed =
        IpNet::aggregate(&state.nodes().flat_map(|node| &node.host_subnets).copied().collect());
    // The merged subnets are sorted and disjoint.
    let is_routed = |net: &IpNet| {
        routed
            .get(routed.partition_point(|r| r.broadcast() < net.network()))
            .is_some_and(|r| overlap(r, net))
    };

    let is_fresh = |net: &IpNet| !released.iter().any(|other| overlap(other, net));
    let mut unrouted = free.clone().filter(|net| !is_routed(net));
    unrouted.clone().find(is_fresh).or_else(|| unrouted.next()).or_else(|| free.next())
}

/// Returns the subnets of the cluster's address pools, in order.
fn ipv4_pools(state: &State) -> impl Iterator<Item = IpNet> + Clone {
    let cluster = state.cluster();
    let size = cluster
        .and_then(|c| u8::try_from(c.api.subnet_size).ok())
        .filter(|size| *size > 0)
        .unwrap_or(SUBNET_SIZE_DEFAULT);
    let named = cluster.map_or(&[][..], |c| &c.api.default_addr_pool);
    let pools: Vec<Ipv4Net> = match named {
        [] => vec![POOL_DEFAULT.parse().expect("a subnet")],
        pools => pools.iter().filter_map(|pool| pool.parse().ok()).collect(),
    };

    pools
        .into_iter()
        .filter_map(move |pool| pool.trunc().subnets(size).ok())
        .flatten()
        .map(IpNet::V4)
}

/// Returns subnets of unique local addresses (RFC 4193). Their global id derives from the cluster
/// id.
fn ipv6_pool(state: &State) -> impl Iterator<Item = IpNet> + Clone {
    let id = state.cluster().map(|c| c.id().to_string()).unwrap_or_default();
    // FNV-1a gives the same hash on every manager and in every version.
    let hash = id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let global = u128::from(hash >> 24);

    (0..=u128::from(u16::MAX)).map(move |subnet| {
        let bits = 0xfd << 120 | global << 80 | subnet << 64;
        IpNet::V6(
            Ipv6Net::new(Ipv6Addr::from(bits), SUBNET_SIZE_IPV6).expect("a prefix of an address"),
        )
    })
}

/// Returns the first free VNI after that of the newest network.
fn choose_vni(state: &State) -> Option<u32> {
    let is_taken = |vni: &u32| state.networks().any(|n| n.vni == *vni);
    let newest = state
        .networks()
        .filter(|n| VNIS.contains(&n.vni))
        .max_by_key(|n| n.created_at)
        .map_or(*VNIS.end(), |n| n.vni);
    (newest + 1..=*VNIS.end()).chain(VNIS).find(|vni| !is_taken(vni))
}
