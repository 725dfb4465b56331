//! Calls the driver as dockerd does, against a fake dataplane that records its requests.

use super::*;
use crate::{
    dataplane_loop::ContainerLink,
    link_repair::LinkSpec,
    routes::{ContainerRoutes, Route},
    standalone::attachments::NameServers,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use swarm_types::NetworkId;
use tokio::sync::watch;

struct Fixture {
    driver: Driver,
    dir: tempfile::TempDir,
    calls: mpsc::Receiver<String>,
}

fn network() -> NetworkId {
    NetworkId::from_random([1; 16])
}

/// Starts a driver with its state in `dir`. Creating a link fails for addresses that end in 9.
fn start(dir: &Path) -> (Driver, mpsc::Receiver<String>) {
    let (requests, mut requests_rx) = mpsc::channel(4);
    let (calls_tx, calls) = mpsc::channel(64);
    tokio::spawn(async move {
        while let Some(request) = requests_rx.recv().await {
            match request {
                Request::CreateLink(LinkSpec { address, ipv6, endpoint, .. }, reply) => {
                    calls_tx
                        .try_send(format!("plug {address} for {endpoint}"))
                        .expect("free capacity");
                    let gateway_ipv6 = ipv6.map(|_| Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1));
                    let router = |gateway: Ipv6Addr| Route {
                        destination: IpAddr::from(gateway).into(),
                        next_hop: None,
                    };
                    let behind = |gateway: Ipv6Addr| Route {
                        destination: "fd00::/65".parse().expect("a subnet"),
                        next_hop: Some(gateway.into()),
                    };
                    let routes = gateway_ipv6
                        .into_iter()
                        .flat_map(|gateway| [router(gateway), behind(gateway)])
                        .collect();
                    let link = ContainerLink {
                        name: format!("sw{endpoint}"),
                        routes: ContainerRoutes {
                            gateway: Ipv4Addr::new(10, 0, 1, 1),
                            gateway_ipv6,
                            routes,
                        },
                        internal: address.octets()[3] == 5,
                        ingress: address.octets()[3] == 6,
                    };
                    reply
                        .send(if address.octets()[3] == 9 {
                            Err("no space".into())
                        } else {
                            Ok(link)
                        })
                        .ok();
                }
                Request::Compare(..) => unreachable!("the driver compares nothing"),
                Request::RemoveLink(_, address, reply) => {
                    calls_tx.try_send(format!("unplug {address}")).expect("free capacity");
                    reply.send(Ok(())).ok();
                }
            }
        }
    });
    let state = Arc::new(Mutex::new(DriverState::open(&dir.join("driver.json"))));
    let link = watch::Sender::default();
    let config = watch::Sender::default();
    let attachments = Attachments::new(
        Arc::clone(&state),
        link.subscribe(),
        config.subscribe(),
        NameServers::default(),
    );
    let redirects = DnsRedirects::without_config(&state);
    (Driver::new(state, requests, attachments, redirects), calls)
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let (driver, calls) = start(dir.path());
        Self { driver, dir, calls }
    }

    /// Returns the response, or the error text.
    async fn call(&self, name: &str, body: Value) -> Value {
        let called = self
            .driver
            .call(&format!("/NetworkDriver.{name}"), &serde_json::to_vec(&body).expect("JSON"))
            .await;
        called.unwrap_or_else(|error| error.to_string().into())
    }

    async fn network(&self) {
        let options = json!({"com.docker.network.generic": {"swarm.network": network()}, "com.docker.network.enable_ipv6": false});
        assert_eq!(
            self.call(
                "CreateNetwork",
                json!({"NetworkID": "n", "Options": options, "IPv4Data": [{}]})
            )
            .await,
            json!({})
        );
    }

    async fn endpoint(&self, id: &str, address: &str) -> Value {
        let options = json!({"swarm.address": address, "com.docker.network.portmap": []});
        let interface = json!({"Address": "", "AddressIPv6": "", "MacAddress": ""});
        self.call(
            "CreateEndpoint",
            json!({"NetworkID": "n", "EndpointID": id, "Interface": interface, "Options": options}),
        )
        .await
    }

    async fn on(&self, name: &str, id: &str) -> Value {
        self.call(
            name,
            json!({"NetworkID": "n", "EndpointID": id, "SandboxKey": "/x", "Options": {}}),
        )
        .await
    }

    fn calls(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.calls.try_recv().ok()).collect()
    }
}

#[tokio::test]
async fn a_container_gets_the_address_from_its_options() {
    let mut fixture = Fixture::new();
    fixture.network().await;
    let created = fixture.endpoint("e", "10.0.1.3/24").await;
    assert_eq!(
        created,
        json!({"Interface": {"Address": "10.0.1.3/24", "MacAddress": "02:42:0a:00:01:03"}})
    );
    let joined = fixture.on("Join", "e").await;
    assert_eq!(
        joined,
        json!({"InterfaceName": {"SrcName": "swe", "DstPrefix": "eth"}, "DisableGatewayService": false})
    );
    assert_eq!(fixture.on("Leave", "e").await, json!({}));
    assert_eq!(fixture.on("DeleteEndpoint", "e").await, json!({}));
    assert_eq!(fixture.calls(), ["plug 10.0.1.3 for e", "unplug 10.0.1.3"]);
}

