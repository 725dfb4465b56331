//! Tests stacks from compose files with both clients.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::time::Duration;
use swarm_testkit::{Cluster, DockerRelease};
use swarm_tests::expect_stdout;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

/// The timeout allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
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
    deploy: {replicas: 2, update_config: {monitor: 1ms}}
  other:
    image: swarm-test/web:1
    depends_on: [web]
    deploy: {update_config: {monitor: 1ms}}
secrets: {key: {file: ./key.txt}}
configs: {text: {file: ./text.txt}}
";

/// Writes the stack's files on the first host and returns the path of the compose file.
fn write_stack_files(cluster: &Cluster, text: &str) -> Result<String> {
    let directory = cluster.host(1).run_dir().join("stack");
    fs::create_dir_all(&directory).context("could not create the stack's directory")?;
    for (name, content) in [("key.txt", "hush"), ("text.txt", "hello"), ("stack.yml", text)] {
        fs::write(directory.join(name), content)
            .with_context(|| format!("could not write {name}"))?;
    }
    directory.join("stack.yml").to_str().map(str::to_owned).context("the path is not UTF-8")
}

fn wait_for_published_port(cluster: &Cluster) -> Result<()> {
    cluster.until("a response on every host", TIMEOUT, || {
        for number in 1..=2 {
            cluster.testbed().http_get_from_outside((cluster.host(number).ip(), PORT), "/")?;
        }
        Ok(())
    })
}

fn deploy_creates_all_objects(cluster: &Cluster) -> Result<()> {
    let path = write_stack_files(cluster, FILE)?;
    let run = cluster.swarm(
        1,
        &["stack", "deploy", "--quiet", "--resolve-image", "never", "-c", &path, "shop"],
    )?;
    let lines = run.lines()?;
    let created =
        ["Creating network shop_default", "Creating secret shop_key", "Creating config shop_text"];
    ensure!(created.iter().all(|created| lines.iter().any(|line| line == created)), "{lines:?}");
    cluster.wait_running("shop_web", 2, TIMEOUT)?;
    wait_for_published_port(cluster)?;
    expect_stdout(
        cluster.swarm(1, &["stack", "ls", "--format", "{{.Name}} {{.Services}}"])?,
        "shop 2",
    )?;
    expect_stdout(
        cluster.docker(1, &["stack", "ls", "--format", "{{.Name}} {{.Services}}"])?,
        "shop 2",
    )?;
    let own = ["ps", "--quiet", "--filter", "label=com.docker.swarm.service.name=shop_web"];
    let (number, container) = (1..=2)
        .find_map(|number| {
            Some((
                number,
                cluster.host(number).docker(&own).ok()?.lines().ok()?.into_iter().next()?,
            ))
        })
        .context("no container of the stack")?;
    let shown =
        cluster.host(number).docker(&["exec", &container, "cat", "/run/secrets/key", "/text"])?;
    expect_stdout(shown, "hushhello")
}

fn a_removed_stack_can_be_redeployed_at_once(cluster: &Cluster) -> Result<()> {
    let path = write_stack_files(cluster, FILE)?;
    for round in 0..3 {
        let removed = cluster.swarm(1, &["stack", "rm", "--detach", "shop"])?;
        ensure!(removed.code() == Some(0), "round {round}: {removed}");
        for kind in ["service", "secret", "config"] {
            expect_stdout(cluster.swarm(1, &[kind, "ls", "--quiet"])?, "")?;
        }
        let client = if round % 2 == 0 { Cluster::docker } else { Cluster::swarm };
        let deployed = client(
            cluster,
            1,
            &["stack", "deploy", "--resolve-image", "never", "-c", &path, "shop"],
        )?;
        ensure!(deployed.code() == Some(0), "round {round}: {deployed}");
        cluster.wait_running("shop_web", 2, TIMEOUT)?;
        wait_for_published_port(cluster)?;
    }
    Ok(())
}

