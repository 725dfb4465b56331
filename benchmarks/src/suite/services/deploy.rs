//! Measures the way from an edited line to three new replicas, and the plan of 200 services. Docker
//! Swarm runs on the same engines, with the same stack file and a registry on its manager.

use crate::benchmark::{Benchmark, Options, median, millis, ratio_to_docker};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use std::{
    fs, thread,
    time::{Duration, Instant},
};
use swarm_testkit::{
    Cluster, DockerRelease, Host, Request, SLEEP, Testbed, WEB_1, run_with_timeout,
};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "deploy",
    title: "From the source to the cluster, and the plan of a stack",
    run,
};

const PLANNED_SERVICES: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(240);

/// By default one task at a time stops before its successor starts. The monitor period only
/// shortens the pause between two rounds.
const STACK_FILE: &str = r#"
version: "3.8"
services:
  web:
    build: source
    image: ${REGISTRY}/${STACK}
    healthcheck: {test: "wget -q -O /dev/null http://127.0.0.1:8080/version", interval: 5s}
    ports:
      - {target: 8080, published: "${PORT}", mode: host}
    deploy: {replicas: 3, update_config: {monitor: 1s}}
"#;

/// The scripts of one orchestrator.
struct System {
    stack: &'static str,
    port: u16,
    url: fn(&Cluster) -> String,
    deploy_source: &'static str,
    deploy_many: &'static str,
    compare_many: &'static str,
}

const SYSTEMS: [System; 2] = [
    System {
        stack: "ours",
        port: 8001,
        url: |cluster| cluster.agent(1).url(),
        deploy_source: "swarm stack deploy --build --detach -c stack.yml $STACK",
        deploy_many: "swarm stack deploy -c many.yml many",
        compare_many: "swarm stack plan -c many.yml many",
    },
    System {
        stack: "theirs",
        port: 8002,
        url: |cluster| cluster.host(1).docker_url(),
        deploy_source: "$DOCKER build -t $REGISTRY/$STACK source; $DOCKER push $REGISTRY/$STACK; $DOCKER stack deploy -c stack.yml $STACK",
        deploy_many: "$DOCKER stack deploy -c many.yml many",
        compare_many: "$DOCKER stack deploy -c many.yml many",
    },
];

fn run(options: Options) -> Result<Vec<Measurement>> {
    let (systems, rounds) = if options.quick { (&SYSTEMS[..1], 1) } else { (&SYSTEMS[..], 3) };
    let cluster = start_cluster()?;
    if !options.quick {
        docker_swarm::form(&cluster, 1)?;
    }
    write_files(&cluster)?;
    SYSTEMS[0].sh(
        &cluster,
        &format!("$DOCKER tag {SLEEP} $REGISTRY/idle; $DOCKER push $REGISTRY/idle"),
    )?;
    let deploys =
        medians_in_turn(systems, rounds, |system, round| system.deploy_version(&cluster, round))?;
    let plans = medians_in_turn(systems, rounds, |system, round| {
        system.sh(&cluster, if round == 0 { system.deploy_many } else { system.compare_many })
    })?;
    Ok(vec![
        line("an edited line → three replicas respond with it, median", &deploys, 0.6),
        line(
            &format!(
                "a plan of {PLANNED_SERVICES} services; Docker deploys them unchanged; median"
            ),
            &plans,
            0.5,
        ),
    ])
}

/// Starts three hosts with Debian's newest engine, and the registry.
fn start_cluster() -> Result<Cluster> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(3)?;
    for host in testbed.hosts() {
        host.stop_dockerd()?;
        host.start_dockerd_from(Some(&binaries), &[])?;
    }
    let cluster = Cluster::on(testbed)?.form(1, 2)?;
    docker_swarm::start_registry(&cluster)?;
    Ok(cluster)
}

fn write_files(cluster: &Cluster) -> Result<()> {
    let dir = cluster.host(1).dir();
    fs::create_dir(dir.join("source"))?;
    fs::write(dir.join("source/Dockerfile"), format!("FROM {WEB_1}\nCOPY version /www/\n"))?;
    fs::write(dir.join("stack.yml"), STACK_FILE)?;
    let service = |number| json!({"image": "${REGISTRY}/idle", "environment": {"NUMBER": number}, "deploy": {"replicas": 0}});
    let services: Map<String, Value> =
        (0..PLANNED_SERVICES).map(|number| (format!("service{number}"), service(number))).collect();
    Ok(fs::write(
        dir.join("many.yml"),
        json!({"version": "3.8", "services": services}).to_string(),
    )?)
}

