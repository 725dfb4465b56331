//! Compares the proxy with the recorded responses of Traefik to the same labels and requests.

mod record;
pub(crate) mod table;

use crate::support::TestProxy;
use swarm_protocol::proxy::Readiness;
use table::{ProxyPorts, TABLE, send_request, start_services};

#[tokio::test]
#[ignore = "needs curl"]
async fn the_proxy_responds_as_traefik_does_except_where_the_table_says_so() {
    let specs = start_services().await;
    let mut proxy = TestProxy::start().await;
    proxy.set_services(&specs);
    for service in 0..specs.len() {
        proxy.set_task(service.try_into().unwrap(), 1, Readiness::InService);
    }
    assert_eq!(proxy.apply().await, [""; 0]);
    let mut differences = Vec::new();
    for case in TABLE.split("\ncurl ").skip(1) {
        let arguments = case.lines().next().unwrap();
        let [traefik, ours] = ["  traefik: ", "  swarm: "].map(|prefix| case.lines().find_map(|line| line.strip_prefix(prefix)));
        assert!(traefik.is_some() && traefik != ours, "{arguments}: not recorded, or no longer a difference");
        let expected = ours.or(traefik).unwrap();
        let actual = send_request(arguments, ProxyPorts { http: proxy.http_port, https: proxy.https_port }).await;
        if actual != expected {
            differences.push(format!("curl {arguments}\n  expected {expected}\n  actual   {actual}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
