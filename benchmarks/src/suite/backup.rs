//! Measures `swarm backup` beside `etcdctl snapshot save | zstd | age`, the write rate during
//! backups, and `swarm restore`.
//!
//! Both systems hold the same data, compress at the same level, encrypt to the same key, and sync
//! the file to the same disk.

use crate::benchmark::{Benchmark, Options, median, runtime, seconds};
use crate::{
    api::Api,
    etcd::{Connection, Etcd},
    load::{self, Target},
    report::Measurement,
    usage::mb,
};
use anyhow::{Context, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{AgentProcess, Cluster, Request, bin_dir, until};

pub(super) const BENCHMARK: Benchmark = Benchmark {
    name: "backup",
    title: "Backup and restore of 10,000 services and 200 MB of configs",
    run,
};

const SERVICES: usize = 10_000;
const CONFIGS: usize = 2_000;
const CONFIG_BYTES: usize = 100_000;
const CLIENTS: usize = 32;
const ROUNDS: usize = 3;
/// The duration of one measurement of the write rate. It covers most of a backup that yields to the
/// writers.
const SPAN: Duration = Duration::from_secs(10);
const READY_TIMEOUT: Duration = Duration::from_secs(60);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let rounds = if options.quick { 1 } else { ROUNDS };
    let dir = tempfile::Builder::new().prefix("swarm-bench-backup-").tempdir()?;
    let dir = dir.path();
    run_shell(
        dir,
        "etcdctl version && age-keygen -o identity && age-keygen -y identity >recipients",
    )?;
    let cluster = Cluster::up(2)?;
    cluster.init(1)?;
    let runtime = runtime()?;
    let etcd = runtime.block_on(Etcd::start())?;
    let etcd_addr = runtime.block_on(etcd.leader())?;
    let writers = (0..CLIENTS)
        .map(|client_index| create_objects(cluster.agent(1).socket(), etcd_addr, client_index));
    let results =
        runtime.block_on(async { writers.collect::<tokio::task::JoinSet<_>>().join_all().await });
    results.into_iter().collect::<Result<()>>()?;
    let backup = measure_backup(cluster.agent(1), etcd_addr, dir, rounds)?;
    drop(etcd);
    let restore = measure_restore(&cluster, dir, rounds)?;
    // The writes come last, because they enlarge the state.
    Ok(vec![backup, restore, measure_writes(cluster.agent(1), dir, rounds)?])
}

/// Writes one client's share of the services and configs to both systems.
async fn create_objects(socket: PathBuf, etcd_addr: SocketAddr, client_index: usize) -> Result<()> {
    let mut api = Api::connect(&socket).await?;
    let mut etcd = Connection::open(etcd_addr).await?;
    for number in (client_index..SERVICES).step_by(CLIENTS) {
        let spec = json!({
            "Name": format!("service-{number}"),
            "TaskTemplate": {"ContainerSpec": {"Image": format!("registry.example.com/app-{number}:1"), "Env": ["MODE=production"]}},
            "Mode": {"Replicated": {"Replicas": 0}},
        });
        let created: Value = serde_json::from_slice(&api.post("/services/create", &spec).await?)?;
        let path = format!("/services/{}", created["ID"].as_str().context("no service id")?);
        etcd.put(path.as_bytes(), api.get(&path).await?.to_string().as_bytes()).await?;
    }
    for number in (client_index..CONFIGS).step_by(CLIENTS) {
        let name = format!("config-{number}");
        let data = generate_config();
        api.post("/configs/create", &json!({"Name": name, "Data": STANDARD.encode(&data)})).await?;
        etcd.put(name.as_bytes(), data.as_bytes()).await?;
    }
    Ok(())
}

/// Returns settings with random keys, which compress to about half their size.
fn generate_config() -> String {
    let mut text = String::new();
    while text.len() < CONFIG_BYTES {
        let host = rand::random::<u16>();
        let key = STANDARD.encode(rand::random::<[u8; 48]>());
        text.push_str(&format!("- host: app-{host}.example.com\n  port: 443\n  key: {key}\n"));
    }
    text.truncate(CONFIG_BYTES);
    text
}

