//! Tests that the tasks of one host get distinct port numbers.

use super::*;
use std::collections::BTreeMap;
use swarm_protocol::NodeNetwork;
use swarm_types::NetworkId;

fn node() -> NodeId {
    NodeId::from_random([1; 16])
}

fn task(address: Ipv4Addr) -> TaskId {
    let mut id = [0; 16];
    id[..4].copy_from_slice(&address.octets());
    TaskId::from_random(id)
}

fn port(published_port: u32) -> PortConfig {
    PortConfig { published_port, target_port: 80, ..PortConfig::default() }
}

fn mesh() -> NetworkTable {
    let network = NodeNetwork {
        id: NetworkId::from_random([9; 16]),
        name: "ingress".into(),
        subnets: vec![],
        vni: 4096,
        mtu: None,
        internal: false,
        ingress: true,
        attachable: false,
        api: None,
        encrypted: false,
        options: BTreeMap::new(),
    };
    NetworkTable::new(network)
}

fn add_task(mesh: &mut NetworkTable, address: Ipv4Addr, host_ports: Vec<PortConfig>) {
    let endpoint = NetworkEndpoint {
        network: mesh.network.id,
        task: task(address),
        addresses: vec![address.into()],
        node: node(),
        service: None,
        service_name: String::new(),
        name: address.to_string(),
        aliases: vec![],
        task_aliases: vec![],
        is_proxy_only: false,
        lifecycle: Default::default(),
        has_contested_address: false,
        in_service: true,
        host_ports,
    };
    mesh.endpoints.insert(endpoint.task, Arc::new(endpoint));
}

fn numbers(mesh: &NetworkTable, address: Ipv4Addr) -> Vec<u32> {
    let ports =
        assign_host_ports(task(address), address, node(), mesh, [port(0), port(8080), port(0)]);
    ports.into_iter().map(|port| port.published_port).collect()
}

#[test]
fn tasks_in_a_small_subnet_get_distinct_ports() {
    let all: Vec<_> = (1..=254)
        .flat_map(|last| numbers(&mesh(), Ipv4Addr::new(10, 0, 0, last)))
        .filter(|number| *number != 8080)
        .collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 2 * 254);
    assert!(all.iter().all(|number| (FIRST_PORT..=65_535).contains(number)), "{all:?}");
}

#[test]
fn tasks_that_prefer_the_same_block_get_distinct_ports() {
    // These addresses all prefer the same block.
    let addresses: Vec<_> = (1..=5)
        .map(|n| Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 1, 0, 0)) + n * BLOCKS))
        .collect();
    let mut running = mesh();
    let mut starting = mesh();
    for address in &addresses {
        add_task(&mut starting, *address, vec![port(0), port(8080), port(0)]);
    }
    let mut seen = BTreeSet::new();
    for address in &addresses {
        let own = numbers(&running, *address);
        assert_eq!(numbers(&starting, *address), own);
        assert!(
            own[0] != own[2] && seen.insert(own[0]) && seen.insert(own[2]),
            "{own:?} of {seen:?}"
        );
        add_task(&mut running, *address, own.into_iter().map(port).collect());
    }
    // A task does not get a port that another task specified explicitly.
    let first = numbers(&mesh(), addresses[0])[0];
    add_task(&mut running, Ipv4Addr::new(10, 1, 0, 1), vec![port(first)]);
    assert_ne!(numbers(&running, addresses[0])[0], first);
}
