//! Deploys many stack files over each other. Each deployment does what its plan said, leaves an
//! empty plan, and reveals no secret.

use super::plans::{deploy_request, plan_of, request_of};
use super::*;
use aws_lc_rs::digest;
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    sample::{select, subsequence},
    strategy::ValueTree as _,
    test_runner::TestRunner,
};
use std::path::Path;
use swarm_compose::{Budget, LoadOptions, Source};

const SECRET_VALUES: &[&str] = &["first-password", "second-password", "third-password"];

/// `#` stands for the number of the service, and `?` for a number that differs between files.
const SERVICE_OPTIONS: &[&str] = &[
    "command: serve --level ?",
    "environment: {B: '?', A: x, A2: '{{.Task.Slot}}', BARE: null}",
    "labels: [team=?]",
    "ports: ['9#?0:80', '81', '9#01-9#02:53-54/udp']",
    "networks: {net?: {aliases: [alias#]}, default: null}",
    "secrets: [key?, {source: key0, target: other, mode: 0400}]",
    "configs: [{source: settings, target: /etc/settings?}]",
    "volumes: ['data:/data?:ro', /anonymous, {type: tmpfs, target: /cache}]",
    "healthcheck: {test: 'true', interval: ?s}",
    "extra_hosts: ['b:10.0.0.?', 'a:10.0.0.9']",
    "dns_search: [b.test, a?.test]",
    "cap_drop: [net_raw, CHOWN]",
    "stop_grace_period: ?0s",
    "init: true",
];
const DEPLOY_OPTIONS: &[&str] = &[
    "replicas: ?",
    "labels: [swarm.reload=HUP, tier=?]",
    "resources: {limits: {cpus: '0.?', memory: ?00m}}",
    "restart_policy: {condition: on-failure, max_attempts: ?}",
    "placement: {constraints: [node.labels.zone != z?], preferences: [{spread: node.labels.zone}]}",
];

fn any_options(options: &'static [&'static str]) -> impl Strategy<Value = String> {
    let join = |(chosen, number): (Vec<&str>, u8)| {
        chosen.iter().map(|option| option.replace('?', &number.to_string()) + ", ").collect()
    };
    (subsequence(options, 0..=options.len()), 1..=2_u8).prop_map(join)
}

/// The service `s0` is a job, which others may await.
fn any_file() -> impl Strategy<Value = String> {
    let images = select(&["web", "web:1", "library/web:1", "team/web:2"][..]);
    let service = (images, any_options(SERVICE_OPTIONS), any_options(DEPLOY_OPTIONS), 0..4_u8);
    (btree_map(0..4_u8, service, 1..=4), vec(select(SECRET_VALUES), 4)).prop_map(|(services, values)| {
        let mut lines = vec!["services:".to_owned()];
        for (number, (image, options, deploy, awaited)) in &services {
            let mode = if *number == 0 { "mode: replicated-job" } else { "update_config: {parallelism: 0, monitor: 1ms}" };
            let condition = if *awaited == 0 { "service_completed_successfully" } else { "service_started" };
            let order = (awaited < number && services.contains_key(awaited)).then(|| format!("s{awaited}: {{condition: {condition}}}"));
            let line =
                format!("  s#: {{image: '{image}', {options}deploy: {{{deploy}{mode}}}, depends_on: {{{}}}}}", order.unwrap_or_default());
            lines.push(line.replace('#', &number.to_string()));
        }
        lines.push("networks: {net1: {}, net2: {attachable: true, driver_opts: {encrypted: ''}}}\nvolumes: {data: {}}".to_owned());
        lines.push(format!("configs: {{settings: {{content: {}, labels: [count={}]}}}}\nsecrets:", values[3], services.len()));
        lines.extend((0..3).map(|index| format!("  key{index}: {{content: {}}}", values[index])));
        lines.join("\n")
    })
}