/// Returns a median for each system. Round 0 creates the stack, and does not count.
fn medians_in_turn(
    systems: &[System],
    rounds: usize,
    measure: impl Fn(&System, usize) -> Result<Duration>,
) -> Result<Vec<Duration>> {
    let mut times = vec![Vec::new(); systems.len()];
    for round in 0..=rounds {
        for (system, times) in systems.iter().zip(&mut times) {
            times.push(measure(system, round)?);
        }
    }
    eprintln!("all rounds: {times:.2?}");
    Ok(times.iter().map(|times| median(&times[1..])).collect())
}

impl System {
    /// A replica counts once it responds and is healthy, because only then do the orchestrators
    /// send it requests.
    fn deploy_version(&self, cluster: &Cluster, round: usize) -> Result<Duration> {
        // The systems share the build cache, so each has its own text.
        let version = format!("{} {round}", self.stack);
        let old = cluster
            .testbed()
            .hosts()
            .iter()
            .map(|host| self.healthy_container(host))
            .collect::<Result<Vec<_>>>()?;
        let started_at = Instant::now();
        fs::write(cluster.host(1).dir().join("source/version"), &version)?;
        let submitted = self.sh(cluster, self.deploy_source)?;
        for host in cluster.testbed().hosts() {
            while let Err(error) = self.check_replica(cluster, host, &old, &version) {
                ensure!(
                    started_at.elapsed() < TIMEOUT,
                    "{} on {}: {error:#}",
                    self.stack,
                    host.name()
                );
                thread::sleep(POLL_INTERVAL);
            }
        }
        let time = started_at.elapsed();
        eprintln!("{version}: built and submitted after {submitted:.2?}");
        let is_settled = "$DOCKER service inspect ${STACK}_web --format '{{json .UpdateStatus}}' | grep -E 'null|completed'";
        cluster.until("the end of the update", TIMEOUT, || self.sh(cluster, is_settled))?;
        Ok(time)
    }

    fn check_replica(
        &self,
        cluster: &Cluster,
        host: &Host,
        old: &[Value],
        version: &str,
    ) -> Result<()> {
        let id = self.healthy_container(host)?;
        ensure!(!id.is_null() && !old.contains(&id), "no new container is healthy");
        let response =
            cluster.testbed().http_get_from_outside((host.ip(), self.port), "/version")?;
        ensure!(response.body == version.as_bytes(), "another version responds");
        Ok(())
    }

    /// Returns the id, or null.
    fn healthy_container(&self, host: &Host) -> Result<Value> {
        let filters =
            json!({"name": [format!("{}_web", self.stack)], "health": ["healthy"]}).to_string();
        Ok(host.docker_api(&Request::get("/containers/json").query("filters", &filters))?.json()?
            [0]["Id"]
            .clone())
    }

    fn sh(&self, cluster: &Cluster, script: &str) -> Result<Duration> {
        let host = cluster.host(1);
        let mut command = host.command("sh");
        // This client uses BuildKit without a plugin.
        command.env("DOCKER", DockerRelease::Oldest.client()?).env("DOCKER_BUILDKIT", "1");
        command
            .env("DOCKER_HOST", (self.url)(cluster))
            .env("REGISTRY", docker_swarm::registry_address(cluster));
        command.env("STACK", self.stack).env("PORT", self.port.to_string());
        command.args(["-ec", &format!("cd '{}'; {script}", host.dir().display())]);
        let started_at = Instant::now();
        run_with_timeout(command, TIMEOUT, None)?.ok()?;
        Ok(started_at.elapsed())
    }
}

fn line(label: &str, medians: &[Duration], ratio_max: f64) -> Measurement {
    let theirs = medians.get(1).copied();
    Measurement {
        label: label.to_owned(),
        docker: theirs.map(millis),
        ours: millis(medians[0]),
        ratio: ratio_to_docker(medians[0], theirs),
        target: format!("≤ {ratio_max} × Docker"),
        reached: theirs.map(|theirs| medians[0] <= theirs.mul_f64(ratio_max)),
        ..Measurement::default()
    }
}
