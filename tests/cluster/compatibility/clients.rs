//! Runs unmodified third-party clients on one host. The host has a service and a standalone
//! container on the network `shared`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{BUSYBOX, Cluster, SLEEP, WEB_1, run_with_timeout, target_dir, tool_dir};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, text_at, walkthrough::build_images};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/compatibility/clients");

const CHECKS: &[Check<Cluster>] = &[
    ("Prometheus discovers tasks, services, nodes and containers", prometheus),
    ("skopeo reads and writes images", skopeo),
    ("dockerode drives services and streams", dockerode),
    ("an Ansible playbook changes nothing when it is repeated", ansible),
    ("a restarted container cannot take a reused address", a_reused_address_stays_with_its_holder),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("real clients", CheckOrder::Independent, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 0)?;
    docker(&cluster, "network create --driver overlay --attachable shared")?;
    docker(
        &cluster,
        &format!("service create --detach --no-resolve-image --name web --network shared {WEB_1}"),
    )?;
    docker(&cluster, &format!("run --detach --name standalone --network shared {WEB_1}"))?;
    cluster.wait_running("web", 1, TIMEOUT)?;
    Ok(cluster)
}

fn docker(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.docker(1, &line.split(' ').collect::<Vec<_>>())?.ok()
}

/// Runs a client on the host, with the agent as its Docker daemon.
fn run_client(cluster: &Cluster, script: &str) -> Result<String> {
    let mut command = cluster.host(1).command("sh");
    command
        .args(["-ec", script])
        .env("DOCKER_HOST", cluster.agent(1).url())
        .env("HOME", cluster.host(1).dir());
    command.env("FILES", FILES).env("TARGET", target_dir()).env("LC_ALL", "C.UTF-8");
    run_with_timeout(command, 2 * LONG_TIMEOUT, None)?.ok()
}

fn prometheus(cluster: &Cluster) -> Result<()> {
    build_images(&["prometheus"])?;
    run_client(cluster, r#"docker load --input "$TARGET/examples/prometheus.tar""#)?;
    let job = |name: &str, kind: &str, mut discovery: serde_json::Value| {
        (discovery["host"], discovery["refresh_interval"]) =
            ("unix:///docker.sock".into(), "2s".into());
        json!({"job_name": name, kind: [discovery]})
    };
    let mut jobs = ["tasks", "services", "nodes"]
        .map(|role| job(role, "dockerswarm_sd_configs", json!({"role": role})))
        .to_vec();
    jobs.push(job(
        "containers",
        "docker_sd_configs",
        json!({"filters": [{"name": "is-task", "values": ["true"]}]}),
    ));
    let host = cluster.host(1);
    let socket = cluster.agent(1).socket();
    let config = host.dir().join("prometheus.yml");
    fs::write(&config, json!({"scrape_configs": jobs}).to_string())?;
    let mounts = format!(
        "--volume {}:/docker.sock --volume {}:/config.yml",
        socket.display(),
        config.display()
    );
    docker(
        cluster,
        &format!(
            "run -d --name prometheus --network host {mounts} swarm-example/prometheus:1 prometheus --config.file /config.yml"
        ),
    )?;
    cluster.until("one target of each job", TIMEOUT, || {
        let response = host.http_get((host.ip(), 9090), "/api/v1/targets")?.json()?;
        let targets = response["data"]["activeTargets"].as_array().context("no targets")?;
        for (job, label, value) in [
            ("tasks", "__meta_dockerswarm_service_name", "web"),
            ("tasks", "__meta_dockerswarm_network_name", "shared"),
            ("services", "__meta_dockerswarm_network_name", "shared"),
            ("nodes", "__meta_dockerswarm_node_hostname", "h1"),
            ("containers", "__meta_docker_container_label_com_docker_swarm_service_name", "web"),
        ] {
            let of_job: Vec<_> =
                targets.iter().filter(|target| target["scrapePool"] == job).collect();
            ensure!(
                of_job.len() == 1 && of_job[0]["discoveredLabels"][label] == value,
                "{job} need {label}={value}: {of_job:?}"
            );
        }
        Ok(())
    })?;
    docker(cluster, "rm --force prometheus").map(drop)
}

/// Debian 12's skopeo always uses API 1.22, which Engine 29 refuses too.
fn skopeo(cluster: &Cluster) -> Result<()> {
    const REFUSAL: &str = "client version 1.22 is too old";
    let copy = |url: &str, name: &str| {
        let hosts = format!("--src-daemon-host {url} --dest-daemon-host {url}");
        let images = format!("docker-daemon:{BUSYBOX} docker-daemon:{name}");
        run_client(cluster, &format!(r#"skopeo --tmpdir "$HOME" copy {hosts} {images}"#))
    };

    let through_engine = copy(&cluster.host(1).docker_url(), "direct:1");
    let through_agent = copy(&cluster.agent(1).url(), "copied:1");

    match (through_engine, through_agent) {
        (Err(of_engine), Err(of_agent)) if of_engine.to_string().contains(REFUSAL) => {
            ensure!(of_agent.to_string().contains(REFUSAL), "{of_agent}");
            Ok(())
        }
        (_, copied) => copied.and_then(|_| docker(cluster, "image inspect copied:1").map(drop)),
    }
}

/// Returns the value for `NODE_PATH`.
pub(crate) fn find_dockerode() -> Result<PathBuf> {
    Ok(tool_dir("dockerode")?.join("node_modules"))
}

fn dockerode(cluster: &Cluster) -> Result<()> {
    run_client(
        cluster,
        &format!(r#"NODE_PATH='{}' node "$FILES/drive.js""#, find_dockerode()?.display()),
    )
    .map(drop)
}

fn ansible(cluster: &Cluster) -> Result<()> {
    let play = r#"ANSIBLE_COLLECTIONS_PATH=. ANSIBLE_PIPELINING=1 bin/python -m ansible playbook "$FILES/playbook.yml""#;
    run_client(cluster, &format!("cd '{}'; {play}", tool_dir("python-clients")?.display()))
        .map(drop)
}

fn a_reused_address_stays_with_its_holder(cluster: &Cluster) -> Result<()> {
    docker(
        cluster,
        &format!(
            "service create --detach --no-resolve-image --name ended --restart-condition none --network shared {SLEEP}"
        ),
    )?;
    let task = cluster.wait_running("ended", 1, TIMEOUT)?.remove(0);
    let container =
        text_at(&task, "/Status/ContainerStatus/ContainerID").context("no container")?;
    let address = text_at(&task, "/NetworksAttachments/0/Addresses/0").context("no address")?;
    let (address, _) = address.split_once('/').context("no prefix length")?;
    docker(cluster, &format!("kill {container}"))?;
    docker(cluster, &format!("create --name holder --network shared --ip {address} {SLEEP}"))?;
    cluster.until("the address is free", TIMEOUT, || docker(cluster, "start holder"))?;
    let started = cluster.docker(1, &["start", &container])?;
    ensure!(started.stderr.contains("address already in use"), "{started}");
    ensure!(
        docker(cluster, "exec holder ip address")?.contains(address),
        "the holder lost its link"
    );
    Ok(())
}