fn a_second_file_changes_and_prunes(cluster: &Cluster) -> Result<()> {
    let path = write_stack_files(
        cluster,
        "services: {web: {image: 'swarm-test/web:1', deploy: {replicas: 1}}}",
    )?;
    let deployed = cluster.swarm(
        1,
        &[
            "stack",
            "deploy",
            "--detach",
            "--prune",
            "--resolve-image",
            "never",
            "-c",
            &path,
            "shop",
        ],
    )?;
    let lines = deployed.lines()?;
    ensure!(lines.last().is_some_and(|line| line == "Removing service shop_other"), "{lines:?}");
    cluster.wait_running("shop_web", 1, TIMEOUT)?;
    cluster.until("the pruned stack", TIMEOUT, || {
        expect_stdout(
            cluster
                .swarm(1, &["stack", "services", "--format", "{{.Name}} {{.Replicas}}", "shop"])?,
            "shop_web 1/1",
        )
    })?;
    let removed = cluster.docker(1, &["stack", "rm", "shop"])?;
    ensure!(removed.code() == Some(0), "{removed}");
    expect_stdout(
        cluster.swarm(
            1,
            &["network", "ls", "--quiet", "--filter", "label=com.docker.stack.namespace=shop"],
        )?,
        "",
    )
}

/// Has the options in which the two clients once differed.
const UNTIDY_FILE: &str = r#"
version: '3.8'
services:
  app:
    image: swarm-test/web:1
    command: echo "a\nb"
    security_opt: ['label=disable']
    network_mode: host
    ports: ['9001:8080/udp', '9001:8080']
    secrets: [{source: key, target: z}, {source: key, target: a, uid: ''}]
    volumes:
      - {type: tmpfs, target: /t, tmpfs: {mode: 511}}
      - {type: bind, source: /run, target: /b, read_only: true, bind: {create_host_path: true}}
      - {type: volume, target: /v, volume: {nocopy: true}}
    deploy: {resources: {limits: {}, reservations: {cpus: '0'}}}
secrets: {key: {file: ./key.txt}}
"#;

fn both_clients_deploy_the_same_tasks(cluster: &Cluster) -> Result<()> {
    let path = write_stack_files(cluster, UNTIDY_FILE)?;
    let config = cluster.swarm(1, &["stack", "config", "-c", &path])?;
    ensure!(config.stderr.contains("network_mode, security_opt, volumes"), "{config}");
    let deploy = ["stack", "deploy", "--resolve-image", "never", "-c", &path, "turns"];
    cluster.swarm(1, &deploy)?.ok()?;
    let first = cluster.wait_running("turns_app", 1, TIMEOUT)?;
    let clients =
        [Some(DockerRelease::Oldest.client()?), Some(DockerRelease::Newest.client()?), None];
    for (client, replicas) in clients.into_iter().zip(2..) {
        let deployed = client.map_or_else(
            || cluster.swarm(1, &deploy),
            |client| cluster.agent(1).docker_with(&client, &deploy),
        )?;
        ensure!(
            deployed.code() == Some(0) && !deployed.stderr.contains("changed settings"),
            "{deployed}"
        );
        // A new slot shows that the planner has seen the deployment.
        cluster
            .swarm(1, &["service", "scale", "--detach", &format!("turns_app={replicas}")])?
            .ok()?;
        cluster.wait_running("turns_app", replicas, TIMEOUT)?;
        let tasks = cluster.tasks("turns_app")?;
        ensure!(
            tasks
                .iter()
                .filter(|task| task["Slot"] == 1)
                .map(|task| &task["ID"])
                .eq([&first[0]["ID"]]),
            "{tasks:?}"
        );
    }
    let path = write_stack_files(
        cluster,
        &format!("{UNTIDY_FILE}networks: {{default: {{attachable: true}}}}"),
    )?;
    let changed = cluster.swarm(
        1,
        &["stack", "deploy", "--detach", "--resolve-image", "never", "-c", &path, "turns"],
    )?;
    ensure!(
        changed.stderr.contains("Ignoring the changed settings of network turns_default"),
        "{changed}"
    );
    Ok(())
}

const CHECKS: &[Check<Cluster>] = &[
    ("deploy", deploy_creates_all_objects),
    ("rm and deploy again", a_removed_stack_can_be_redeployed_at_once),
    ("update and prune", a_second_file_changes_and_prunes),
    ("both clients in turn", both_clients_deploy_the_same_tasks),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("stacks", CheckOrder::Sequence, || Cluster::formed(1, 1), CHECKS)]
}
