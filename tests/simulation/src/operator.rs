//! A simulated operator. It promotes, demotes and drains nodes during the fault phase, and
//! reactivates all nodes afterwards.

use crate::{
    canary,
    client::{self, call},
    intruder,
    net::{Connector, Net},
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// One world in this many has a service with a canary.
const CANARY_EVERY: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct Operator {
    pub(crate) nodes: usize,
    pub(crate) net: Net,
    /// Set when the fault phase ends.
    pub(crate) heal: Arc<AtomicBool>,
    pub(crate) all_active: Arc<AtomicBool>,
    /// Requests a service update. The operator clears it on success.
    pub(crate) update: Arc<AtomicBool>,
    /// Counts the accepted role changes.
    pub(crate) role_changes: Arc<AtomicUsize>,
}

impl Operator {
    pub(crate) async fn run(self) {
        if rand::random_ratio(1, CANARY_EVERY) {
            tokio::spawn(self.clone().run_canaries());
        }
        let connector = client::connector(&self.net, "operator");
        while !self.all_active.load(Ordering::Relaxed) {
            let healing = self.heal.load(Ordering::Relaxed);
            let pause = if healing {
                POLL_INTERVAL
            } else {
                Duration::from_millis(rand::random_range(200..2500))
            };
            tokio::time::sleep(pause).await;
            // The next iteration reads the nodes again, so a failure needs no handling.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, self.act(&connector, healing)).await;
        }
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.update.load(Ordering::Relaxed)
                && client::update(&connector, &addr(rand::random_range(0..self.nodes)))
                    .await
                    .is_some()
            {
                self.update.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Changes the service with a canary until the fault phase ends.
    async fn run_canaries(self) {
        let connector = client::connector(&self.net, "operator");
        while !self.heal.load(Ordering::Relaxed) {
            // Each command reads the service again, so a failure needs no handling.
            let _ = tokio::time::timeout(
                REQUEST_TIMEOUT,
                canary::change_service(&connector, &addr(rand::random_range(0..self.nodes))),
            )
            .await;
            tokio::time::sleep(Duration::from_millis(rand::random_range(20..600))).await;
        }
    }

    pub(crate) async fn create_networks(&self) {
        let connector = client::connector(&self.net, "operator");
        for network in client::networks() {
            // 409 means that an earlier request succeeded and its response was lost.
            while !matches!(
                call(&connector, &addr(0), "POST", "/networks/create", Some(network.clone())).await,
                Some((201 | 409, _))
            ) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn act(&self, connector: &Connector, healing: bool) -> Option<()> {
        let to = addr(rand::random_range(0..self.nodes));
        let (200, Value::Array(mut nodes)) = call(connector, &to, "GET", "/nodes", None).await?
        else {
            return None;
        };
        // The intruder stays demoted.
        nodes.retain(|node| node["ID"] != node_id(intruder::HOST_INDEX).as_str());
        if healing {
            let idle = |n: &&Value| n["Spec"]["Availability"] != "active";
            let Some(node) = nodes.iter().find(idle) else {
                self.all_active.store(true, Ordering::Relaxed);
                return None;
            };
            self.update(connector, &to, node, node["Spec"]["Role"].as_str()?, "active").await?;
            return None;
        }
        let node = &nodes[rand::random_range(0..nodes.len())];
        let role = node["Spec"]["Role"].as_str()?;
        let availability = node["Spec"]["Availability"].as_str()?;
        if rand::random_range(0..100) < 25 {
            let other = if availability == "active" {
                ["drain", "pause"][rand::random_range(0..2)]
            } else {
                "active"
            };
            self.update(connector, &to, node, role, other).await?;
        } else {
            let other = if role == "manager" { "worker" } else { "manager" };
            if self.update(connector, &to, node, other, availability).await? {
                self.role_changes.fetch_add(1, Ordering::Relaxed);
            }
        }
        None
    }

    async fn update(
        &self,
        connector: &Connector,
        to: &str,
        node: &Value,
        role: &str,
        availability: &str,
    ) -> Option<bool> {
        let path =
            format!("/nodes/{}/update?version={}", node["ID"].as_str()?, node["Version"]["Index"]);
        let response = call(
            connector,
            to,
            "POST",
            &path,
            Some(json!({ "Role": role, "Availability": availability })),
        )
        .await?;
        Some(response.0 == 200)
    }
}
