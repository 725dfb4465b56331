//! Compares the backups of a volume with restic's, to the same S3 server. Also measures their
//! memory with large volumes.

use super::volume::{data_dir, shell};
use crate::benchmark::{Benchmark, Options, median, seconds};
use crate::report::Measurement;
use crate::usage::{ResourceUsage, mb};
use anyhow::{Context, Result, anyhow};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use swarm_testkit::{
    BUSYBOX, COMMAND_TIMEOUT, Cluster, Process, S3Server, repository_root, target_dir,
};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "volume-backup", title: "Backups of PostgreSQL beside restic", run };
pub(super) const LARGE_VOLUME: Benchmark = Benchmark {
    name: "large-volume",
    title: "Backups of many idle files beside restic",
    run: run_large_volume,
};
pub(super) const MEMORY: Benchmark = Benchmark {
    name: "backup-memory",
    title: "Memory of backups of large volumes",
    run: run_memory,
};

const MANAGER: u8 = 1;
const WORKER: u8 = 2;
const POSTGRES: &str = "swarm-example/postgres:1";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// What a node wrote for an increment of `large-volume` while each backup copied all files.
const FULL_COPY_BYTES: u64 = 2_110_000_000;

struct BackupCluster {
    server: S3Server,
    cluster: Cluster,
}

#[derive(Clone, Copy)]
struct TransferCost {
    cpu: Duration,
    /// The part of `cpu` that `swarm-backup` and the frozen copy take.
    children_cpu: Duration,
    stored_bytes: u64,
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let (rounds, scale) = if options.quick { (1, 2) } else { (3, 28) };
    let site = BackupCluster::start()?;
    site.create_database(scale)?;
    let dir = data_dir(&site.cluster, WORKER, "db");
    let size = mb(site.shell(WORKER, &format!("du -sb '{dir}' | cut -f 1"))?.parse()?);
    let restic = site.init_restic()?;
    let back_up = || site.measure_both("swarm backup run db", &format!("{restic} backup '{dir}'"));
    let first = back_up()?;
    let mut increments = Vec::new();
    let mut restores = Vec::new();
    for round in 0..rounds {
        site.shell(MANAGER, "swarm service exec db sh -c 'pgbench --no-vacuum --transactions 1000 && psql -c checkpoint'")?;
        increments.push(back_up()?);
        let ours = format!("swarm volume restore --as copy{round} db");
        restores.push(
            site.measure_both(&ours, &format!("{restic} restore latest --target ~/copy{round}"))?,
        );
    }
    let pause = median(&(0..rounds).map(|_| site.measure_pause()).collect::<Result<Vec<_>>>()?);
    let pauses = [pause, site.time_tar(&dir)?];
    let bytes = [0, 1].map(|side| {
        median(&Vec::from_iter(increments.iter().map(|costs| costs[side].stored_bytes)))
    });
    Ok(vec![
        compare(
            "bytes after 1,000 scattered transactions",
            "restic",
            bytes.map(|bytes| (bytes as f64, mb(bytes))),
            0.4,
        ),
        compare_cpu(&format!("CPU of the first backup of {size}"), &[first], 1.2),
        compare_cpu("CPU of that increment", &increments, 0.6),
        compare_cpu("CPU of a restore", &restores, 2.0),
        compare(
            "longest pause of a client",
            "stop, `tar czf` and start",
            pauses.map(|time| (time.as_secs_f64(), seconds(time))),
            0.05,
        ),
    ])
}

