//! Compares a deployer of one stack with an admin on the API port, and writes with and without the
//! audit log.
//!
//! One manager runs, so that no replication hides a cost. The requests of a comparison alternate.
//! The deployer's stack has a quota, the admin's has none, and the audit log is full.

use crate::{
    api::Api,
    benchmark::{Benchmark, Options, median, runtime},
    managers::{Managers, free_address},
    report::Measurement,
};
use anyhow::{Context as _, Result, ensure};
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use swarm_client::{Endpoint, TlsMaterial};
use swarm_types::{STACK_LABEL, access::IssuedCredential};

pub(super) const BENCHMARK: Benchmark = Benchmark {
    name: "access",
    title: "Users and the audit log, with 1,000 users and 5,000 services",
    run,
};

/// Each stack has one user.
const STACKS: usize = 1000;
const SERVICES_PER_STACK: usize = 5;
/// Records with this much detail fill the audit log.
const FILLER_RECORDS: usize = 12_000;
const FILLER_CHARS: usize = 500;
const REQUESTS_PER_ROUND: usize = 25;
const SCOPED_RATIO_MAX: f64 = 1.2;
const AUDIT_RATIO_MAX: f64 = 1.1;

fn run(options: Options) -> Result<Vec<Measurement>> {
    runtime()?.block_on(measure(if options.quick { 4 } else { 40 }))
}

async fn measure(rounds: usize) -> Result<Vec<Measurement>> {
    let managers = Managers::start(1).await?;
    let mut root = Api::connect(&managers.leader().await?.socket()).await?;
    let port = free_address()?.port();
    update_swarm(&mut root, "API", json!({"Enabled": true, "Port": port})).await?;
    fill_state(&mut root).await?;
    root.post(
        "/swarm/stacks/s0/update",
        &json!({"Grant": [{"Kind": "managers"}], "Quota": {"replicas": 10}}),
    )
    .await?;
    let mut scoped =
        Client::connect(&mut root, port, "s0", json!({"Role": "deployer", "Stacks": ["s0"]}))
            .await?;
    let mut admin =
        Client::connect(&mut root, port, "s1", json!({"Role": "admin", "Cluster": true})).await?;
    let [mut lists, mut writes, mut audited] = [(); 3].map(|()| Comparison::default());
    for _ in 0..rounds * REQUESTS_PER_ROUND {
        lists.ours.push(scoped.time_list().await?);
        lists.baseline.push(admin.time_list().await?);
    }
    for _ in 0..rounds * REQUESTS_PER_ROUND {
        writes.ours.push(scoped.time_write().await?);
        writes.baseline.push(admin.time_write().await?);
    }
    for _ in 0..rounds {
        for (is_on, times) in [(false, &mut audited.baseline), (true, &mut audited.ours)] {
            update_swarm(&mut root, "Audit", is_on.into()).await?;
            for _ in 0..REQUESTS_PER_ROUND {
                times.push(admin.time_write().await?);
            }
        }
    }
    Ok(vec![
        lists.summarize("a deployer lists the services of a stack", "an admin", SCOPED_RATIO_MAX),
        writes.summarize("a deployer updates a service", "an admin", SCOPED_RATIO_MAX),
        audited.summarize("an update with its audit record", "without", AUDIT_RATIO_MAX),
    ])
}

async fn update_swarm(root: &mut Api, field: &str, value: Value) -> Result<()> {
    let mut swarm = root.get("/swarm").await?;
    swarm["Spec"][field] = value;
    root.post(&format!("/swarm/update?version={}", swarm["Version"]["Index"]), &swarm["Spec"])
        .await
        .map(drop)
}

async fn fill_state(root: &mut Api) -> Result<()> {
    for stack in (0..STACKS).map(|number| format!("s{number}")) {
        root.post(
            "/swarm/users/create",
            &json!({"Name": stack, "Rights": {"Role": "deployer", "Stacks": [stack]}}),
        )
        .await?;
        for number in 0..SERVICES_PER_STACK {
            root.post("/services/create", &service_spec(&stack, number)).await?;
        }
    }
    for stack in ["s0", "s1"] {
        root.post("/networks/create", &json!({"Name": format!("{stack}_default"), "Driver": "overlay", "Labels": {STACK_LABEL: stack}}))
            .await?;
    }
    for number in 0..FILLER_RECORDS {
        root.post(
            "/swarm/audit/records",
            &json!({"User": format!("s{}", number % STACKS), "Detail": "x".repeat(FILLER_CHARS)}),
        )
        .await?;
    }
    Ok(())
}

fn service_spec(stack: &str, number: usize) -> Value {
    json!({
        "Name": format!("{stack}_{number}"),
        "Labels": {STACK_LABEL: stack},
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    })
}

/// One user's connection to the port, and the stack on which the user works.
struct Client {
    api: Api,
    stack: &'static str,
}

impl Client {
    async fn connect(
        root: &mut Api,
        port: u16,
        stack: &'static str,
        rights: Value,
    ) -> Result<Self> {
        let issued = root
            .post(
                "/swarm/users/create",
                &json!({"Name": format!("client-{stack}"), "Rights": rights}),
            )
            .await?;
        let IssuedCredential { ca_certificate, certificate, key, .. } =
            serde_json::from_slice(&issued)?;
        let tls = TlsMaterial {
            ca: Some(ca_certificate.into()),
            cert: Some(certificate.into()),
            key: Some(key.into()),
            skip_verify: false,
        };
        let endpoint = Endpoint::parse(&format!("tcp://127.0.0.1:{port}"), Some(tls))?;
        Ok(Self { api: Api::over(swarm_client::dial(&endpoint).await?).await?, stack })
    }

    /// Sends the request of `docker stack services`, so both users get responses of the same size.
    async fn time_list(&mut self) -> Result<Duration> {
        let path = format!(
            "/services?status=true&filters=%7B%22label%22:%5B%22{STACK_LABEL}%3D{}%22%5D%7D",
            self.stack
        );
        let started_at = Instant::now();
        let (_, body) = self.api.send(Method::GET, &path, Vec::new()).await?;
        let time = started_at.elapsed();
        let services: Vec<Value> =
            serde_json::from_slice(&body).with_context(|| format!("{body:?}"))?;
        ensure!(services.len() == SERVICES_PER_STACK, "the list has {} services", services.len());
        Ok(time)
    }

    async fn time_write(&mut self) -> Result<Duration> {
        let Self { api, stack } = self;
        let version = api.get(&format!("/services/{stack}_0")).await?["Version"]["Index"].take();
        let mut spec = service_spec(stack, 0);
        spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!([format!("VERSION={version}")]);
        spec["TaskTemplate"]["Networks"] = json!([{"Target": format!("{stack}_default")}]);
        let started_at = Instant::now();
        api.post(&format!("/services/{stack}_0/update?version={version}"), &spec).await?;
        Ok(started_at.elapsed())
    }
}

#[derive(Default)]
struct Comparison {
    ours: Vec<Duration>,
    baseline: Vec<Duration>,
}

impl Comparison {
    fn summarize(&self, label: &str, baseline_name: &str, ratio_max: f64) -> Measurement {
        let ours = median(&self.ours);
        let baseline = median(&self.baseline);
        let ratio = ours.div_duration_f64(baseline);
        Measurement {
            label: format!("{label}, median of {}", self.ours.len()),
            ours: format!("{} µs", ours.as_micros()),
            ratio: format!("{ratio:.2} × {baseline_name} ({} µs)", baseline.as_micros()),
            target: format!("≤ {ratio_max} ×"),
            reached: Some(ratio <= ratio_max),
            ..Measurement::default()
        }
    }
}
