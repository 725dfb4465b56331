//! Generates write load. Each client sends its next write when the previous one is acknowledged.

use crate::{api::Api, etcd};
use anyhow::{Result, ensure};
use base64::Engine as _;
use http::{Method, StatusCode};
use serde_json::json;
use std::{
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Bytes of one value: a small configuration file.
const VALUE_BYTES: usize = 300;
/// Connections to etcd, which its clients share as with etcd's own client.
const ETCD_CONNECTIONS_MAX: usize = 32;

#[derive(Debug, Clone)]
pub enum Target {
    /// `POST /configs/create` of the Docker API on a unix socket, a connection per client.
    Configs(PathBuf),
    /// etcd's `Put`.
    Etcd(SocketAddr),
}

#[derive(Debug, Clone, Default)]
pub struct LoadReport {
    /// The latency of each acknowledged write, in ascending order.
    latencies: Vec<Duration>,
    /// From the first write to the last response.
    duration: Duration,
    /// The CPU time of the servers during the run. The caller fills it in.
    pub cpu: Duration,
}

impl LoadReport {
    /// Acknowledged writes per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.duration.as_secs_f64()
    }

    /// The CPU time of the servers per write.
    #[must_use]
    pub fn cpu_per_write(&self) -> Duration {
        self.cpu.div_f64(self.latencies.len().max(1) as f64)
    }

    /// Returns a latency quantile (0 to 1) in milliseconds.
    #[must_use]
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        let index = ((self.latencies.len() as f64 * quantile) as usize)
            .min(self.latencies.len().saturating_sub(1));
        self.latencies.get(index).map_or(0.0, |t| t.as_secs_f64() * 1000.0)
    }
}

enum Client {
    Configs(Api),
    Etcd(etcd::Connection),
}

impl Client {
    async fn write(&mut self, name: &str, value: &[u8], value_base64: &str) -> Result<()> {
        match self {
            Self::Configs(api) => {
                let body = json!({"Name": name, "Data": value_base64}).to_string().into_bytes();
                let (status, response) = api.send(Method::POST, "/configs/create", body).await?;
                ensure!(
                    status == StatusCode::CREATED,
                    "{status} {}",
                    String::from_utf8_lossy(&response)
                );
                Ok(())
            }
            Self::Etcd(connection) => connection.put(name.as_bytes(), value).await,
        }
    }
}

/// Runs `clients` writers for `span`. `tag` makes the names unique. Fails if any write is rejected.
pub async fn run(target: &Target, clients: usize, span: Duration, tag: &str) -> Result<LoadReport> {
    let mut connected = Vec::new();
    let mut shared = Vec::new();
    for number in 0..clients {
        connected.push(match target {
            Target::Configs(socket) => Client::Configs(Api::connect(socket).await?),
            Target::Etcd(addr) => {
                if shared.len() < ETCD_CONNECTIONS_MAX {
                    shared.push(etcd::Connection::open(*addr).await?);
                }
                Client::Etcd(shared[number % shared.len()].clone())
            }
        });
    }
    let started_at = Instant::now();
    let mut loops = tokio::task::JoinSet::new();
    for (number, mut client) in connected.into_iter().enumerate() {
        let tag = format!("{tag}-{number}");
        loops.spawn(async move {
            let mut value = vec![0; VALUE_BYTES];
            rand::fill(&mut value[..]);
            let encoded = base64::engine::general_purpose::STANDARD.encode(&value);
            let mut latencies = Vec::new();
            while started_at.elapsed() < span {
                let sent = Instant::now();
                client.write(&format!("{tag}-{}", latencies.len()), &value, &encoded).await?;
                latencies.push(sent.elapsed());
            }
            anyhow::Ok(latencies)
        });
    }
    let mut load = LoadReport::default();
    while let Some(ended) = loops.join_next().await {
        load.latencies.extend(ended??);
    }
    load.duration = started_at.elapsed();
    load.latencies.sort();
    Ok(load)
}
