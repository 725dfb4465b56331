//! Tests the desired kernel state for given network views.

use super::*;
use std::sync::Arc;
use swarm_protocol::{NetworkEndpoint, NetworkService, NodeNetwork};
use swarm_types::{EndpointMode, NetworkId, PortConfig, PublishMode, TaskId, TunnelEndpoint};

/// Plans for a node without a NAT and without a narrow path.
fn plan(
    node: NodeId,
    view: &NetworkView,
    mtu: u32,
    tunnel: Result<LocalTunnel, String>,
) -> Result<Plan, PlanError> {
    super::plan(
        node,
        view,
        Underlay { address: data_path_identity(node, view)?.1, mtu },
        None,
        tunnel,
    )
}

fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Two nodes and one network with a task on each; the task on the second is not in service.
pub(crate) fn view(edit: impl FnOnce(&mut NetworkTable)) -> NetworkView {
    let id = NetworkId::from_random([9; 16]);
    let service = ServiceId::from_random([8; 16]);
    let endpoint = |n: u8, in_service| NetworkEndpoint {
        network: id,
        task: TaskId::from_random([n; 16]),
        addresses: vec![address(&format!("10.0.1.{}", n + 2))],
        node: node(n),
        service: Some(service),
        service_name: "web".into(),
        name: format!("web.{n}.x"),
        aliases: vec![],
        task_aliases: vec![],
        is_proxy_only: false,
        lifecycle: Default::default(),
        has_contested_address: false,
        in_service,
        host_ports: vec![],
    };
    let mut table = NetworkTable {
        network: NodeNetwork {
            id,
            name: "net".into(),
            subnets: vec![swarm_types::Subnet {
                subnet: "10.0.1.0/24".parse().expect("a subnet"),
                gateway: address("10.0.1.1"),
                range: None,
                reserved: BTreeMap::new(),
            }],
            vni: 4097,
            mtu: None,
            internal: false,
            ingress: false,
            attachable: false,
            api: None,
            encrypted: false,
            options: BTreeMap::new(),
        },
        endpoints: [endpoint(1, true), endpoint(2, false)]
            .map(|e| (e.task, e))
            .into_iter()
            .collect(),
        services: std::iter::once((
            service,
            NetworkService {
                is_guest: false,
                port_handover: None,
                network: id,
                service,
                name: "web".into(),
                aliases: vec![],
                mode: EndpointMode::Vip,
                vips: vec![address("10.0.1.2")],
                ports: vec![PortConfig {
                    published_port: 8080,
                    target_port: 80,
                    publish_mode: PublishMode::Ingress,
                    ..PortConfig::default()
                }],
            },
        ))
        .collect(),
    };
    edit(&mut table);
    let peer = |n: u8| {
        let tunnel = Some(TunnelEndpoint { public_key: [n; 32], port: 51_819 + u16::from(n) });
        DataPathNode {
            tunnel,
            ..DataPathNode::new(node(n), n.into(), address(&format!("192.0.2.{n}")))
        }
    };
    NetworkView {
        proxy: Default::default(),
        hosts: Default::default(),
        tables: BTreeMap::from([(id, Arc::new(table))]),
        nodes: Arc::new([peer(1), peer(2)].map(|p| (p.node, p)).into()),
        data_path_port: 0,
    }
}

fn only(plan: &Plan) -> &Network {
    only_in(&plan.desired.networks)
}

fn only_in(networks: &BTreeMap<String, Network>) -> &Network {
    networks.values().next().expect("a network")
}

fn end() -> Result<LocalTunnel, String> {
    Ok(LocalTunnel { key: PrivateKey::from_bytes([1; 32]), port: 51_820 })
}

#[test]
fn all_tasks_are_routed_but_only_those_in_service_are_backends() {
    let plan = plan(node(1), &view(|_| ()), 1500, end()).expect("plans");
    let v4 = |last: u8| address(&format!("10.0.1.{last}"));
    let network = only(&plan);
    assert_eq!((network.vni, network.mtu), (4097, 1450));
    assert_eq!(
        network.subnets,
        [Subnet { range: "10.0.1.0/24".parse().expect("a subnet"), gateway: v4(1) }]
    );
    assert_eq!(network.local, BTreeSet::from([v4(3)]));
    assert_eq!(network.remote, BTreeMap::from([(v4(4), 2)]));
    assert_eq!(network.services, BTreeMap::from([(v4(2), BTreeSet::from([v4(3)]))]));
    assert_eq!((plan.desired.node, plan.desired.data_port), (1, 4789));
    assert_eq!(plan.desired.nodes.keys().copied().collect::<Vec<_>>(), [2]);
    assert_eq!(plan.desired.mesh, None);
}

