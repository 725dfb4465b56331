//! Measures how long an image takes to other nodes, beside `docker save | docker load` and beside a
//! registry.

use crate::benchmark::{Benchmark, Options, median, seconds};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use swarm_testkit::{Cluster, Request, run_with_timeout};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "images", title: "Images from node to node", run };

const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LAYERS: u32 = 5;
const LARGE_ROUNDS: u32 = 3;
const RECEIVERS: [u8; 3] = [2, 3, 4];

/// The manager's host builds. The registry delivers to a fifth host, because an engine that has
/// loaded a layer would pull it again.
fn run(options: Options) -> Result<Vec<Measurement>> {
    let (megabytes, rounds) = if options.quick { (100, 3) } else { (500, 5) };
    let cluster = Cluster::up(5)?.form(1, 3)?;
    let sh = |script: &str| -> Result<Duration> {
        let mut command = cluster.host(1).command("bash");
        command
            .env("DOCKER_HOST", cluster.host(1).docker_url())
            .env("FIFTH", cluster.host(5).docker_url())
            .env("DOCKER_BUILDKIT", "0");
        command.args([
            "-ec",
            &format!("set -o pipefail; cd {}; {script}", cluster.host(1).dir().display()),
        ]);
        let started_at = Instant::now();
        run_with_timeout(command, TIMEOUT, None)?.ok()?;
        Ok(started_at.elapsed())
    };
    let build_base = |name: &str| {
        sh(&format!(
            "rm -rf base; mkdir base; cd base; echo 'FROM swarm-test/sleep' >Dockerfile
            for n in $(seq {LAYERS}); do head -c {}000000 /dev/urandom >$n; echo COPY $n / >>Dockerfile; done; docker build -qt {name} .; sync",
            megabytes / LAYERS
        ))
    };
    let urls = RECEIVERS.map(|number| cluster.host(number).docker_url()).join(" ");
    let remove_copies = || {
        sh(&format!(
            "for url in {urls}; do docker -H $url images -q base | xargs -r docker -H $url rmi -f; done; sync"
        ))
    };
    build_base("base")?;
    sh("docker save -o file.tar base; sync")?;
    let engines_alone =
        sh(&format!("printf '%s\\n' {urls} | xargs -P 3 -I URL docker -H URL load -i file.tar"))?;
    sh("rm -r file.tar base")?;
    let mut to_three = Vec::new();
    let mut piped = Vec::new();
    for _ in 0..LARGE_ROUNDS {
        remove_copies()?;
        piped.push(sh("docker save base | docker -H $FIFTH load")?);
        sh("docker -H $FIFTH rmi base; sync")?;
        to_three.push(deliver(&cluster, "base", &RECEIVERS)?);
    }
    eprintln!("to three nodes: {to_three:.1?}; save into load: {piped:.1?}");
    let to_three = median(&to_three);
    let piped = median(&piped);

    docker_swarm::start_registry(&cluster)?;
    let address = docker_swarm::registry_address(&cluster);
    let push_and_pull = |name| {
        sh(&format!(
            "docker tag {name} {address}/app; docker push -q {address}/app; docker -H $FIFTH pull -q {address}/app"
        ))
    };
    push_and_pull("base")?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds {
        sh(
            "mkdir -p top; cd top; head -c 1000000 /dev/urandom >top; printf 'FROM base\\nCOPY top /' >Dockerfile; docker build -qt top .; sync",
        )?;
        ours.push(deliver(&cluster, "top", &RECEIVERS[..1])?);
        theirs.push(push_and_pull("top")?);
    }
    let ours = median(&ours);
    let theirs = median(&theirs);
    Ok(vec![
        Measurement {
            label: format!("{megabytes} MB to three nodes, median"),
            ours: format!(
                "{}; three `load` of a file alone {}; `save` into `load` to one {}",
                seconds(to_three),
                seconds(engines_alone),
                seconds(piped)
            ),
            target: "≤ 1.5 × `save` into `load`".to_owned(),
            reached: Some(to_three <= piped.mul_f64(1.5)),
            ..Measurement::default()
        },
        Measurement {
            label: "a new top layer of 1 MB to one node, median".to_owned(),
            ours: format!("{}; push and pull {}", seconds(ours), seconds(theirs)),
            target: "≤ push and pull".to_owned(),
            reached: Some(ours <= theirs),
            ..Measurement::default()
        },
    ])
}

/// Times a `service create` until the engines of the hosts have the image.
fn deliver(cluster: &Cluster, image: &str, hosts: &[u8]) -> Result<Duration> {
    let id = cluster.host(1).docker(&["inspect", "--format", "{{.Id}}", image])?.ok()?;
    let constraint = if hosts.len() == 1 { "node.hostname==h2" } else { "node.role==worker" };
    let started_at = Instant::now();
    cluster
        .swarm(
            1,
            &[
                "service",
                "create",
                "-d",
                "--name",
                "app",
                "--mode",
                "global",
                "--constraint",
                constraint,
                image,
            ],
        )?
        .ok()?;
    for number in hosts {
        while cluster.host(*number).docker_api(&Request::get(&format!("/images/{id}/json")))?.status
            != 200
        {
            ensure!(
                started_at.elapsed() < TIMEOUT,
                "h{number} lacks the image\n{}",
                cluster.logs()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    let time = started_at.elapsed();
    cluster.wait_running("app", hosts.len(), TIMEOUT)?;
    cluster.swarm(1, &["service", "rm", "app"])?.ok()?;
    cluster.until("no container", TIMEOUT, || {
        cluster.containers("app")?.is_empty().then_some(()).context("one runs")
    })?;
    Ok(time)
}
