//! Tests the DNS tables that the agent builds.

use super::*;
use swarm_protocol::{Generation, NetworkEndpoint, NetworkService, NodeNetwork};
use swarm_types::{EndpointMode, Subnet};

fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn task(n: u8) -> TaskId {
    TaskId::from_random([n; 16])
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// A network with `count` tasks of one service, the first on node 1 and the others on node 2. The
/// last is not in service.
fn table(number: u8, name: &str, count: u8, edit: impl FnOnce(&mut NetworkTable)) -> NetworkTable {
    let id = NetworkId::from_random([100 + number; 16]);
    let service = ServiceId::from_random([200 + number; 16]);
    let endpoint = |n: u8| NetworkEndpoint {
        network: id,
        task: task(n),
        addresses: vec![address(&format!("10.0.{number}.{}", n + 10))],
        node: node(if n == 1 { 1 } else { 2 }),
        service: Some(service),
        service_name: "web".into(),
        name: format!("web.{n}.x"),
        aliases: vec!["www".into()],
        task_aliases: vec![],
        is_proxy_only: false,
        lifecycle: Default::default(),
        has_contested_address: false,
        in_service: n < count,
        host_ports: vec![],
    };
    let subnet = Subnet {
        subnet: format!("10.0.{number}.0/24").parse().expect("a subnet"),
        gateway: address("10.0.1.1"),
        range: None,
        reserved: BTreeMap::new(),
    };
    let network = NodeNetwork {
        id,
        name: name.into(),
        subnets: vec![subnet],
        vni: 4097,
        mtu: None,
        internal: false,
        ingress: false,
        attachable: false,
        api: None,
        encrypted: false,
        options: BTreeMap::new(),
    };
    let of_service = NetworkService {
        is_guest: false,
        port_handover: None,
        network: id,
        service,
        name: "web".into(),
        aliases: vec!["www".into()],
        mode: EndpointMode::Dnsrr,
        vips: vec![],
        ports: vec![],
    };
    let endpoints = (1..=count).map(endpoint).map(|endpoint| (endpoint.task, endpoint)).collect();
    let mut table = NetworkTable {
        network,
        endpoints,
        services: [(service, of_service)].into_iter().collect(),
    };
    edit(&mut table);
    table
}

fn member(tables: Vec<NetworkTable>, name_servers: &[(u8, &str)]) -> MemberConfig {
    let tables = tables.into_iter().map(|table| (table.network.id, Arc::new(table))).collect();
    MemberConfig {
        tasks: Arc::default(),
        task_networks: [].into(),
        compose_tasks: [].into(),
        claims: [].into(),
        node: node(1),
        generation: Generation::of(1),
        view: NetworkView { tables, ..NetworkView::default() },
        name_servers: name_servers
            .iter()
            .map(|(n, server)| (task(*n), vec![address(server)]))
            .collect(),
    }
}

fn tables_of(member: &MemberConfig) -> Tables {
    let mut zones = Zones::new();
    refresh_zones(&mut zones, &member.view, &AvoidedPeers::default());
    tables(member, &zones, &BTreeMap::new(), &[])
}

/// The only client on a network.
fn client(tables: &Tables, number: u8) -> Client {
    let clients = &tables.clients[&NetworkId::from_random([100 + number; 16]).to_string()];
    let [client] = clients.values().collect::<Vec<_>>()[..] else {
        panic!("one task is on this node, not {clients:?}")
    };
    client.as_ref().clone()
}

#[test]
fn zones_match_the_table_and_only_local_tasks_are_clients() {
    let tables = tables_of(&member(vec![table(1, "net", 3, |_| ())], &[]));
    let [zone] = tables.zones.values().collect::<Vec<_>>()[..] else { panic!("one zone") };
    let entries: Vec<_> =
        zone.entries().into_iter().map(|(name, addresses)| (name, addresses.len())).collect();
    let expected = [
        ("tasks.web", 2),
        ("tasks.www", 2),
        ("web", 2),
        ("web.1.x", 1),
        ("web.2.x", 1),
        ("web.3.x", 0),
        ("www", 2),
    ];
    assert_eq!(entries, expected.map(|(name, count)| (name.to_owned(), count)));
    let clients: Vec<_> = tables.clients.values().flat_map(HashMap::keys).collect();
    assert_eq!(clients, [&address("10.0.1.11")]);
}

#[test]
fn a_starting_task_gets_its_own_address_for_its_service_until_another_task_serves() {
    let own_names = |serving: u8| {
        let edit = |table: &mut NetworkTable| {
            let row = |(id, old): (&TaskId, &Arc<NetworkEndpoint>)| {
                (*id, NetworkEndpoint { in_service: *id == task(serving), ..(**old).clone() })
            };
            table.endpoints = table.endpoints.iter().map(row).collect();
        };
        BTreeMap::from_iter(
            client(&tables_of(&member(vec![table(1, "net", 2, edit)], &[])), 1).own_names,
        )
    };
    assert_eq!(
        own_names(0),
        BTreeMap::from(
            ["web", "web.net", "www", "www.net"]
                .map(|name| (name.to_owned(), vec![address("10.0.1.11")]))
        )
    );
    assert_eq!([own_names(1).len(), own_names(2).len()], [0, 0]);
}

#[test]
fn the_only_task_of_a_compose_service_keeps_its_own_address_for_its_service() {
    // Task 1 is in service. With three tasks, so is task 2.
    let own_names = |count: u8| {
        let mut member = member(vec![table(1, "net", count, |_| {})], &[]);
        member.compose_tasks.insert(task(1));
        client(&tables_of(&member), 1).own_names
    };

    let (alone, beside_replica) = (own_names(2), own_names(3));

    assert_eq!(alone["web"], [address("10.0.1.11")]);
    assert_eq!(alone["www"], [address("10.0.1.11")]);
    assert!(beside_replica.is_empty());
}

#[test]
fn service_names_take_precedence_over_task_aliases() {
    let named = |table: &mut NetworkTable| {
        let task_aliases = |n: &str| ["c0ffee", n, "WEB", "shared"].map(str::to_owned).to_vec();
        let named = |(id, old): (&TaskId, &Arc<NetworkEndpoint>)| {
            (
                *id,
                NetworkEndpoint {
                    task_aliases: task_aliases(&old.name.replace('.', "-")),
                    ..(**old).clone()
                },
            )
        };
        table.endpoints =
            table.endpoints.iter().filter(|(_, old)| old.in_service).map(named).collect();
    };
    let tables = tables_of(&member(vec![table(1, "net", 3, named)], &[]));
    let entries: BTreeMap<_, _> = tables.zones.values().flat_map(|zone| zone.entries()).collect();
    assert_eq!(entries["web-1-x"], [address("10.0.1.11")]);
    assert_eq!((entries["shared"].len(), entries["c0ffee"].len()), (2, 2));
    let vip = address("10.0.1.2");
    let with_vip = |table: &mut NetworkTable| {
        named(table);
        table.services = table
            .services
            .iter()
            .map(|(id, old)| (*id, NetworkService { vips: vec![vip], ..(**old).clone() }))
            .collect();
    };
    let tables = tables_of(&member(vec![table(1, "net", 3, with_vip)], &[]));
    let entries: BTreeMap<_, _> = tables.zones.values().flat_map(|zone| zone.entries()).collect();
    assert_eq!(entries["web"], [vip]);
}

#[test]
fn a_service_name_resolves_to_its_vip() {
    let with_vip = |table: &mut NetworkTable| {
        let vips = || vec![address("10.0.1.2")];
        let with_vip = |service: &NetworkService| NetworkService {
            mode: EndpointMode::Vip,
            vips: vips(),
            ..service.clone()
        };
        table.services =
            table.services.iter().map(|(id, service)| (*id, with_vip(service))).collect();
    };
    let tables = tables_of(&member(vec![table(1, "net", 3, with_vip)], &[]));
    let entries: BTreeMap<_, _> = tables.zones.values().flat_map(|zone| zone.entries()).collect();
    assert_eq!(entries["web"], [address("10.0.1.2")]);
    assert_eq!(entries["tasks.web"].len(), 2);
}

#[test]
fn networks_are_searched_by_name_and_the_ingress_network_is_not() {
    let ingress = table(1, "a", 2, |table| table.network.ingress = true);
    let second = table(2, "c", 2, |_| ());
    let third = table(3, "b", 2, |_| ());
    let order = [&third, &second].map(|table| table.network.id.to_string());
    let tables = tables_of(&member(vec![ingress, second, third], &[]));
    assert_eq!(client(&tables, 2).networks, order);
    assert_eq!(client(&tables, 1), client(&tables, 3));
}

#[test]
fn forwarding_follows_the_spec_and_is_off_for_internal_networks() {
    let internal = |table: &mut NetworkTable| table.network.internal = true;
    let forward =
        |tables, servers: &[(u8, &str)]| client(&tables_of(&member(tables, servers)), 1).forward;
    let given = Forward::Servers(vec!["192.0.2.1:53".parse().expect("an address")]);
    assert_eq!(forward(vec![table(1, "net", 2, |_| ())], &[]), Forward::Host);
    assert_eq!(forward(vec![table(1, "net", 2, |_| ())], &[(1, "192.0.2.1")]), given);
    assert_eq!(forward(vec![table(1, "net", 2, internal)], &[]), Forward::Disabled(false));
    assert_eq!(
        forward(vec![table(1, "net", 2, internal)], &[(1, "192.0.2.1")]),
        Forward::Disabled(true)
    );
    assert_eq!(
        forward(vec![table(1, "net", 2, internal), table(2, "out", 2, |_| ())], &[]),
        Forward::Host
    );
}

#[test]
fn publishing_reuses_the_zones_of_unchanged_tables() {
    let dns =
        DnsService::new(Prefix::of("names"), PathBuf::from("/nonexistent"), NameServers::default());
    let (config_tx, config) = watch::channel(NetworkConfig::Unknown);
    dns.publish(&config);
    assert!(dns.server.tables().zones.is_empty());
    let mut member = member(vec![table(1, "one", 2, |_| ()), table(2, "two", 2, |_| ())], &[]);
    config_tx.send_replace(NetworkConfig::Member(member.clone()));
    dns.publish(&config);
    let before = dns.server.tables();
    let changed = table(1, "one", 3, |_| ());
    let id = changed.network.id;
    let kept = NetworkId::from_random([102; 16]).to_string();
    member.view.tables.insert(id, Arc::new(changed));
    config_tx.send_replace(NetworkConfig::Member(member));
    dns.publish(&config);
    let after = dns.server.tables();
    assert!(Arc::ptr_eq(&before.zones[&kept], &after.zones[&kept]));
    assert_ne!(before.zones[&id.to_string()], after.zones[&id.to_string()]);
    config_tx.send_replace(NetworkConfig::NoCluster);
    dns.publish(&config);
    assert_eq!(*dns.server.tables(), Tables::default());
}

#[test]
fn a_guest_takes_no_name_of_another_service() {
    let vips = vec![address("10.0.1.2")];
    let with_guest = table(1, "net", 2, |table| {
        let other = (**table.services.values().next().expect("a service")).clone();
        let service = ServiceId::from_random([9; 16]);
        table.services.insert(
            service,
            Arc::new(NetworkService {
                service,
                name: "shop_web".into(),
                vips: vips.clone(),
                is_guest: true,
                ..other
            }),
        );
    });
    let entries = BTreeMap::from_iter(zone(&with_guest, &AvoidedPeers::default()).entries());
    assert_eq!((&entries["shop_web"], &entries["www"]), (&vips, &vec![address("10.0.1.11")]));
}

#[test]
fn a_host_name_resolves_out_of_service_and_prefers_the_task_that_stays() {
    let unhealthy = table(1, "net", 2, |table| {
        let row = |(id, old): (&TaskId, &Arc<NetworkEndpoint>)| {
            let mut endpoint = NetworkEndpoint { in_service: false, ..(**old).clone() };
            endpoint.task_aliases = ["db-1", "tasks.web", "web.net"].map(str::to_owned).to_vec();
            if *id == task(1) {
                endpoint.lifecycle.fate = swarm_protocol::TaskFate::Stops;
                endpoint.task_aliases.push("stopping".to_owned());
            }
            (*id, endpoint)
        };
        table.endpoints = table.endpoints.iter().map(row).collect();
    });

    let entries = BTreeMap::from_iter(zone(&unhealthy, &AvoidedPeers::default()).entries());

    assert_eq!(entries["db-1"], [address("10.0.1.12")]);
    assert_eq!(entries["stopping"], [address("10.0.1.11")]);
    assert!(entries["tasks.web"].is_empty() && !entries.contains_key("web.net"));
}

#[test]
fn the_names_of_members_tell_the_primary_from_the_replicas() {
    use MemberStanding::{Outranked, Primary, Replica, Unavailable};

    for (standings, expected) in [
        ([Replica, Primary, Outranked], [1, 1, 1, 1, 3, 1]),
        ([Replica, Replica, Unavailable], [0, 0, 2, 2, 2, 1]),
    ] {
        let network = table(1, "net", 3, |table| {
            for (n, standing) in (1..).zip(standings) {
                let endpoint = Arc::make_mut(table.endpoints.get_mut(&task(n)).expect("a task"));
                endpoint.lifecycle.member = Some(standing);
                endpoint.in_service = standing == Primary;
            }
        });

        let tables = tables_of(&member(vec![network], &[]));

        let entries = BTreeMap::from_iter(tables.zones.values().flat_map(|zone| zone.entries()));
        let names = ["web", "www", "replicas.web", "replicas.www", "tasks.web", "web.1.x"];
        assert_eq!(names.map(|name| entries[name].len()), expected);
        assert!(client(&tables, 1).own_names.is_empty());
    }
}
