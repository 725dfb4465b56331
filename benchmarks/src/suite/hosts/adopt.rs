//! Measures what services notice of `swarm adopt`, beside a move by hand in which the host drains,
//! leaves and joins.
//!
//! A service is away from the SIGTERM of its old process to the start of its new one. The two
//! methods take turns, each time on three new hosts. The move by hand is a script without pauses,
//! and the new cluster and its service exist beforehand.

use crate::benchmark::{Options, median, millis};
use crate::report::Measurement;
use anyhow::{Context, Result, ensure};
use std::{fs, time::Duration};
use swarm_testkit::{BUSYBOX, Cluster, HEALTH, Role, run_with_timeout};

const TIMEOUT: Duration = Duration::from_secs(300);
const DATA_HOST: u8 = 2;
/// Notes its start and its stop on the clock that all hosts share.
const STORE: &str = r#"note() { read now _ </proc/uptime; echo $now >>/data/times; }; trap "note; exit" TERM; note; sleep infinity & wait"#;
const CALLER: &str = "trap exit TERM; while sleep 0.02; do wget -q -O /dev/null http://api:8080/ && echo served || echo lost; done";

#[derive(Debug, Clone, Copy)]
struct RequestCounts {
    served: usize,
    lost: usize,
}

pub(super) fn measure(options: Options) -> Result<Vec<Measurement>> {
    let rounds = if options.quick { 1 } else { 5 };
    let (by_hand, (adopted, requests)): (Vec<_>, (Vec<_>, Vec<_>)) =
        (0..rounds).map(|_| Ok((time_move_by_hand()?, time_adoption()?))).collect::<Result<_>>()?;
    let by_hand = median(&by_hand);
    let adopted = median(&adopted);
    let ratio = adopted.div_duration_f64(by_hand);
    let served: usize = requests.iter().map(|counts| counts.served).sum();
    let lost: usize = requests.iter().map(|counts| counts.lost).sum();
    Ok(vec![
        Measurement {
            label: format!("`adopt`: a service with a volume, from SIGTERM to the start of its new process, median of {rounds}"),
            ours: format!("{}; drain, leave and join {}", millis(adopted), millis(by_hand)),
            ratio: format!("{ratio:.2} ×"),
            target: "≤ 0.4 ×".to_owned(),
            reached: Some(ratio <= 0.4),
            ..Measurement::default()
        },
        Measurement {
            label: "`adopt`: failed requests from a service to one with two replicas (`dnsrr`), without retries".to_owned(),
            ours: format!("{lost} of {}", served + lost),
            target: "0".to_owned(),
            reached: Some(lost == 0),
            ..Measurement::default()
        },
    ])
}

fn time_move_by_hand() -> Result<Duration> {
    let cluster = start_docker_swarm()?;
    shell(&cluster, 3, "docker swarm leave")?;
    cluster.init(3)?;
    create_store(&cluster, 3, "swarm")?;

    shell(&cluster, 1, "docker node update --availability drain h2")?;
    // A host that leaves earlier kills the task, and can keep the network's VXLAN device.
    wait_for(&cluster, DATA_HOST, r#"[ -z "$(docker network ls --quiet --filter name=back)" ]"#)?;
    shell(&cluster, DATA_HOST, "docker swarm leave")?;
    cluster.join(DATA_HOST, Role::Manager)?;
    wait_for(&cluster, 3, "swarm node update --label-add data=yes h2")?;
    read_downtime(&cluster)
}

fn time_adoption() -> Result<(Duration, RequestCounts)> {
    let cluster = start_docker_swarm()?;
    let create = "docker service create --detach --no-resolve-image --network front";
    let api = format!(
        "socat -u TCP-LISTEN:5140,fork OPEN:/run/requests,creat,append >/dev/null 2>&1 &
        docker network create --driver overlay front
        {create} --name api --replicas 2 --endpoint-mode dnsrr {HEALTH}"
    );
    shell(&cluster, 1, &api)?;
    wait_for(&cluster, 1, "docker service ls | grep 2/2")?;
    let logging = "--log-driver syslog --log-opt syslog-address=tcp://h1:5140";
    shell(
        &cluster,
        1,
        &format!(
            "{create} --name caller --update-order start-first {logging} {BUSYBOX} sh -c '{CALLER}'"
        ),
    )?;

    let before = wait_for_requests(&cluster, 20)?;
    shell(&cluster, 1, "swarm adopt --yes")?;
    let at_end = wait_for_requests(&cluster, 0)?;
    let after = wait_for_requests(&cluster, at_end.served + 20)?;
    Ok((
        read_downtime(&cluster)?,
        RequestCounts { served: after.served - before.served, lost: after.lost - before.lost },
    ))
}

/// Creates a Docker swarm on the default ports, with the manager h1 and the running service
/// `store`.
fn start_docker_swarm() -> Result<Cluster> {
    let cluster = Cluster::up(3)?;
    cluster.start_sshd()?;
    let token = shell(
        &cluster,
        1,
        "docker swarm init --advertise-addr eth0 >/dev/null; docker swarm join-token --quiet worker",
    )?;
    for host in [2, 3] {
        shell(&cluster, host, &format!("docker swarm join --token {token} h1:2377"))?;
    }
    wait_for(&cluster, 1, "docker node update --label-add data=yes h2")?;
    create_store(&cluster, 1, "docker")?;
    wait_for_times(&cluster, 1)?;
    wait_for(&cluster, 1, "docker service ls | grep 1/1")?;
    Ok(cluster)
}

fn create_store(cluster: &Cluster, host: u8, program: &str) -> Result<()> {
    let script = format!(
        "{program} network create --driver overlay back
        {program} service create --detach --no-resolve-image --name store --network back --constraint node.labels.data==yes \
            --mount src=data,dst=/data {BUSYBOX} sh -c '{STORE}'"
    );
    shell(cluster, host, &script).map(drop)
}

fn read_downtime(cluster: &Cluster) -> Result<Duration> {
    let times = wait_for_times(cluster, 3)?;
    Duration::try_from_secs_f64(times[2] - times[1])
        .context("the program started before it stopped")
}

fn wait_for_times(cluster: &Cluster, count: usize) -> Result<Vec<f64>> {
    cluster.until("the start of the program", TIMEOUT, || {
        let text = fs::read_to_string(
            cluster.host(DATA_HOST).docker_data().join("volumes/data/_data/times"),
        )?;
        ensure!(text.lines().count() == count, "the times are {text:?}");
        Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
    })
}

fn wait_for_requests(cluster: &Cluster, served_min: usize) -> Result<RequestCounts> {
    cluster.until("requests", TIMEOUT, || {
        let log = fs::read_to_string(cluster.host(1).run_dir().join("requests"))?;
        let counts = RequestCounts {
            served: log.matches(": served\n").count(),
            lost: log.matches(": lost\n").count(),
        };
        ensure!(counts.served >= served_min, "{counts:?}");
        Ok(counts)
    })
}

fn wait_for(cluster: &Cluster, host: u8, script: &str) -> Result<()> {
    cluster.until(script, TIMEOUT, || shell(cluster, host, script)).map(drop)
}

fn shell(cluster: &Cluster, host: u8, script: &str) -> Result<String> {
    let mut command = cluster.host(host).command("sh");
    command.args(["-ec", script]);
    run_with_timeout(command, TIMEOUT, None)?.ok()
}