/// Each round has new hosts, one first backup and three increments.
fn run_large_volume(options: Options) -> Result<Vec<Measurement>> {
    let (rounds, files) = if options.quick { (1, 200) } else { (3, 2000) };
    let mut first_backups = Vec::new();
    let mut increments = Vec::new();
    let mut written_bytes = Vec::new();

    for _ in 0..rounds {
        let site = BackupCluster::start()?;
        let dir = site.create_crowded_volume(files)?;
        let restic = format!("{} backup '{dir}'", site.init_restic()?);
        first_backups.push(site.measure_both("swarm backup run db", &restic)?);

        for _ in 0..3 {
            site.write_random_files(&dir, 10)?;
            let before = site.read_written_bytes()?;
            increments.push(site.measure_both("swarm backup run db", &restic)?);
            written_bytes.push(site.read_written_bytes()? - before);
        }
    }

    let written = [median(&written_bytes), FULL_COPY_BYTES].map(|bytes| (bytes as f64, mb(bytes)));
    Ok(vec![
        compare_cpu(&format!("CPU of the first backup of {files} files"), &first_backups, 1.2),
        compare_cpu("CPU after ten files have changed", &increments, 1.0),
        compare("bytes that the node writes for that increment", "a full copy", written, 0.03),
    ])
}

fn compare_cpu(label: &str, rounds: &[[TransferCost; 2]], ratio_max: f64) -> Measurement {
    let times =
        [0, 1].map(|side| median(&Vec::from_iter(rounds.iter().map(|costs| costs[side].cpu))));
    let [mut ours, theirs] = times.map(|time| (time.as_secs_f64(), seconds(time)));
    let children = median(&Vec::from_iter(rounds.iter().map(|costs| costs[0].children_cpu)));
    ours.1 = format!("{}, of which {} in child processes", ours.1, seconds(children));
    compare(label, "restic", [ours, theirs], ratio_max)
}

fn compare(
    label: &str,
    rival: &str,
    [(ours, our_text), (theirs, their_text)]: [(f64, String); 2],
    ratio_max: f64,
) -> Measurement {
    Measurement {
        label: label.to_owned(),
        ours: format!("{our_text}; {rival} {their_text}"),
        ratio: format!("{:.3} ×", ours / theirs),
        target: format!("≤ {ratio_max} ×"),
        reached: Some(ours <= theirs * ratio_max),
        ..Measurement::default()
    }
}

/// The full size needs 30 GB of disk space.
fn run_memory(options: Options) -> Result<Vec<Measurement>> {
    let (gigabytes, folders) = if options.quick { (1, 100) } else { (10, 1000) };
    let large = format!(
        "head -c {gigabytes}GB /dev/zero | openssl enc -aes-128-ctr -pbkdf2 -k seed >table"
    );
    let many = format!(
        "for n in $(seq {folders}); do mkdir $n; seq ${{n}}000 ${{n}}999 | split -l 1 -a 3 - $n/; done"
    );
    let mut lines = Vec::new();
    for (contents, fill) in
        [(format!("{gigabytes} GB"), large), (format!("{} small files", folders * 1000), many)]
    {
        let site = BackupCluster::start()?;
        site.start_service(&format!("{BUSYBOX} sleep infinity"))?;
        site.shell(WORKER, &format!("cd '{}'; {fill}", data_dir(&site.cluster, WORKER, "db")))?;
        for command in ["backup run", "volume restore --as copy"] {
            let ours = site.measure_memory(&format!("swarm {command} db"))?;
            lines.push(Measurement {
                label: format!("`{command}` with {contents}"),
                ours,
                ..Measurement::default()
            });
        }
    }
    Ok(lines)
}

impl BackupCluster {
    fn start() -> Result<Self> {
        let cluster = Cluster::formed(1, 1)?;
        let site = Self { server: S3Server::start(cluster.testbed())?, cluster };
        site.shell(MANAGER, "swarm backup enable s3://bucket/ours --key-file ~/key")?;
        Ok(site)
    }

    fn shell(&self, host: u8, script: &str) -> Result<String> {
        shell(
            &self.cluster,
            host,
            &format!("export DOCKER_HOST={}; {script}", self.cluster.agent(host).url()),
        )
    }

    fn start_service(&self, image_and_command: &str) -> Result<()> {
        let flags =
            "--no-resolve-image --constraint node.role==worker --label swarm.backup.max-freeze=60s";
        self.shell(MANAGER, &format!("swarm service create --name db {flags} --mount src=db,dst=/var/lib/postgresql {image_and_command}"))?;
        Ok(())
    }