#[tokio::test]
async fn the_default_gateway_depends_on_the_network() {
    let fixture = Fixture::new();
    fixture.network().await;
    fixture.endpoint("internal", "10.0.1.5/24").await;
    fixture.endpoint("ingress", "10.0.1.6/24").await;
    assert_eq!(fixture.on("Join", "internal").await["DisableGatewayService"], true);
    assert_eq!(fixture.on("Join", "ingress").await["Gateway"], "10.0.1.1");
}

#[tokio::test]
async fn a_dual_stack_container_gets_both_addresses_and_routes() {
    let fixture = Fixture::new();
    fixture.network().await;
    let options = json!({"swarm.address": "10.0.1.6/24", "swarm.address.ipv6": "fd00::6/64"});
    let created = fixture
        .call("CreateEndpoint", json!({"NetworkID": "n", "EndpointID": "e", "Options": options}))
        .await;
    assert_eq!(
        created["Interface"],
        json!({"Address": "10.0.1.6/24", "AddressIPv6": "fd00::6/64", "MacAddress": "02:42:0a:00:01:06"})
    );
    let joined = fixture.on("Join", "e").await;
    let routes = json!([{"Destination": "fd00::1/128", "RouteType": 1}, {"Destination": "fd00::/65", "RouteType": 0, "NextHop": "fd00::1"}]);
    assert_eq!((&joined["GatewayIPv6"], &joined["StaticRoutes"]), (&json!("fd00::1"), &routes));
}

#[tokio::test]
async fn the_response_omits_values_that_dockerd_chose() {
    let fixture = Fixture::new();
    fixture.network().await;
    let interface = json!({"Address": "10.0.1.7/24", "MacAddress": "02:00:00:00:00:01"});
    let created = fixture
        .call(
            "CreateEndpoint",
            json!({"NetworkID": "n", "EndpointID": "e", "Interface": interface}),
        )
        .await;
    assert_eq!(created, json!({"Interface": {}}));
}

#[tokio::test]
async fn a_restarted_agent_resumes_from_the_saved_state() {
    let mut fixture = Fixture::new();
    fixture.network().await;
    fixture.endpoint("e", "10.0.1.3/24").await;
    fixture.on("Join", "e").await;
    (fixture.driver, fixture.calls) = start(fixture.dir.path());
    fixture.endpoint("f", "10.0.1.4/24").await;
    fixture.on("Join", "f").await;
    assert_eq!(fixture.on("DeleteEndpoint", "e").await, json!({}));
    assert_eq!(fixture.on("DeleteEndpoint", "unknown").await, json!({}));
    assert_eq!(fixture.calls(), ["plug 10.0.1.4 for f", "unplug 10.0.1.3"]);
}

#[tokio::test]
async fn a_link_that_was_taken_over_is_left_alone() {
    let mut fixture = Fixture::new();
    fixture.network().await;
    fixture.endpoint("old", "10.0.1.3/24").await;
    fixture.on("Join", "old").await;
    fixture.endpoint("new", "10.0.1.3/24").await;
    fixture.on("Join", "new").await;
    fixture.on("DeleteEndpoint", "old").await;
    assert_eq!(fixture.calls(), ["plug 10.0.1.3 for old", "plug 10.0.1.3 for new"]);
}

#[tokio::test]
async fn errors_state_their_reason() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.endpoint("e", "10.0.1.3/24").await,
        "the swarm agent does not know network n"
    );
    let foreign = fixture.call("CreateNetwork", json!({"NetworkID": "x", "Options": {}})).await;
    assert_eq!(foreign, "networks of this driver can only be created by the swarm agent");
    fixture.network().await;
    let bare = fixture.call("CreateEndpoint", json!({"NetworkID": "n", "EndpointID": "e"})).await;
    assert_eq!(bare, "the swarm has not given this container an address");
    fixture.endpoint("e", "10.0.1.9/24").await;
    assert_eq!(fixture.on("Join", "e").await, "no space");
    assert_eq!(fixture.on("Join", "nobody").await, "the swarm agent does not know endpoint nobody");
    assert_eq!(
        fixture.call("Dance", json!({})).await,
        "the swarm agent does not implement NetworkDriver.Dance"
    );
}

/// systemd creates the socket before the agent runs, so the unit file hard-codes its name.
#[test]
fn the_packaged_socket_is_that_of_the_packaged_agent() {
    let unit = include_str!("../../../../packaging/systemd/swarm-agent.socket");
    let name = crate::driver_name("/var/lib/swarm".as_ref());
    assert!(unit.contains(&format!("ListenStream=/run/docker/plugins/{name}.sock\n")), "{name}");
}
