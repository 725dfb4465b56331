//! Simulated API clients. They create and list configs, and update services with compare-and-set.

use crate::{
    net::{Connector, Net},
    oracle::{Oracle, Outcome},
    topology::addr,
};
use axum::body::Body;
use http::Request;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_pki::Peer;
use swarm_protocol::{Subject, headers};

/// The number of services whose `value` label serves as a register for the linearizability check.
pub(crate) const KEYS: usize = 2;
pub(crate) const KEY_PREFIX: &str = "key-";
/// The network that containers may attach to.
pub(crate) const ATTACHABLE: &str = "other";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends each request to a random manager.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) number: usize,
    pub(crate) managers: usize,
    pub(crate) has_networks: bool,
    pub(crate) net: Net,
    pub(crate) oracle: Oracle,
    pub(crate) stop: Arc<AtomicBool>,
}

pub(crate) fn connector(net: &Net, name: &str) -> Connector {
    Connector { net: net.clone(), host: name.to_owned(), peer: Peer::Anonymous }
}

impl Client {
    pub(crate) async fn run(self) {
        let connector = connector(&self.net, &format!("client-{}", self.number));
        let mut count = 0;
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(rand::random_range(5..400))).await;
            count += 1;
            let to = addr(rand::random_range(0..self.managers));
            let operation = self.operate(&connector, &to, count);
            // After a timeout the oracle treats the outcome as unknown.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, operation).await;
        }
    }

    async fn operate(&self, connector: &Connector, to: &str, count: usize) {
        match rand::random_range(0..4) {
            0 => {
                create_config(&self.oracle, connector, to, &format!("set-{}-{count}", self.number))
                    .await
            }
            1 => self.list(connector, to).await,
            _ => self.change(connector, to, count).await,
        }
    }

    async fn list(&self, connector: &Connector, to: &str) {
        let expected = self.oracle.known();
        if let Some((200, Value::Array(configs))) =
            call(connector, to, "GET", "/configs", None).await
        {
            // The configs of a stack may be removed.
            let own = configs
                .iter()
                .filter(|config| config["Spec"]["Labels"][swarm_types::STACK_LABEL].is_null());
            let names: BTreeSet<String> =
                own.filter_map(|c| c["Spec"]["Name"].as_str()).map(str::to_owned).collect();
            self.oracle.record_list(&expected, &names, &format!("client {} at {to}", self.number));
        }
    }

    /// Reads a register and then writes it, conditional on the version read.
    async fn change(&self, connector: &Connector, to: &str, count: usize) {
        let number = rand::random_range(0..KEYS);
        let key = format!("{KEY_PREFIX}{number}");
        let reading = self.oracle.begin(self.number, &key);
        let (previous, version, id) =
            match call(connector, to, "GET", &format!("/services/{key}"), None).await {
                Some((200, service)) => {
                    let value = service["Spec"]["Labels"]["value"].as_str().map(str::to_owned);
                    let version = service["Version"]["Index"].as_u64().unwrap_or(0);
                    (value, version, service["ID"].as_str().unwrap_or("").to_owned())
                }
                Some((404, _)) => (None, 0, String::new()),
                _ => return,
            };
        self.oracle.finish_read(reading, previous.as_deref());
        let value = format!("{}-{count}", self.number);
        let to = addr(rand::random_range(0..self.managers));
        let writing = self.oracle.begin(self.number, &key);
        self.oracle.start_write(&writing, previous.as_deref(), &value);
        let path = if previous.is_none() {
            "/services/create".to_owned()
        } else {
            format!("/services/{id}/update?version={version}")
        };
        let response = call(
            connector,
            &to,
            "POST",
            &path,
            Some(spec(number, &key, &value, self.has_networks)),
        )
        .await;
        self.oracle.finish_write(writing, outcome(response.as_ref()));
    }
}

pub(crate) async fn create_config(oracle: &Oracle, connector: &Connector, to: &str, name: &str) {
    let response = call(
        connector,
        to,
        "POST",
        "/configs/create",
        Some(json!({ "Name": name, "Data": "eA==" })),
    )
    .await;
    oracle.record_create(name, outcome(response.as_ref()));
}