    /// Returns the command without a subcommand.
    fn init_restic(&self) -> Result<String> {
        let url = self.server.restic_url("restic");
        let restic = format!("restic --quiet --repo {url} --password-file ~/key");

        self.shell(WORKER, &format!("{restic} init"))?;
        Ok(restic)
    }

    /// Puts the volume on an ext4 disk whose free space is a tenth of the files. Returns its path.
    fn create_crowded_volume(&self, files: u64) -> Result<String> {
        let dir = data_dir(&self.cluster, WORKER, "db");
        let disk = dir.trim_end_matches("/_data");
        let disk_mebibytes = files * 3 / 2;
        let mount = format!(
            "mkfs.ext4 -q -b 4096 -m 0 ~/disk.img {disk_mebibytes}M
            mkdir -p '{disk}'
            mount -o loop ~/disk.img '{disk}'"
        );
        self.shell(WORKER, &mount)?;

        self.start_service(&format!("{BUSYBOX} sleep infinity"))?;
        self.write_random_files(&dir, files)?;

        let free_bytes = (files << 20) / 10;
        let fill = format!(
            "available=$(df --block-size 1 --output=avail '{disk}' | tail -n 1)
            fallocate --length $((available - {free_bytes})) '{disk}/ballast'"
        );
        self.shell(WORKER, &fill)?;
        Ok(dir)
    }

    /// Creates or replaces the first files of the volume. Each has 1 MiB, and does not compress.
    fn write_random_files(&self, dir: &str, count: u64) -> Result<()> {
        let split = format!("split --bytes 1M --suffix-length 3 - '{dir}/'");
        self.shell(WORKER, &format!("head -c {count}M /dev/urandom | {split}")).map(drop)
    }

    /// Counts the worker's agent and its ended children, also for files that never reach the disk.
    fn read_written_bytes(&self) -> Result<u64> {
        let agent = self.cluster.agent(WORKER).process().context("the agent has ended")?;
        let counters = std::fs::read_to_string(format!("/proc/{}/io", agent.pid))?;

        let written = counters.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        Ok(written.context("the kernel counts no writes")?.parse()?)
    }

    /// The rows get text, because those of `pgbench` would compress to almost nothing.
    fn create_database(&self, scale: u32) -> Result<()> {
        let mut build = Command::new("sh");
        build.arg(repository_root().join("examples/images.sh")).args(["--make", "postgres"]);
        swarm_testkit::run(build)?.ok()?;
        self.cluster
            .host(WORKER)
            .docker(&[
                "load",
                "--input",
                &target_dir().join("examples/postgres.tar").to_string_lossy(),
            ])?
            .ok()?;
        self.start_service(POSTGRES)?;
        self.cluster.until("PostgreSQL", COMMAND_TIMEOUT, || {
            self.shell(MANAGER, "swarm service exec db pg_isready")
        })?;
        let script = format!(
            "swarm service exec db pgbench --initialize --init-steps t
            swarm service exec db psql -c 'insert into pgbench_branches select generate_series(1, {scale}), 0;
                insert into pgbench_tellers select generate_series(1, {scale} * 10), 1, 0;
                insert into pgbench_accounts select n, 1, 0, md5(n::text) || md5((-n)::text) from generate_series(1, {scale} * 100000) n'
            swarm service exec db sh -c 'pgbench --initialize --init-steps vp && psql -c checkpoint'"
        );
        self.shell(MANAGER, &script).map(drop)
    }

    /// Our side includes the CLI, both agents, the manager, their child processes, and the backup
    /// of the state.
    fn measure_both(&self, ours: &str, restic: &str) -> Result<[TransferCost; 2]> {
        let before = self.read_daemon_usage()?;
        let mut cost = self.measure_command(MANAGER, "ours", ours)?;
        for (before, after) in before.iter().zip(self.read_daemon_usage()?) {
            cost.cpu += after.cpu - before.cpu;
            cost.children_cpu += after.children_cpu - before.children_cpu;
        }
        cost.cpu += cost.children_cpu;
        Ok([cost, self.measure_command(WORKER, "restic", restic)?])
    }

