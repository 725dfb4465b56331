//! Measures `docker exec` and `docker cp` from a manager to a container on a worker, beside the
//! same commands on the worker.

use crate::benchmark::{Benchmark, Options, median, millis};
use crate::report::Measurement;
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use swarm_testkit::{BUSYBOX, Cluster, DockerRelease, run_with_timeout};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "exec", title: "`docker exec` and `docker cp` on another node", run };

const TIMEOUT: Duration = Duration::from_secs(600);
const TCP_PORT: u16 = 5001;

fn run(options: Options) -> Result<Vec<Measurement>> {
    let (rounds, megabytes) = if options.quick { (11, 200) } else { (41, 1000) };
    let cluster = Cluster::formed(1, 1)?;
    cluster
        .swarm(
            1,
            &[
                "service",
                "create",
                "-d",
                "--name",
                "web",
                "--constraint",
                "node.role==worker",
                BUSYBOX,
                "sleep",
                "infinity",
            ],
        )?
        .ok()?;
    cluster.wait_running("web", 1, TIMEOUT)?;
    let (_, id) = cluster.containers("web")?.pop().context("no container")?;
    let docker = &DockerRelease::Newest.client()?;
    let time = |number, script: &str| -> Result<Duration> {
        let mut command = cluster.host(number).command("bash");
        command
            .env("DOCKER", docker)
            .env("DOCKER_HOST", cluster.agent(number).url())
            .args(["-ec", script]);
        let started_at = Instant::now();
        run_with_timeout(command, TIMEOUT, None)?.ok()?;
        Ok(started_at.elapsed())
    };

    // One shell runs the command ten times, so that entering the host costs little.
    let exec = format!("for _ in {{1..10}}; do $DOCKER exec {id} true; done");
    let pairs: Vec<_> = (0..rounds)
        .map(|_| Ok((time(2, &exec)? / 10, time(1, &exec)? / 10)))
        .collect::<Result<_>>()?;
    let (local, remote): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    let local = median(&local);
    let remote = median(&remote);

    time(2, &format!("$DOCKER exec {id} truncate -s {megabytes}000000 /data"))?;
    let copy = format!("$DOCKER cp {id}:/data - >/dev/null");
    let local_copy = time(2, &copy)?;
    let rate = |time: Duration| format!("{:.0} MB/s", f64::from(megabytes) / time.as_secs_f64());
    let measure_copy = |link: &str| -> Result<Measurement> {
        let remote_copy = time(1, &copy)?;
        let tcp = time_tcp_stream(&cluster, megabytes)?;
        Ok(Measurement {
            label: format!("`cp` of {megabytes} MB, {link}"),
            ours: format!(
                "{}; {} on its own host; TCP {}",
                rate(remote_copy),
                rate(local_copy),
                rate(tcp)
            ),
            target: "≥ 70 % of TCP".to_owned(),
            reached: Some(remote_copy.mul_f64(0.7) <= tcp),
            ..Measurement::default()
        })
    };
    let unlimited = measure_copy("link without a limit")?;
    time(2, "tc qdisc add dev eth0 root tbf rate 1gbit burst 1mb latency 20ms")?;
    let gigabit = measure_copy("1 Gbit/s")?;
    Ok(vec![
        Measurement {
            label: "`exec true`, median".to_owned(),
            ours: format!("{}; {} on its own host", millis(remote), millis(local)),
            target: "≤ 1.3 × own host + 5 ms".to_owned(),
            reached: Some(remote <= local.mul_f64(1.3) + Duration::from_millis(5)),
            ..Measurement::default()
        },
        unlimited,
        gigabit,
    ])
}

/// Times a plain TCP stream from the worker to the manager.
fn time_tcp_stream(cluster: &Cluster, megabytes: u32) -> Result<Duration> {
    let script = format!(
        "import socket\nclient, _ = socket.create_server(('', {TCP_PORT})).accept()\n\
         block = bytes(1000000)\nfor _ in range({megabytes}): client.sendall(block)"
    );
    let mut server = cluster.host(2).command("python3").args(["-c", &script]).spawn()?;
    let stream = cluster.until("the TCP server", TIMEOUT, || {
        cluster.host(1).connect((cluster.host(2).ip(), TCP_PORT), TIMEOUT)
    })?;
    let started_at = Instant::now();
    std::io::copy(&mut std::io::BufReader::with_capacity(1 << 17, stream), &mut std::io::sink())?;
    let time = started_at.elapsed();
    server.wait()?;
    Ok(time)
}