#[test]
fn the_ingress_network_publishes_ports() {
    let ingress = view(|table| table.network.ingress = true);
    let mesh = plan(node(1), &ingress, 1500, end()).expect("plans").desired.mesh.expect("a mesh");
    let published = &mesh.ports[&(Protocol::Tcp, 8080)];
    assert_eq!((published.target, published.backends.len()), (80, 1));
    assert_eq!(mesh.snat_address, None, "clients keep their addresses");
    let docker = view(|table| {
        table.network.ingress = true;
        table.network.options = [(OPTION_PRESERVE_CLIENT_IP.to_owned(), "false".to_owned())].into();
    });
    let desired = plan(node(1), &docker, 1500, end()).expect("plans").desired;
    assert_eq!(desired.mesh.expect("a mesh").snat_address, Some(desired.vtep));
}

#[test]
fn a_handover_withholds_a_port_or_overrides_docker() {
    let overrides_docker = |port_handover| {
        let ingress = view(|table| {
            table.network.ingress = true;
            table.services = table
                .services
                .iter()
                .map(|(id, old)| (*id, NetworkService { port_handover, ..(**old).clone() }))
                .collect();
        });
        assert_eq!(port_handovers(&ingress).into_values().next(), port_handover);
        let mesh =
            plan(node(1), &ingress, 1500, end()).expect("plans").desired.mesh.expect("a mesh");
        mesh.ports.get(&(Protocol::Tcp, 8080)).map(|port| port.overrides_docker)
    };
    assert_eq!(
        [None, Some(PortHandover::Standby), Some(PortHandover::Override)].map(overrides_docker),
        [Some(false), None, Some(true)]
    );
}

