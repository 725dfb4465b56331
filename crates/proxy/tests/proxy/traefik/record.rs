//! Records the responses of a real Traefik. Its Swarm provider reads the labels from a stand-in for the Engine API.

use super::table::{NETWORK, ProxyPorts, TABLE, send_request, serve, start_services};
use http::{Response, Uri};
use serde_json::{Value, json};
use std::{
    net::TcpListener,
    time::{Duration, Instant},
};
use swarm_types::ServiceSpec;
use tokio::process::Command;

#[tokio::test]
#[ignore = "not a test: scripts/record_traefik.sh rewrites requests.txt with it"]
async fn record_the_responses_of_traefik() {
    let specs = start_services().await;
    let api_port = serve(move |request| {
        let response = Response::builder().header("content-type", "application/json").header("api-version", "1.44");
        response.body(respond_as_engine(&specs, request.uri()).to_string()).unwrap()
    })
    .await;
    let [http, https] = ["127.0.0.1:0"; 2].map(|address| TcpListener::bind(address).unwrap()).map(|free| free.local_addr().unwrap().port());
    let _traefik = Command::new("traefik")
        // The variable overrides the endpoint: findings/traefik-docker-host.sh.
        .env_remove("DOCKER_HOST")
        .arg("--global.checknewversion=false")
        .arg(format!("--providers.swarm.endpoint=tcp://127.0.0.1:{api_port}"))
        .arg(format!("--entrypoints.web.address=127.0.0.1:{http}"))
        .arg(format!("--entrypoints.websecure.address=127.0.0.1:{https}"))
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let ports = ProxyPorts { http, https };
    let started = Instant::now();
    while !send_request("http://site.test/", ports).await.starts_with("200") {
        assert!(started.elapsed() < Duration::from_secs(30), "Traefik did not load the labels");
    }
    let mut recorded = String::new();
    for line in TABLE.lines().filter(|line| !line.starts_with("  traefik:")) {
        recorded.extend([line, "\n"]);
        if let Some(arguments) = line.strip_prefix("curl ") {
            recorded.extend(["  traefik: ", &send_request(arguments, ports).await, "\n"]);
        }
    }
    std::fs::write("tests/proxy/traefik/requests.txt", recorded).unwrap();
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
