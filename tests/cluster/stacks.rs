//! Tests stacks from compose files with both clients.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::time::Duration;
use swarm_testkit::Cluster;
use swarm_tests::prints;
use swarm_tests::scenario::{Check, Order, Scenario};

/// The timeout allows for a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// The port that the stack publishes on every host.
const PORT: u16 = 9000;

const FILE: &str = "
version: '3.8'
services:
  web:
    image: swarm-test/web:1
    ports: ['9000:8080']
    secrets: [key]
    configs: [{source: text, target: /text}]
    deploy: {replicas: 2}
  other:
    image: swarm-test/web:1
    depends_on: [web]
secrets: {key: {file: ./key.txt}}
configs: {text: {file: ./text.txt}}
";

/// Writes the stack's files on the first host and returns the path of the compose file.
fn files(cluster: &Cluster, text: &str) -> Result<String> {
    let folder = cluster.host(1).run_dir().join("stack");
    fs::create_dir_all(&folder).context("no folder for the stack")?;
    for (name, content) in [("key.txt", "hush"), ("text.txt", "hello"), ("stack.yml", text)] {
        fs::write(folder.join(name), content).with_context(|| format!("could not write {name}"))?;
    }
    folder.join("stack.yml").to_str().map(str::to_owned).context("the folder has a name that is no text")
}

fn answers(cluster: &Cluster) -> Result<()> {
    cluster.until("an answer on every host", SOON, || {
        for number in 1..=2 {
            cluster.bed().http_get_from_outside((cluster.host(number).ip(), PORT), "/")?;
        }
        Ok(())
    })
}

fn a_stack_runs_with_all_it_names(cluster: &Cluster) -> Result<()> {
    let path = files(cluster, FILE)?;
    let run = cluster.swarm(1, &["stack", "deploy", "--detach=false", "--quiet", "--resolve-image", "never", "-c", &path, "shop"])?;
    let lines = run.lines()?;
    let made = ["Creating network shop_default", "Creating secret shop_key", "Creating config shop_text"];
    ensure!(made.iter().all(|made| lines.iter().any(|line| line == made)), "{lines:?}");
    cluster.wait_running("shop_web", 2, SOON)?;
    answers(cluster)?;
    prints(cluster.swarm(1, &["stack", "ls", "--format", "{{.Name}} {{.Services}}"])?, "shop 2")?;
    prints(cluster.docker(1, &["stack", "ls", "--format", "{{.Name}} {{.Services}}"])?, "shop 2")?;
    let own = ["ps", "--quiet", "--filter", "label=com.docker.swarm.service.name=shop_web"];
    let (number, container) = (1..=2)
        .find_map(|number| Some((number, cluster.host(number).docker(&own).ok()?.lines().ok()?.into_iter().next()?)))
        .context("no container of the stack")?;
    let shown = cluster.host(number).docker(&["exec", &container, "cat", "/run/secrets/key", "/text"])?;
    prints(shown, "hushhello")
}

fn a_stack_goes_at_once_and_comes_again(cluster: &Cluster) -> Result<()> {
    let path = files(cluster, FILE)?;
    for round in 0..3 {
        let removed = cluster.swarm(1, &["stack", "rm", "shop"])?;
        ensure!(removed.code() == Some(0), "round {round}: {removed}");
        for kind in ["service", "secret", "config"] {
            prints(cluster.swarm(1, &[kind, "ls", "--quiet"])?, "")?;
        }
        let client = if round % 2 == 0 { Cluster::docker } else { Cluster::swarm };
        let deployed = client(cluster, 1, &["stack", "deploy", "--resolve-image", "never", "-c", &path, "shop"])?;
        ensure!(deployed.code() == Some(0), "round {round}: {deployed}");
        cluster.wait_running("shop_web", 2, SOON)?;
        answers(cluster)?;
    }
    Ok(())
}

fn a_second_file_changes_and_prunes(cluster: &Cluster) -> Result<()> {
    let path = files(cluster, "services: {web: {image: 'swarm-test/web:1', deploy: {replicas: 1}}}")?;
    let deployed = cluster.swarm(1, &["stack", "deploy", "--prune", "--resolve-image", "never", "-c", &path, "shop"])?;
    let lines = deployed.lines()?;
    ensure!(lines.first().is_some_and(|line| line == "Removing service shop_other"), "{lines:?}");
    cluster.wait_running("shop_web", 1, SOON)?;
    prints(cluster.swarm(1, &["stack", "services", "--format", "{{.Name}} {{.Replicas}}", "shop"])?, "shop_web 1/1")?;
    let removed = cluster.docker(1, &["stack", "rm", "shop"])?;
    ensure!(removed.code() == Some(0), "{removed}");
    prints(cluster.swarm(1, &["network", "ls", "--quiet", "--filter", "label=com.docker.stack.namespace=shop"])?, "")
}

const CHECKS: &[Check<Cluster>] = &[
    ("deploy", a_stack_runs_with_all_it_names),
    ("rm and deploy again", a_stack_goes_at_once_and_comes_again),
    ("update and prune", a_second_file_changes_and_prunes),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("stacks", Order::Sequence, || Cluster::formed(1, 1), CHECKS)]
}
