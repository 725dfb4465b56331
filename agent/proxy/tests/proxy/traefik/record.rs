//! Records the responses of a real Traefik. Its Swarm provider reads the labels from a stand-in for
//! the Engine API.

use super::table::{NETWORK, ProxyPorts, send_request, serve, start_services};
use crate::support::{reserve_port, until};
use http::{Response, Uri};
use serde_json::{Value, json};
use swarm_types::ServiceSpec;
use tokio::process::{Child, Command};

#[tokio::test]
#[ignore = "not a test: scripts/record_traefik.sh rewrites requests.txt with it"]
async fn record_the_responses_of_traefik() {
    let path = "tests/proxy/traefik/requests.txt";
    let table = std::fs::read_to_string(path).unwrap();
    let (_traefik, ports) = start_traefik(start_services(&table).await).await;
    let mut recorded = String::new();
    for line in table.lines().filter(|line| !line.starts_with("  traefik:")) {
        recorded.extend([line, "\n"]);
        if let Some(arguments) = line.strip_prefix("curl ") {
            recorded.extend(["  traefik: ", &send_request(arguments, ports).await, "\n"]);
        }
    }
    std::fs::write(path, recorded).unwrap();
}

/// One of the services must serve `site.test`.
pub(super) async fn start_traefik(specs: Vec<ServiceSpec>) -> (Child, ProxyPorts) {
    let api_port = serve(move |request| {
        let response = Response::builder()
            .header("content-type", "application/json")
            .header("api-version", "1.44");
        response.body(respond_as_engine(&specs, request.uri()).to_string()).unwrap()
    })
    .await;
    let [(_http_socket, http), (_https_socket, https)] = [(); 2].map(|()| reserve_port());
    let traefik = Command::new("traefik")
        // The variable overrides the endpoint: tests/upstream/traefik-docker-host.sh.
        .env_remove("DOCKER_HOST")
        .args(["--global.checknewversion=false", "--log.level=FATAL"])
        .arg(format!("--providers.swarm.endpoint=tcp://127.0.0.1:{api_port}"))
        .arg(format!("--entrypoints.web.address=127.0.0.1:{http}"))
        .arg(format!("--entrypoints.websecure.address=127.0.0.1:{https}"))
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let ports = ProxyPorts { http, https };
    until("the routes of Traefik", async || {
        send_request("http://site.test/", ports).await.starts_with("200").then_some(())
    })
    .await;
    (traefik, ports)
}

fn respond_as_engine(specs: &[ServiceSpec], uri: &Uri) -> Value {
    let service = |spec: &ServiceSpec| {
        json!({
            "ID": spec.name,
            "Spec": {"Name": spec.name, "Labels": spec.labels, "EndpointSpec": {"Mode": "vip"}},
            "Endpoint": {"VirtualIPs": [{"NetworkID": NETWORK, "Addr": "127.0.0.1/8"}]},
        })
    };
    match uri.path().rsplit('/').next() {
        Some("services") => specs.iter().map(service).collect(),
        Some("networks") => json!([{"Id": NETWORK, "Name": NETWORK}]),
        Some("tasks") => json!([{
            "ID": "task",
            "Slot": 1,
            "Status": {"State": "running"},
            "NetworksAttachments": [{"Network": {"ID": NETWORK}, "Addresses": ["127.0.0.1/8"]}],
        }]),
        _ => json!({"ApiVersion": "1.44"}),
    }
}
