//! Feeds a container's message to the DNS server. A response must match the query and fit its
//! transport.
#![cfg_attr(not(test), no_main)]

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, LazyLock},
};
use swarm_dataplane::dns::{Client, Decision, Forward, Tables, Transport, Zone, decide};

const NETWORK: &str = "n1";
const UDP_BYTES_MAX: usize = 1232;

static TABLES: LazyLock<Tables> = LazyLock::new(|| {
    let mut zone = Zone::new(
        "front",
        ["10.0.1.0/24", "fd00::/64"].map(|subnet| subnet.parse().expect("a subnet")).to_vec(),
    );
    // These addresses do not fit into a UDP response.
    zone.add_service(["web"], &[address(2)], &(10..100).map(address).collect::<Vec<_>>());
    zone.add_task(["web.1"], &[address(10), "fd00::a".parse().expect("an address")], true);
    let client = |forward| {
        Arc::new(Client { networks: vec![NETWORK.to_owned()], forward, ..Client::default() })
    };
    let clients = HashMap::from([
        (address(3), client(Forward::Host)),
        (address(4), client(Forward::Disabled(false))),
    ]);
    Tables {
        zones: HashMap::from([(NETWORK.to_owned(), Arc::new(zone))]),
        clients: HashMap::from([(NETWORK.to_owned(), clients)]),
    }
});

libfuzzer_sys::fuzz_target!(|query: &[u8]| {
    // The last source is not a client.
    for (source, transport) in [(3, Transport::Tcp), (4, Transport::Udp), (5, Transport::Udp)] {
        if let Decision::Reply(response) | Decision::Refuse(response) =
            decide(&TABLES, NETWORK, address(source), query, transport, 1)
        {
            assert_eq!(response[..2], query[..2], "the id changed");
            assert_ne!(response[2] & 0x80, 0, "the response flag is missing");
            assert!(transport == Transport::Tcp || response.len() <= UDP_BYTES_MAX);
        }
    }
});

fn address(host: u8) -> IpAddr {
    IpAddr::from([10, 0, 1, host])
}