    fn measure_command(&self, host: u8, folder: &str, command: &str) -> Result<TransferCost> {
        let before = self.server.list_objects(self.cluster.testbed(), folder)?;
        let times = self.shell(
            host,
            &format!("TIMEFORMAT='%U %S'; {{ time {command} >&3 2>&3; }} 3>&2 2>&1"),
        )?;
        let cpu =
            Duration::from_secs_f64(times.split(' ').map(str::parse::<f64>).sum::<Result<_, _>>()?);
        let added = self
            .server
            .list_objects(self.cluster.testbed(), folder)?
            .into_iter()
            .filter(|object| !before.contains(object));
        Ok(TransferCost {
            cpu,
            children_cpu: Duration::ZERO,
            stored_bytes: added.map(|(_, size)| size).sum(),
        })
    }

    fn read_daemon_usage(&self) -> Result<Vec<ResourceUsage>> {
        let leader = self.cluster.agent(MANAGER);
        let read_usage = |process: Option<Process>| {
            ResourceUsage::of(process.context("a daemon has ended")?.pid)
        };
        [leader.process(), leader.manager(), self.cluster.agent(WORKER).process()]
            .into_iter()
            .map(read_usage)
            .collect()
    }

    /// Returns the longest gap between two transactions of a client that writes during a backup.
    fn measure_pause(&self) -> Result<Duration> {
        let script = "swarm service exec db psql -qc 'truncate pgbench_history'
            docker exec --detach db.1 pgbench --no-vacuum --rate 200 --time 600
            until swarm service exec db psql -Atc 'select count(*) > 1000 from pgbench_history' | grep -q t; do sleep 1; done
            swarm backup run db >&2
            swarm service exec db killall pgbench
            swarm service exec db psql -Atc 'select extract(epoch from max(gap))
                from (select mtime - lag(mtime) over (order by mtime) as gap from pgbench_history) gaps'";
        Ok(Duration::from_secs_f64(self.shell(MANAGER, script)?.parse()?))
    }

    fn time_tar(&self, dir: &str) -> Result<Duration> {
        self.shell(MANAGER, "swarm service scale db=0")?;
        self.cluster.wait_running("db", 0, COMMAND_TIMEOUT)?;
        let run_until_ready = |script: &str| {
            self.shell(WORKER, script)?;
            self.cluster.until("PostgreSQL", COMMAND_TIMEOUT, || {
                self.cluster.host(WORKER).docker(&["exec", "plain", "pg_isready"])?.ok()
            })
        };
        run_until_ready(&format!(
            "docker run --detach --name plain --volume db:/var/lib/postgresql {POSTGRES}"
        ))?;
        let start = Instant::now();
        run_until_ready(&format!(
            "docker stop plain; tar czf ~/db.tar.gz -C '{dir}' .; docker start plain"
        ))?;
        Ok(start.elapsed())
    }

    /// Samples the peak resident memory of each program.
    fn measure_memory(&self, command: &str) -> Result<String> {
        let mut peaks = [
            (WORKER, "swarm-backup", 0),
            (WORKER, "swarm-agent", 0),
            (MANAGER, "swarm-backup", 0),
            (MANAGER, "swarm-manager", 0),
        ];
        thread::scope(|scope| {
            let running = scope.spawn(|| self.shell(MANAGER, command));
            while !running.is_finished() {
                for (host, program, peak) in &mut peaks {
                    let processes = self
                        .cluster
                        .host(*host)
                        .processes()
                        .into_iter()
                        .filter(|process| process.program() == *program);
                    // A process can end before it is read.
                    *peak = processes
                        .flat_map(|process| ResourceUsage::of(process.pid))
                        .map(|usage| usage.rss_max)
                        .fold(*peak, u64::max);
                }
                thread::sleep(SAMPLE_INTERVAL);
            }
            running.join().map_err(|_| anyhow!("the command panicked"))?
        })?;
        let [node, agent, server, manager] = peaks.map(|(_, _, peak)| mb(peak));
        Ok(format!(
            "worker: `swarm-backup` {node}, agent {agent}; leader: `swarm-backup` {server}, manager {manager}"
        ))
    }
}
