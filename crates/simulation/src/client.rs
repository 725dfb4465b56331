//! Clients: they create configs, read lists, and change services over the version they read.

use crate::{
    manager::{addr, call},
    net::{Net, Port},
    oracle::{Outcome, Witness},
};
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

/// Services whose labels are registers.
pub(crate) const KEYS: usize = 2;
/// Set by clients; the others are the cluster's own.
pub(crate) const KEY_PREFIX: &str = "key-";
/// The network that containers may attach to.
pub(crate) const ATTACHABLE: &str = "other";
/// A client gives up after this time, as curl would.
const PATIENCE: Duration = Duration::from_secs(30);

/// One client, at one manager after the other.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) number: usize,
    pub(crate) managers: usize,
    /// Services are on networks of the cluster.
    pub(crate) has_networks: bool,
    pub(crate) net: Net,
    pub(crate) witness: Witness,
    pub(crate) stop: Arc<AtomicBool>,
}

/// The way of a client into the world.
pub(crate) fn port(net: &Net, name: &str) -> Port {
    Port { net: net.clone(), own: name.to_owned(), peer: Peer::Anonymous }
}

impl Client {
    pub(crate) async fn run(self) {
        let port = port(&self.net, &format!("client-{}", self.number));
        let mut count = 0;
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(rand::random_range(5..400))).await;
            count += 1;
            let to = addr(rand::random_range(0..self.managers));
            let operation = self.operate(&port, &to, count);
            // What was under way has an unknown end, as the witness takes it unless told.
            let _ = tokio::time::timeout(PATIENCE, operation).await;
        }
    }

    async fn operate(&self, port: &Port, to: &str, count: usize) {
        match rand::random_range(0..4) {
            0 => self.create(port, to, &format!("set-{}-{count}", self.number)).await,
            1 => self.list(port, to).await,
            _ => self.change(port, to, count).await,
        }
    }

    async fn create(&self, port: &Port, to: &str, name: &str) {
        let answer = call(port, to, "POST", "/configs/create", Some(json!({ "Name": name, "Data": "eA==" }))).await;
        self.witness.created(name, outcome(answer.as_ref()));
    }

    async fn list(&self, port: &Port, to: &str) {
        let expected = self.witness.known();
        if let Some((200, Value::Array(configs))) = call(port, to, "GET", "/configs", None).await {
            let names: BTreeSet<String> = configs.iter().filter_map(|c| c["Spec"]["Name"].as_str()).map(str::to_owned).collect();
            self.witness.listed(&expected, &names, &format!("client {} at {to}", self.number));
        }
    }

    /// Reads a key and writes it over what was read.
    async fn change(&self, port: &Port, to: &str, count: usize) {
        let number = rand::random_range(0..KEYS);
        let key = format!("{KEY_PREFIX}{number}");
        let reading = self.witness.begin(self.number, &key);
        let (over, version, id) = match call(port, to, "GET", &format!("/services/{key}"), None).await {
            Some((200, service)) => {
                let value = service["Spec"]["Labels"]["value"].as_str().map(str::to_owned);
                let version = service["Version"]["Index"].as_u64().unwrap_or(0);
                (value, version, service["ID"].as_str().unwrap_or("").to_owned())
            }
            Some((404, _)) => (None, 0, String::new()),
            _ => return,
        };
        self.witness.has_read(reading, over.as_deref());
        let value = format!("{}-{count}", self.number);
        let to = addr(rand::random_range(0..self.managers));
        let writing = self.witness.begin(self.number, &key);
        self.witness.writes(&writing, over.as_deref(), &value);
        let path = if over.is_none() { "/services/create".to_owned() } else { format!("/services/{id}/update?version={version}") };
        let answer = call(port, &to, "POST", &path, Some(spec(number, &key, &value, self.has_networks))).await;
        self.witness.has_written(writing, outcome(answer.as_ref()));
    }
}

/// Only a refusal that names the state is final; whatever else failed may be stored yet.
fn outcome(answer: Option<&(u16, Value)>) -> Outcome {
    match answer {
        Some((200 | 201, _)) => Outcome::Stored,
        Some((400..=499, _)) => Outcome::Refused,
        Some((_, body)) if body["message"].as_str().is_some_and(|m| m.contains("out of sequence")) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// The networks of the world. The first is small, so that addresses are soon used again.
pub(crate) fn networks() -> [Value; 3] {
    let small = json!({ "Driver": "default", "Config": [{ "Subnet": "10.9.0.0/27" }] });
    [
        json!({ "Name": "small", "Driver": "overlay", "IPAM": small }),
        json!({ "Name": ATTACHABLE, "Driver": "overlay", "Attachable": true }),
        json!({ "Name": "ingress", "Driver": "overlay", "Ingress": true }),
    ]
}

/// Changes the tasks of the first service; its register stays. `None` if it did not work.
pub(crate) async fn update(port: &Port, to: &str) -> Option<()> {
    let path = format!("/services/{KEY_PREFIX}0");
    let (200, service) = call(port, to, "GET", &path, None).await? else { return None };
    let mut spec = service["Spec"].clone();
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["TEMPLATE=last"]);
    let path = format!("/services/{}/update?version={}", service["ID"].as_str()?, service["Version"]["Index"]);
    let (200, _) = call(port, to, "POST", &path, Some(spec)).await? else { return None };
    Some(())
}

/// The service behind a key. Those with odd numbers have a port of the host. With networks the others have a virtual address, and at
/// times a port of the routing mesh and a second network.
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
    json!({
        "Name": key,
        "Labels": { "value": value },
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

/// What the register of a service holds.
pub(crate) fn value_of(service: &swarm_state::Service) -> Option<&str> {
    service.current.spec.labels.get("value").map(String::as_str)
}
