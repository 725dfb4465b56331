//! Measures how long `volume move` stops a task, beside a container that is stopped, copied with
//! `tar` and started. Also measures the bytes of a move back to the kept copy.

use crate::benchmark::{Benchmark, Options, median, millis};
use crate::report::Measurement;
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use swarm_testkit::{BUSYBOX, Cluster, run_with_timeout};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "volume", title: "Moving a volume between two workers over 1 Gbit/s", run };

const TIMEOUT: Duration = Duration::from_secs(1800);
const SOURCE: u8 = 2;
const TARGET: u8 = 3;
const TAR_PORT: u16 = 5001;
/// Notes its start and its stop on the clock that all hosts share. It also rewrites the ten files
/// when it stops, so no earlier pass has them.
const PROGRAM: &str = r#"note() { cut -d ' ' -f 1 /proc/uptime >>/data/times; }
change() { for n in $(seq 10); do dd if=/dev/urandom of=/data/$n bs=1000000 count=1 conv=notrunc 2>/dev/null; done; }
trap 'note; change; exit' TERM
note
while :; do sleep 2 & wait; change; done"#;
/// Rewrites a random hundredth of the pages of 8 KiB in a file.
const CHANGE_PAGES: &str = "import os, random, sys
file = os.open(sys.argv[1], os.O_WRONLY)
pages = os.fstat(file).st_size // 8192
for page in random.Random(1).sample(range(pages), pages // 100): os.pwrite(file, os.urandom(8192), page * 8192)";

fn run(options: Options) -> Result<Vec<Measurement>> {
    let (rounds, files) = if options.quick { (1, 200) } else { (3, 1000) };
    let cluster = Cluster::formed(1, 2)?;
    for host in 1..=3 {
        shell(&cluster, host, "tc qdisc add dev eth0 root tbf rate 1gbit burst 1mb latency 20ms")?;
    }
    let measure = |round| {
        Ok((
            time_move(&cluster, &format!("moved{round}"), files)?,
            time_tar(&cluster, &format!("copied{round}"), files)?,
        ))
    };
    let (moved, copied): (Vec<_>, Vec<_>) = (0..rounds).map(measure).collect::<Result<_>>()?;
    let moved = median(&moved);
    let copied = median(&copied);
    let downtime = Measurement {
        label: format!("downtime with {files} files of 1 MB, of which ten change"),
        ours: format!("{}; stop, `tar` and start {}", millis(moved), millis(copied)),
        target: "≤ 0.25 × with 1,000 files".to_owned(),
        reached: (!options.quick).then_some(moved <= copied / 4),
        ..Measurement::default()
    };
    Ok(vec![downtime, measure_move_back(&cluster, if options.quick { 100 } else { 500 })?])
}

/// The task holds its file open for writing, as a database does. So each pass compares all of it.
fn measure_move_back(cluster: &Cluster, megabytes: u32) -> Result<Measurement> {
    let name = "returned";
    let table = |host| format!("{}/table", data_dir(cluster, host, name));
    cluster.host(SOURCE).docker(&["volume", "create", name])?.ok()?;
    shell(cluster, SOURCE, &format!("head -c {megabytes}MB /dev/urandom >'{}'", table(SOURCE)))?;
    start_service(cluster, name, "exec 3>>/data/table; trap exit TERM; sleep 9999 & wait")?;
    let count_move = |host: u8| -> Result<f64> {
        let before = read_wire_bytes(cluster, host)?;
        cluster.swarm(1, &["volume", "move", name, cluster.host(host).hostname()])?.ok()?;
        cluster.wait_running(name, 1, TIMEOUT)?;
        Ok((read_wire_bytes(cluster, host)? - before) as f64 / 1e6)
    };
    let first = count_move(TARGET)?;
    shell(cluster, TARGET, &format!("python3 -c '{CHANGE_PAGES}' '{}'", table(TARGET)))?;
    let back = count_move(SOURCE)?;
    let checksum = |host| shell(cluster, host, &format!("cksum <'{}'", table(host)));
    ensure!(checksum(SOURCE)? == checksum(TARGET)?, "the copies differ");
    Ok(Measurement {
        label: format!(
            "bytes of a move back of {megabytes} MB, with 1 % changed in scattered pages of 8 KiB"
        ),
        ours: format!("{back:.1} MB; the first move {first:.1} MB"),
        target: "≤ 0.05 ×".to_owned(),
        reached: Some(back <= first * 0.05),
        ..Measurement::default()
    })
}

/// Counts both directions of the host's interface.
fn read_wire_bytes(cluster: &Cluster, host: u8) -> Result<u64> {
    Ok(shell(cluster, host, "set -- $(sed -n 's/^ *eth0://p' /proc/net/dev); echo $(($1 + $9))")?
        .trim()
        .parse()?)
}

fn start_service(cluster: &Cluster, name: &str, program: &str) -> Result<()> {
    let create = format!(
        "service create -d --name {name} --label swarm.volume.sticky=true --mount src={name},dst=/data {BUSYBOX} sh -c"
    );
    cluster.swarm(1, &Vec::from_iter(create.split(' ').chain([program])))?.ok()?;
    cluster.wait_running(name, 1, TIMEOUT).map(drop)
}

fn time_move(cluster: &Cluster, name: &str, files: u32) -> Result<Duration> {
    fill_volume(cluster, name, files)?;
    start_service(cluster, name, PROGRAM)?;
    wait_for_times(cluster, SOURCE, name, 1)?;
    cluster
        .swarm(1, &["volume", "move", "--detach", name, cluster.host(TARGET).hostname()])?
        .ok()?;
    let downtime = read_downtime(cluster, name)?;
    cluster.swarm(1, &["service", "rm", name])?.ok()?;
    remove_volume(cluster, name).map(|()| downtime)
}

/// This copy is neither encrypted, verified nor synced.
fn time_tar(cluster: &Cluster, name: &str, files: u32) -> Result<Duration> {
    fill_volume(cluster, name, files)?;
    for host in [SOURCE, TARGET] {
        cluster
            .host(host)
            .docker(&[
                "create",
                "--name",
                name,
                "-v",
                &format!("{name}:/data"),
                BUSYBOX,
                "sh",
                "-c",
                PROGRAM,
            ])?
            .ok()?;
    }
    cluster.host(SOURCE).docker(&["start", name])?.ok()?;
    wait_for_times(cluster, SOURCE, name, 1)?;
    let script = format!(
        "import socket, subprocess, sys\nclient, _ = socket.create_server(('', {TAR_PORT})).accept()\n\
         subprocess.run(['tar', '-xC', sys.argv[1]], stdin=client, check=True)"
    );
    let mut receiver = cluster
        .host(TARGET)
        .command("python3")
        .args(["-c", &script, &data_dir(cluster, TARGET, name)])
        .spawn()?;
    cluster.until("the receiver", TIMEOUT, || {
        shell(cluster, TARGET, &format!("ss -ltn | grep :{TAR_PORT}"))
    })?;
    cluster.host(SOURCE).docker(&["stop", name])?.ok()?;
    shell(
        cluster,
        SOURCE,
        &format!(
            "tar -cC '{}' . >/dev/tcp/{}/{TAR_PORT}",
            data_dir(cluster, SOURCE, name),
            cluster.host(TARGET).ip()
        ),
    )?;
    ensure!(receiver.wait()?.success(), "tar failed");
    cluster.host(TARGET).docker(&["start", name])?.ok()?;
    let downtime = read_downtime(cluster, name)?;
    for host in [SOURCE, TARGET] {
        cluster.host(host).docker(&["rm", "--force", name])?.ok()?;
    }
    remove_volume(cluster, name).map(|()| downtime)
}

fn fill_volume(cluster: &Cluster, name: &str, files: u32) -> Result<()> {
    cluster.host(SOURCE).docker(&["volume", "create", name])?.ok()?;
    let dir = data_dir(cluster, SOURCE, name);
    shell(cluster, SOURCE, &format!("cd '{dir}'; for n in $(seq {files}); do head -c 1000000 /dev/urandom >$n; done; sync -f .")).map(drop)
}

fn remove_volume(cluster: &Cluster, name: &str) -> Result<()> {
    [SOURCE, TARGET].into_iter().try_for_each(|host| {
        let remove = || {
            cluster.swarm(1, &["volume", "rm", "--node", cluster.host(host).hostname(), name])?.ok()
        };
        cluster.until("the removal of the volume", TIMEOUT, remove).map(drop)
    })
}

fn read_downtime(cluster: &Cluster, name: &str) -> Result<Duration> {
    let times = wait_for_times(cluster, TARGET, name, 3)?;
    Duration::try_from_secs_f64(times[2] - times[1])
        .context("the program started before it stopped")
}

fn wait_for_times(cluster: &Cluster, host: u8, name: &str, count: usize) -> Result<Vec<f64>> {
    cluster.until("the start of the program", TIMEOUT, || {
        let text = shell(cluster, host, &format!("cat '{}/times'", data_dir(cluster, host, name)))?;
        ensure!(text.lines().count() == count, "the times are {text:?}");
        Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
    })
}

pub(super) fn data_dir(cluster: &Cluster, host: u8, name: &str) -> String {
    format!("{}/volumes/{name}/_data", cluster.host(host).docker_data().display())
}

pub(super) fn shell(cluster: &Cluster, host: u8, script: &str) -> Result<String> {
    let mut command = cluster.host(host).command("bash");
    command.args(["-ec", script]);
    run_with_timeout(command, TIMEOUT, None)?.ok()
}
