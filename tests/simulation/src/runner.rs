//! Runs many seeds in parallel child processes.

use crate::bug::Bug;
use anyhow::{Context, Result};
use std::{
    collections::BTreeMap,
    ops::Range,
    process::{Command, ExitCode, Output, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

/// Runs the seeds and prints their reports in seed order, so that the output of two runs can be
/// compared with `diff`.
///
/// The summary contains the elapsed time and therefore goes to standard error.
pub(crate) fn run(
    seeds: Range<u64>,
    bug: Option<Bug>,
    jobs: usize,
    until_failure: bool,
) -> Result<ExitCode> {
    let started = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let stop = AtomicBool::new(false);
    let printer = Mutex::new(Printer { next_seed: seeds.start, ..Printer::default() });
    std::thread::scope(|scope| {
        let worker = || -> Result<()> {
            while !stop.load(Ordering::Relaxed) {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds.end {
                    break;
                }
                let output = run_seed(seed, bug)?;
                stop.fetch_or(until_failure && !output.status.success(), Ordering::Relaxed);
                printer.lock().expect("the lock is not poisoned").add(seed, output);
            }
            Ok(())
        };
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    let Printer { next_seed, failed, .. } = printer.into_inner().expect("the lock is not poisoned");
    eprintln!(
        "{} worlds in {:.1?}; failed: {failed:?}",
        next_seed - seeds.start,
        started.elapsed()
    );
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Buffers the output of a seed until all lower seeds are printed.
#[derive(Default)]
struct Printer {
    next_seed: u64,
    pending: BTreeMap<u64, Output>,
    failed: Vec<u64>,
}

impl Printer {
    fn add(&mut self, seed: u64, output: Output) {
        self.pending.insert(seed, output);
        while let Some((seed, Output { status, stdout, stderr })) =
            self.pending.remove_entry(&self.next_seed)
        {
            let stdout = String::from_utf8_lossy(&stdout);
            let stderr = String::from_utf8_lossy(&stderr);
            if status.success() {
                println!("{}", stdout.lines().last().unwrap_or_default());
            } else {
                println!(
                    "seed {seed} failed ({status}); replay it with `make sim SEED={seed}`\n{stdout}{stderr}\n"
                );
                self.failed.push(seed);
            }
            self.next_seed += 1;
        }
    }
}

fn run_seed(seed: u64, bug: Option<Bug>) -> Result<Output> {
    let mut command =
        Command::new(std::env::current_exe().context("could not find the simulation binary")?);
    command.arg("--seed").arg(seed.to_string());
    if let Some(bug) = bug {
        let name = clap::ValueEnum::to_possible_value(&bug).context("the fault has a name")?;
        command.arg("--bug").arg(name.get_name());
    }
    command.stdin(Stdio::null()).output().context("could not start the simulation binary")
}
