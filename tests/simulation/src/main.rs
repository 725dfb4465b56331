//! A deterministic simulation of managers, agents and clients on one thread with virtual time. One
//! seed defines one *world*.
//!
//! For example, a world cuts the leader off from the other managers while a client writes. If the
//! new leader lacks an acknowledged write, the world fails, and its seed repeats that run exactly.
//!
//! The network, disks, engine, clock and random bytes are simulated; everything else is production
//! code. A world first injects faults while an operator promotes and demotes nodes, and checks the
//! invariants at every step. It then heals, and the cluster must converge. Finally the clients'
//! history is checked for linearizability.
//!
//! Each seed runs in a separate process, because hash seeds and global counters affect the result.
//! `make sim SEED=7` replays a seed, and `SIM_LOG=swarm_raft=debug` enables the log of a crate.
//! `SIM_LOG=info` also shows the faults, and the process that has written each line.

mod bug;
mod canary;
mod changes;
mod checks;
mod client;
mod data;
mod host;
mod intruder;
mod net;
mod operator;
mod oracle;
mod runner;
mod system;
mod topology;
mod world;

use anyhow::{Context, Result, bail};
use bug::Bug;
use clap::Parser;
use std::{ops::Range, process::ExitCode, time::Duration};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::format::Writer,
    layer::SubscriberExt,
    util::SubscriberInitExt,
};
use world::phases::run_world;

/// A tick normally takes less than a millisecond of CPU time. Exceeding this limit indicates a
/// livelock.
const TICK_CPU_TIME_MAX: Duration = Duration::from_secs(60);
/// Exceeding this limit indicates a deadlock, even on a busy machine.
const TICK_WALL_TIME_MAX: Duration = Duration::from_secs(300);
/// In virtual time. A world with all features lasts about ten minutes.
const WORLD_TIME_MAX: Duration = Duration::from_secs(6 * 3600);

#[derive(Parser)]
#[command(about = "Runs deterministic simulations of a cluster")]
struct Args {
    /// Run one seed in this process
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds FROM..TO, each in a separate process
    #[arg(long, value_parser = range)]
    seeds: Option<Range<u64>>,
    /// Number of parallel processes [default: one per CPU]
    #[arg(long)]
    jobs: Option<usize>,
    /// Inject a bug that the checks must detect
    #[arg(long, value_enum)]
    bug: Option<Bug>,
    /// Stop at the first world that fails
    #[arg(long)]
    until_failure: bool,
}

fn range(text: &str) -> Result<Range<u64>> {
    let (from, to) =
        text.split_once("..").context("two numbers with .. between them are needed")?;
    Ok(from.parse()?..to.parse()?)
}

fn main() -> Result<ExitCode> {
    let args = Args::parse();
    match (args.seed, args.seeds) {
        (Some(seed), None) => Ok(run_seed(seed, args.bug)),
        (None, Some(seeds)) => {
            let jobs = args
                .jobs
                .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
            runner::run(seeds, args.bug, jobs, args.until_failure)
        }
        _ => bail!("--seed or --seeds is needed"),
    }
}

/// Runs one world on a new thread, so that all thread-local random state derives from the seed.
fn run_seed(seed: u64, bug: Option<Bug>) -> ExitCode {
    if let Ok(filter) = std::env::var("SIM_LOG") {
        let filter: Targets = filter.parse().expect("SIM_LOG has the form level,target=level");
        tracing_subscriber::fmt()
            .with_max_level(LevelFilter::TRACE)
            .with_timer(write_virtual_time as fn(&mut Writer<'_>) -> std::fmt::Result)
            .finish()
            .with(filter)
            .init();
    }

    swarm_store::blocking::enable_inline();
    // tokio would otherwise swallow the panic of a spawned loop.
    std::panic::set_hook(Box::new(move |panic| {
        println!("seed {seed} failed: {panic}\nafter\n  {}", world::last_event());
        std::process::exit(1);
    }));

    // Holds snapshots and keys. They need no real durability, so prefer tmpfs.
    let memory = std::path::Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    let dir = dir.expect("a temporary directory");
    let path = dir.path().to_owned();

    std::thread::spawn(move || {
        wait_for_hang();
        println!("seed {seed} failed: it hangs; the last event was\n  {}", world::last_event());
        std::process::exit(1);
    });

    system::enter(seed);
    let world =
        std::thread::Builder::new().stack_size(16 << 20).spawn(move || run_world(seed, bug, &path));
    let result = world.expect("a thread starts").join().expect("a panic ends the process");
    drop(dir);

    match result {
        Ok(report) => {
            println!("seed {seed}: {report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("seed {seed} failed: {error}");
            ExitCode::FAILURE
        }
    }
}

fn write_virtual_time(line: &mut Writer<'_>) -> std::fmt::Result {
    write!(line, "{:.2}s", system::virtual_time().as_secs_f64())
}

/// Returns once a tick or the world does not end. The real time of a whole world has no limit,
/// because it depends on the build and on the load of the machine.
fn wait_for_hang() {
    let mut tick = system::virtual_time();
    let mut cpu_time_at_tick = system::cpu_time();
    // Count the seconds, because the clocks return virtual time.
    let mut seconds_in_tick = 0;

    while tick < WORLD_TIME_MAX
        && seconds_in_tick < TICK_WALL_TIME_MAX.as_secs()
        && system::cpu_time() < cpu_time_at_tick + TICK_CPU_TIME_MAX
    {
        std::thread::sleep(Duration::from_secs(1));
        seconds_in_tick += 1;

        if system::virtual_time() != tick {
            tick = system::virtual_time();
            cpu_time_at_tick = system::cpu_time();
            seconds_in_tick = 0;
        }
    }
}
