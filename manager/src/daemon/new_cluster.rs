//! Records the first objects of a new cluster: the cluster, this node and the ingress network.

use super::identity::{Identity, NewRootCa};
use crate::{ca, config::Config};
use anyhow::{Context, Result};
use std::{net::SocketAddr, sync::Arc};
use swarm_pki::{RootBundle, UnlockKey};
use swarm_protocol::InitFile;
use swarm_raft::{Member, RaftNode};
use swarm_state::{Autolock, Batch, Change, Node, Object, State};
use swarm_store::Leadership;
use swarm_types::{
    Actor, ClusterId, InitRequest, JoinTokens, NetworkCreate, Swarm, Timestamp, TlsInfo, Version,
    validate::check_network,
};

/// VXLAN port, address pool and subnet size when the operator names none.
const DATA_PATH_PORT_DEFAULT: u32 = 4789;
const ADDR_POOL_DEFAULT: &str = "10.0.0.0/8";
const SUBNET_SIZE_DEFAULT: u32 = 24;
/// Docker's name for the network of the routing mesh.
const INGRESS_NAME: &str = "ingress";

pub(super) async fn create_cluster(
    config: &Config,
    identity: &Identity,
    init: &InitFile,
    new_root: &NewRootCa,
    raft: &RaftNode,
) -> Result<()> {
    // The agent has checked all other settings. It cannot parse constraints.
    if let Some(proxy) = &init.request.spec.proxy {
        swarm_specs::parse_constraints(&proxy.constraints)
            .context("invalid constraint of the proxy")?;
    }

    raft.initialize(Member { node_id: identity.node_id, addr: config.advertise_addr.clone() })
        .await?;
    let store = raft.store();
    store.leadership().wait_for(Leadership::is_own).await.context("consensus stopped")?;
    if store.state().cluster().is_some() {
        return Ok(());
    }

    let now = crate::now();
    let mut cluster = swarm_state::Cluster {
        autolock: first_autolock(init),
        ..swarm_state::Cluster::new(
            new_swarm(identity.cluster_id, &init.request, &new_root.roots, now),
            new_root.ca_key.clone(),
        )
    };
    swarm_api::ensure_user_ca(&mut cluster).context("could not create the CA for users")?;

    let mut node = first_node(config, init, raft.raft_id);
    node.certificate_until =
        Timestamp::from_system(identity.stored.credentials.identity().not_after);
    node.key_digest = Some(identity.stored.credentials.key().digest());

    let mut changes = vec![
        Change::create(Object::Cluster(Arc::new(cluster))),
        Change::create(Object::Node(Arc::new(node))),
    ];
    let has_ipv6 = advertised_socket(config, init).is_some_and(|addr| addr.is_ipv6());
    changes.extend(ingress_network(&changes, has_ipv6, now)?);

    store
        .propose(Batch { by: Actor::Operator, guards: vec![], changes })
        .await
        .context("could not record the cluster")?;
    Ok(())
}

pub(super) fn first_node(config: &Config, init: &InitFile, raft_id: u64) -> Node {
    let mut node = ca::first_node(
        init.node_id,
        raft_id,
        &config.advertise_addr,
        init.request.availability,
        crate::now(),
    );
    node.api.description.hostname.clone_from(&init.hostname);
    node.host_subnets.clone_from(&init.host_subnets);
    node.api.status.addr =
        advertised_socket(config, init).map(|addr| addr.ip().to_string()).unwrap_or_default();
    node
}

/// If the manager advertises a host name, the agent has resolved it in the request.
fn advertised_socket(config: &Config, init: &InitFile) -> Option<SocketAddr> {
    config.advertise_addr.parse().or_else(|_| init.request.advertise_addr.parse()).ok()
}

fn first_autolock(init: &InitFile) -> Autolock {
    if !init.request.spec.encryption_config.auto_lock_managers {
        return Autolock::default();
    }

    Autolock { key: Some(UnlockKey::new(rand::random()).to_string()), version: 1 }
}

/// Plans the ingress network of the cluster that `initial` creates. With `ipv6` published ports
/// also listen on IPv6 addresses.
fn ingress_network(initial: &[Change], ipv6: bool, now: Timestamp) -> Result<Vec<Change>> {
    let mut state = State::default();
    state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes: initial.to_vec() }]);

    let ingress = NetworkCreate {
        name: INGRESS_NAME.into(),
        ingress: true,
        enable_ipv6: ipv6.then_some(true),
        ..NetworkCreate::default()
    };
    let checked = check_network(ingress).context("the ingress network")?;

    let planned =
        swarm_planner::allocator::new_network(&state, &checked, now, &mut rand::random::<[u8; 16]>);
    let (_, _, changes) = planned.context("could not create the ingress network")?;
    Ok(changes)
}

fn new_swarm(id: ClusterId, request: &InitRequest, roots: &RootBundle, now: Timestamp) -> Swarm {
    let info = roots.tls_info();
    let digest = roots.digest();
    let token = || swarm_pki::JoinToken::new(digest, rand::random()).to_string();
    let pools = &request.default_addr_pool;

    let mut spec = swarm_types::validate::complete_swarm(request.spec.clone());
    if let Some(proxy) = &mut spec.proxy {
        proxy.inherit(None);
    }

    Swarm {
        id,
        version: Version::default(),
        created_at: now,
        updated_at: now,
        spec,
        tls_info: TlsInfo {
            trust_root: info.trust_root,
            cert_issuer_subject: info.cert_issuer_subject,
            cert_issuer_public_key: info.cert_issuer_public_key,
        },
        root_rotation_in_progress: false,
        data_path_port: if request.data_path_port == 0 {
            DATA_PATH_PORT_DEFAULT
        } else {
            request.data_path_port
        },
        default_addr_pool: if pools.is_empty() {
            vec![ADDR_POOL_DEFAULT.into()]
        } else {
            pools.clone()
        },
        subnet_size: if request.subnet_size == 0 {
            SUBNET_SIZE_DEFAULT
        } else {
            request.subnet_size
        },
        join_tokens: Some(JoinTokens { worker: token(), manager: token() }),
    }
}