/// Only a client error or a version conflict is final. After any other failure the write may still
/// commit.
fn outcome(response: Option<&(u16, Value)>) -> Outcome {
    match response {
        Some((200 | 201, _)) => Outcome::Stored,
        Some((400..=499, _)) => Outcome::Refused,
        Some((_, body))
            if body["message"].as_str().is_some_and(|m| m.contains("out of sequence")) =>
        {
            Outcome::Refused
        }
        _ => Outcome::Unknown,
    }
}

/// The first network is small, so that addresses are reused early.
pub(crate) fn networks() -> [Value; 3] {
    let small = json!({ "Driver": "default", "Config": [{ "Subnet": "10.9.0.0/27" }] });
    [
        json!({ "Name": "small", "Driver": "overlay", "IPAM": small }),
        json!({ "Name": ATTACHABLE, "Driver": "overlay", "Attachable": true }),
        json!({ "Name": "ingress", "Driver": "overlay", "Ingress": true }),
    ]
}

/// Starts a rolling update of the first service without changing its register. Returns `None` on
/// failure.
pub(crate) async fn update(connector: &Connector, to: &str) -> Option<()> {
    let path = format!("/services/{KEY_PREFIX}0");
    let (200, service) = call(connector, to, "GET", &path, None).await? else { return None };
    let mut spec = service["Spec"].clone();
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["TEMPLATE=last"]);
    let path = format!(
        "/services/{}/update?version={}",
        service["ID"].as_str()?,
        service["Version"]["Index"]
    );
    let (200, _) = call(connector, to, "POST", &path, Some(spec)).await? else { return None };
    Some(())
}

/// Builds a random spec. Odd services have a host port. Even ones have a VIP and, with networks,
/// sometimes a mesh port.
fn spec(number: usize, key: &str, value: &str, has_networks: bool) -> Value {
    let has_port = number % 2 == 1;
    let order = if !has_port && rand::random() { "start-first" } else { "stop-first" };
    let template = rand::random_range(0..3);
    let endpoint = if has_port {
        let port = json!({ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8000 + number, "PublishMode": "host" });
        json!({ "Mode": "dnsrr", "Ports": [port] })
    } else {
        let port = json!({ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 9000 + template, "PublishMode": "ingress" });
        json!({ "Mode": "vip", "Ports": if template == 0 || !has_networks { json!([]) } else { json!([port]) } })
    };
    let networks = match template {
        _ if !has_networks => json!([]),
        2 => json!([{ "Target": "small" }, { "Target": ATTACHABLE }]),
        _ => json!([{ "Target": "small" }]),
    };
    let mut labels = json!({ "value": value });
    if rand::random_ratio(1, 3) {
        labels[swarm_types::restart::RESTART_LABEL] = json!("in-place");
    }
    json!({
        "Name": key,
        "Labels": labels,
        "TaskTemplate": {
            "ContainerSpec": { "Image": "x", "Env": [format!("TEMPLATE={template}")], "StopGracePeriod": 1_000_000_000_u64 },
            "Resources": { "Reservations": { "NanoCPUs": 1_000_000_000_u64 } },
            "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
            "Networks": networks,
        },
        "Mode": { "Replicated": { "Replicas": rand::random_range(1..5) } },
        "UpdateConfig": { "Parallelism": rand::random_range(0..3), "FailureAction": "continue", "Monitor": 300_000_000, "Order": order },
        "EndpointSpec": endpoint,
    })
}

pub(crate) fn value_of(service: &swarm_state::Service) -> Option<&str> {
    service.current.spec.labels.get("value").map(String::as_str)
}

/// Sends an Engine API request to a manager. Returns `None` if no response arrives.
pub(crate) async fn call(
    connector: &Connector,
    to: &str,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Option<(u16, Value)> {
    call_as(connector, None, to, method, path, body).await
}

/// Like [`call`], for a client that a listener has authenticated.
pub(crate) async fn call_as(
    connector: &Connector,
    subject: Option<Subject>,
    to: &str,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Option<(u16, Value)> {
    let head = subject.into_iter().fold(Request::builder(), |head, subject| {
        head.header(headers::SUBJECT, subject.to_header())
    });
    let bytes = body.map_or_else(Vec::new, |b| b.to_string().into_bytes());
    let request = head
        .method(method)
        .uri(path)
        .header("content-type", "application/json")
        .body(Body::from(bytes))
        .expect("a request");
    let response = connector.send_one(to, request).await.ok()?;
    let status = response.status().as_u16();
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.ok()?;
    Some((status, serde_json::from_slice(&bytes).unwrap_or(Value::Null)))
}