/// Returns the start of each encoding of each value and of its digests.
fn secret_traces() -> Vec<String> {
    let mut traces = Vec::new();
    for value in SECRET_VALUES {
        let digests = [&digest::SHA1_FOR_LEGACY_USE_ONLY, &digest::SHA256, &digest::SHA512]
            .map(|kind| digest::digest(kind, value.as_bytes()));
        for bytes in digests.iter().map(AsRef::as_ref).chain([value.as_bytes()]) {
            traces.push(STANDARD_NO_PAD.encode(&bytes[..9]));
            traces.push(hex::encode(&bytes[..6]));
        }
        traces.push((*value).to_owned());
    }
    traces
}

async fn check_deployment(world: &World, client: &Client, request: &Value) {
    let plan = plan_of(client, request).await;
    let before = world.store.state();
    let started = deploy_request(world, client, request).await;
    assert_eq!(started["Changes"], json!(plan.changes), "{request}");
    let after = world.store.state();
    for name in before.services().chain(after.services()).map(|service| &service.current.spec.name)
    {
        let [old, new] = [&before, &after]
            .map(|state| state.service_named(name).map(|service| service.spec_version));
        let is_planned = plan.changes.iter().any(|change| {
            change.name == *name && change.kind == swarm_types::deploy::ObjectKind::Service
        });
        assert_eq!(old != new, is_planned, "{name} in {request}");
    }
    let shown = json!([
        plan,
        started,
        client.get("/swarm/stacks/shop/history").await.1,
        client.get("/swarm/stacks/shop/diff").await.1
    ])
    .to_string();
    assert_eq!(secret_traces().iter().find(|trace| shown.contains(*trace)), None, "{shown}");
}

/// Restarts the services as `docker service update --force` does, which writes back all defaults.
async fn check_written_defaults(client: &Client, request: &Value) {
    for name in field(&request["Stack"]["Services"], "/Spec/Name") {
        allowed(
            client.update(name, "", |spec| with(spec, "/TaskTemplate/ForceUpdate", json!(7))).await,
        );
    }
    assert_eq!(plan_of(client, request).await.changes, [], "{request}");
}

#[tokio::test(start_paused = true)]
async fn the_plan_is_empty_after_each_generated_file() {
    let mut runner = TestRunner::deterministic();
    for round in 0..30 {
        let (world, deployer) = shop().await;
        grant(&world, "--port 0 --port 9000-9999 --port 9000-9999/udp").await;
        let client = if round % 2 == 0 { deployer } else { Client::admin(&world) };
        let mut request = Value::Null;
        for text in vec(any_file(), 4).new_tree(&mut runner).unwrap().current() {
            request = request_of(&client, &text).await;
            check_deployment(&world, &client, &request).await;
        }
        check_written_defaults(&client, &request).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_plan_is_empty_after_each_example() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let folders = examples
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .chain([examples.join("demo/shop")]);
    let files: Vec<_> =
        folders.map(|folder| folder.join("stack.yml")).filter(|file| file.exists()).collect();
    assert!(files.len() >= 7, "{files:?}");
    for file in files {
        // The walkthroughs create the secrets.
        let text =
            std::fs::read_to_string(&file).unwrap().replace("{external: true}", "{file: missing}");
        let read =
            |path: &Path| Ok(std::fs::read(path).unwrap_or_else(|_| SECRET_VALUES[0].into()));
        let options = LoadOptions {
            dialect: Default::default(),
            variables: &|_| None,
            read: &read,
            interpolate: true,
            profiles: &[],
            budget: Budget::default(),
        };
        let source = Source {
            name: file.display().to_string(),
            dir: file.parent().unwrap().to_owned(),
            text,
        };
        let mut stack =
            swarm_compose::load(&[source], &options).unwrap().stack("shop", &options).unwrap();
        // The nodes of the test have neither the labels nor the resources that the examples ask
        // for.
        for task in stack.spec.services.iter_mut().map(|service| &mut service.spec.task_template) {
            task.placement = None;
            task.resources.iter_mut().for_each(|resources| resources.reservations = None);
        }

        // Each member of a database needs its own node, and its labels pass the version gate.
        let (world, _) = shop().await;
        world.worker(3, "w2").await;
        world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);

        let admin = Client::admin(&world);
        let request = json!({"Stack": stack.spec});
        check_deployment(&world, &admin, &request).await;
        check_written_defaults(&admin, &request).await;
    }
}