fn measure_backup(
    agent: &AgentProcess,
    etcd_addr: SocketAddr,
    dir: &Path,
    rounds: usize,
) -> Result<Measurement> {
    // etcdctl writes only to `NAME.part`, so that name is a link to the pipe. It fails to sync the
    // pipe after the last byte.
    let etcd_script = format!(
        "ln -sf /dev/fd/3 snapshot.part && etcdctl --endpoints {etcd_addr} snapshot save snapshot 3>&1 >&2 \
         | zstd -1 | age -R recipients >etcd.backup && sync etcd.backup"
    );
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds {
        ours.push(measure_time(|| save_backup(agent, dir))?);
        theirs.push(measure_time(|| run_shell(dir, &etcd_script))?);
        let bytes: usize =
            run_shell(dir, "age -d -i identity etcd.backup | zstd -d | wc -c")?.parse()?;
        // A complete snapshot consists of whole pages and a SHA-256 digest.
        ensure!(
            bytes > CONFIGS * CONFIG_BYTES && bytes % 512 == 32,
            "the snapshot of etcd is incomplete: {bytes} bytes"
        );
    }
    let ours = median(&ours);
    let theirs = median(&theirs);
    let describe = |time, file: &str| {
        dir.join(file)
            .metadata()
            .map(|metadata| format!("{}, {}", seconds(time), mb(metadata.len())))
    };
    Ok(Measurement {
        label: format!("backup, median of {rounds}"),
        etcd: Some(describe(theirs, "etcd.backup")?),
        ours: describe(ours, "swarm.backup")?,
        ratio: format!("{:.2} × etcd", ours.div_duration_f64(theirs)),
        target: "≤ 1 × etcd".to_owned(),
        reached: Some(ours <= theirs),
        ..Measurement::default()
    })
}

/// Restores on the second host and restarts the first host's daemons, in turn.
fn measure_restore(cluster: &Cluster, dir: &Path, rounds: usize) -> Result<Measurement> {
    let original = cluster.agent(1);
    let replacement = cluster.agent(2);
    let address = cluster.host(2).ip().to_string();
    let restore_args =
        ["restore", "--identity", "identity", "--advertise-addr", &address, "swarm.backup"];
    let wait_for_read = |agent: &AgentProcess| {
        until("the manager serves a read", READY_TIMEOUT, || {
            agent.api(&Request::get(&format!("/configs/config-{}", CONFIGS - 1)))?.ok()
        })
    };
    let mut restores = Vec::new();
    let mut restarts = Vec::new();
    for _ in 0..rounds {
        let manager = original.manager().context("no manager")?;
        original.stop()?;
        manager.kill()?;
        restores.push(measure_time(|| {
            run_swarm(replacement, dir, &restore_args).and_then(|_| wait_for_read(replacement))
        })?);
        run_swarm(replacement, dir, &["leave", "--force"])?;
        restarts
            .push(measure_time(|| original.start_again().and_then(|()| wait_for_read(original)))?);
    }
    let restore = median(&restores);
    let restart = median(&restarts);
    Ok(Measurement {
        label: format!("restore until the first read, median of {rounds}"),
        ours: format!("{} (restart of agent and manager: {})", seconds(restore), seconds(restart)),
        ratio: format!("{:.2} × restart", restore.div_duration_f64(restart)),
        target: "≤ 2 × restart".to_owned(),
        reached: Some(restore <= 2 * restart),
        ..Measurement::default()
    })
}

fn measure_writes(agent: &AgentProcess, dir: &Path, rounds: usize) -> Result<Measurement> {
    let target = Target::Configs(agent.socket());
    let measure_rate = |tag: String| {
        anyhow::Ok(runtime()?.block_on(load::run(&target, CLIENTS, SPAN, &tag))?.rate())
    };
    let mut without = Vec::new();
    let mut during = Vec::new();
    for round in 0..rounds {
        without.push(measure_rate(format!("without-{round}"))?);
        during.push(thread::scope(|scope| {
            let writers = scope.spawn(|| measure_rate(format!("during-{round}")));
            while !writers.is_finished() {
                save_backup(agent, dir)?;
            }
            writers.join().ok().context("the writers panicked")?
        })?);
    }
    let [without, during] = [without, during].map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[rounds / 2]
    });
    Ok(Measurement {
        label: format!("writes of {CLIENTS} clients during backups, median of {rounds}"),
        ours: format!("{during:.0}/s (without backups: {without:.0}/s)"),
        ratio: format!("{:.2} × without", during / without),
        target: "≥ 0.8 × without".to_owned(),
        reached: Some(during >= 0.8 * without),
        ..Measurement::default()
    })
}

fn measure_time<T>(operation: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let started_at = Instant::now();
    operation()?;
    Ok(started_at.elapsed())
}

fn save_backup(agent: &AgentProcess, dir: &Path) -> Result<String> {
    run_swarm(agent, dir, &["backup", "--recipients-file", "recipients", "swarm.backup"])
}

fn run_swarm(agent: &AgentProcess, dir: &Path, args: &[&str]) -> Result<String> {
    let mut command = Command::new(bin_dir()?.join("swarm"));
    command.current_dir(dir).args(["--host", &agent.url()]).args(args);
    swarm_testkit::run(command)?.ok()
}

fn run_shell(dir: &Path, script: &str) -> Result<String> {
    let mut command = Command::new("sh");
    command.current_dir(dir).args(["-c", script]);
    swarm_testkit::run(command)?.ok()
}