#[test]
fn host_ports_are_published_only_on_the_tasks_node() {
    let port = |published_port| PortConfig {
        published_port,
        target_port: 81,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let ingress = view(|table| {
        table.network.ingress = true;
        let published = |endpoint: &Arc<NetworkEndpoint>| NetworkEndpoint {
            in_service: true,
            host_ports: vec![port(8081)],
            ..(**endpoint).clone()
        };
        table.endpoints = table
            .endpoints
            .iter()
            .map(|(task, endpoint)| (*task, Arc::new(published(endpoint))))
            .collect();
    });
    for (n, last) in [(1, 3), (2, 4)] {
        let mesh =
            plan(node(n), &ingress, 1500, end()).expect("plans").desired.mesh.expect("a mesh");
        let own = PublishedPort::new(81, BTreeSet::from([address(&format!("10.0.1.{last}"))]));
        assert_eq!(mesh.ports[&(Protocol::Tcp, 8081)], own);
        assert_eq!(mesh.ports[&(Protocol::Tcp, 8080)].backends.len(), 2);
    }
}

#[test]
fn the_tunnel_needs_a_key_and_includes_only_sharing_nodes() {
    let encrypted = view(|table| table.network.encrypted = true);
    let without = plan(node(1), &encrypted, 1500, Err("no key".into())).expect("plans");
    assert_eq!((without.desired.tunnel, without.key_error), (None, Some("no key".into())));
    assert!(only_in(&without.desired.networks).encrypted);

    let with = plan(node(1), &encrypted, 1500, end()).expect("plans");
    let tunnel = with.desired.tunnel.as_ref().expect("a tunnel");
    assert_eq!((only(&with).mtu, tunnel.mtu, with.key_error.clone()), (1370, 1420, None));
    let peer = TunnelPeer {
        public_key: [2; 32],
        endpoint: "192.0.2.2:51821".parse().expect("an address"),
        is_behind_nat: false,
        needs_keepalive: false,
    };
    assert_eq!(tunnel.peers, BTreeMap::from([(2, peer)]));
    // A node without a task on the network is not a peer, except on the ingress network.
    let alone = |ingress: bool| {
        let alone = view(|table| {
            (table.network.encrypted, table.network.ingress) = (true, ingress);
            table.endpoints.remove(&TaskId::from_random([2; 16]));
        });
        plan(node(1), &alone, 1500, end())
            .expect("plans")
            .desired
            .tunnel
            .expect("a tunnel")
            .peers
            .len()
    };
    assert_eq!((alone(false), alone(true)), (0, 1));
    // Without an encrypted network there is no tunnel.
    assert_eq!(plan(node(1), &view(|_| ()), 1500, end()).expect("plans").desired.tunnel, None);
}

#[test]
fn the_operators_mtu_wins_over_the_device() {
    let plan =
        plan(node(1), &view(|table| table.network.mtu = Some(1400)), 9000, end()).expect("plans");
    assert_eq!(only(&plan).mtu, 1350);
}

#[test]
fn planning_fails_without_a_data_path_index() {
    assert_eq!(plan(node(7), &view(|_| ()), 1500, end()), Err(PlanError::NotInDataPath));
}

/// A dual-stack network with three subnets.
fn dual(mtu: Option<u32>) -> NetworkView {
    view(|table| {
        let subnet = |range: &str, gateway: &str| swarm_types::Subnet {
            subnet: range.parse().expect("a subnet"),
            gateway: address(gateway),
            range: None,
            reserved: BTreeMap::new(),
        };
        table
            .network
            .subnets
            .extend([subnet("10.0.9.0/24", "10.0.9.1"), subnet("fd00::/64", "fd00::1")]);
        table.network.mtu = mtu;
        let endpoint = |(old, last): (&Arc<NetworkEndpoint>, u8)| {
            let addresses =
                old.addresses.iter().copied().chain([address(&format!("fd00::{last}"))]).collect();
            (old.task, NetworkEndpoint { addresses, ..(**old).clone() })
        };
        table.endpoints = table.endpoints.values().zip(3..).map(endpoint).collect();
        let service = |old: &Arc<NetworkService>| {
            let vips = old.vips.iter().copied().chain([address("fd00::2")]).collect();
            (old.service, NetworkService { vips, ..(**old).clone() })
        };
        table.services = table.services.values().map(service).collect();
    })
}

#[test]
fn vips_have_backends_of_the_same_family() {
    let plan = plan(node(1), &dual(None), 1500, end()).expect("plans");
    let network = only(&plan);
    assert_eq!(network.subnets.len(), 3);
    assert_eq!(
        network.remote.keys().copied().collect::<Vec<_>>(),
        [address("10.0.1.4"), address("fd00::4")]
    );
    let to = |task| BTreeSet::from([address(task)]);
    assert_eq!(
        network.services,
        BTreeMap::from([
            (address("10.0.1.2"), to("10.0.1.3")),
            (address("fd00::2"), to("fd00::3"))
        ])
    );
}

#[test]
fn a_network_whose_packets_are_too_small_for_ipv6_is_refused() {
    let refused = plan(node(1), &dual(Some(1329)), 1500, end()).expect("plans").refused;
    assert_eq!(
        refused.values().collect::<Vec<_>>(),
        ["network net has an MTU of 1279 bytes on this node, and IPv6 needs 1280"]
    );
    assert!(plan(node(1), &dual(Some(1330)), 1500, end()).expect("plans").refused.is_empty());
}

#[test]
fn nodes_of_the_other_address_family_are_unreachable() {
    let mut view = view(|_| ());
    for peer in Arc::make_mut(&mut view.nodes).values_mut() {
        peer.vtep = address(&format!("2001:db8::{}", peer.index));
    }
    let over_ipv6 = plan(node(1), &view, 1500, end()).expect("plans");
    assert_eq!(
        (only(&over_ipv6).mtu, over_ipv6.desired.nodes.len(), &over_ipv6.unreachable_warning),
        (1430, 1, &None)
    );
    Arc::make_mut(&mut view.nodes).get_mut(&node(2)).expect("a node").vtep = address("192.0.2.2");
    let mixed = plan(node(1), &view, 1500, end()).expect("plans");
    assert!(mixed.desired.nodes.is_empty());
    let reason = mixed.unreachable_warning.expect("a reason");
    assert_eq!(
        reason,
        "cluster networks on 2001:db8::1 cannot reach nodes with an address like 192.0.2.2 (1 nodes): all need IPv4, or all IPv6"
    );
}

#[test]
fn tasks_of_another_agent_on_this_host_are_out_of_reach() {
    let mut view = view(|table| {
        let in_service = |old: &Arc<NetworkEndpoint>| {
            (old.task, NetworkEndpoint { in_service: true, ..(**old).clone() })
        };
        table.endpoints = table.endpoints.values().map(in_service).collect();
    });
    let own = view.nodes[&node(1)].vtep;
    Arc::make_mut(&mut view.nodes).get_mut(&node(2)).expect("a node").vtep = own;
    let plan = plan(node(1), &view, 1500, end()).expect("plans");
    assert!(plan.desired.nodes.is_empty());
    assert_eq!(
        only(&plan).services,
        BTreeMap::from([(address("10.0.1.2"), BTreeSet::from([address("10.0.1.3")]))])
    );
    let reason = plan.unreachable_warning.clone().expect("a reason");
    assert!(
        reason.ends_with(&format!(
            "node {}, which has the same address {own}; remove that node if it is gone",
            node(2)
        )),
        "{reason}"
    );
}

#[test]
fn a_node_that_claims_the_address_of_a_peer_does_not_displace_it() {
    let mut view = view(|_| ());
    let honest = plan(node(1), &view, 1500, end()).expect("plans").desired;
    let copy = DataPathNode::new(node(3), 3, view.nodes[&node(2)].vtep);
    Arc::make_mut(&mut view.nodes).insert(node(3), copy);
    let desired = plan(node(1), &view, 1500, end()).expect("plans").desired;
    assert_eq!((&desired.nodes[&2], &desired.networks), (&honest.nodes[&2], &honest.networks));
}

#[test]
fn a_proxy_reaches_the_task_of_an_encrypted_network_only_through_the_tunnel() {
    let mut view = view(|table| {
        table.network.encrypted = true;
        table.endpoints.clear();
    });
    let task = swarm_protocol::proxy::RoutedTask {
        service: ServiceId::from_random([1; 16]),
        node: node(1),
        network: *view.tables.keys().next().expect("a network"),
        address: [10, 0, 1, 3].into(),
        is_encrypted: true,
        ports: [80].into(),
        readiness: swarm_protocol::proxy::Readiness::InService,
        lifecycle: Default::default(),
    };
    view.proxy.tasks.insert(TaskId::from_random([3; 16]), Arc::new(task));
    let desired = |n, view: &NetworkView| plan(node(n), view, 1500, end()).expect("plans").desired;
    let peers = |n, view: &NetworkView| {
        Vec::from_iter(desired(n, view).tunnel.expect("a tunnel").peers.into_keys())
    };
    assert!(peers(1, &view).is_empty(), "a node without a proxy is no peer");
    Arc::make_mut(&mut view.nodes).get_mut(&node(2)).expect("a node").runs_proxy = true;
    assert_eq!(peers(1, &view), [2]);
    view.tables.clear();
    assert_eq!(peers(2, &view), [1]);
    let routes = |is_encrypted| {
        desired(2, &view).networks[swarm_dataplane::transit_id(is_encrypted)].remote.len()
    };
    assert_eq!([false, true].map(routes), [0, 1]);
}

#[test]
fn encryption_and_a_narrow_path_shrink_packets_and_never_refuse_a_network() {
    for (encrypts_all, path_mtu, expected) in [
        (false, None, (1450, None)),
        (false, Some(1400), (1350, Some(1350))),
        (true, None, (1370, Some(1370))),
        (true, Some(1400), (1280, Some(1270))),
    ] {
        let mut view = dual(None);
        Arc::make_mut(&mut view.nodes)
            .values_mut()
            .for_each(|node| node.encrypts_all = encrypts_all);
        let desired = super::plan(
            node(1),
            &view,
            Underlay { address: address("192.0.2.1"), mtu: 1500 },
            path_mtu,
            end(),
        )
        .expect("plans")
        .desired;
        let network = desired.networks.values().next().expect("a network");
        assert_eq!((network.encrypted, (network.mtu, network.tcp_mtu)), (encrypts_all, expected));
    }
}

#[test]
fn only_a_node_behind_a_nat_sends_keepalives() {
    for (local, is_behind_nat, expected) in
        [("192.0.2.1", false, false), ("192.0.2.1", true, true), ("192.168.0.9", false, true)]
    {
        let mut view = view(|table| table.network.encrypted = true);
        Arc::make_mut(&mut view.nodes).get_mut(&node(1)).expect("the node").is_behind_nat =
            is_behind_nat;
        let plan = super::plan(
            node(1),
            &view,
            Underlay { address: address(local), mtu: 1500 },
            None,
            end(),
        )
        .expect("plans");
        assert_eq!(plan.desired.tunnel.expect("a tunnel").peers[&2].needs_keepalive, expected);
    }
}
