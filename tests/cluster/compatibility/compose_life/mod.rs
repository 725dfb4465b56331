//! Takes generated projects through the same life under real Compose on one host, and as stacks on
//! two nodes. Whatever survives an event under Compose must survive it here, unless the plan has
//! said that it will not.
//!
//! Example: seed 7 has a database whose image declares a volume. The test writes a mark into each
//! kind of storage on both sides, edits a variable, and deploys. Compose keeps the mark in that
//! volume and drops the one in the container's own layer, so the stack must do the same.
//!
//! `project` and `events` draw a life from its seed. `hosts` runs both sides, `facts` observes
//! them, and `life` compares them after each step. `differences` lists what may differ.
//!
//! `make test-long PART=compose` runs it. The projects of `SWARM_LIFE_SEEDS=FIRST..END` live at the
//! same time, and share their reboots.

mod differences;
mod events;
mod facts;
mod hosts;
mod life;
mod project;

use anyhow::{Context, Result, ensure};
use hosts::{Hosts, MANAGER, WORKER};
use life::Life;
use std::ops::Range;
use std::thread;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const SEEDS_VARIABLE: &str = "SWARM_LIFE_SEEDS";

/// The nodes that lose their power together with the host of Compose. They do not depend on the
/// seeds, so that one seed alone repeats its life.
const REBOOTS: [&[u8]; 3] = [&[MANAGER, WORKER], &[WORKER], &[MANAGER]];

const CHECKS: &[Check<Hosts>] =
    &[("generated projects keep what they keep under Compose", projects_live_alike)];

pub(crate) fn scenarios() -> Vec<Scenario> {
    if std::env::var_os(SEEDS_VARIABLE).is_none() {
        return Vec::new();
    }

    vec![Scenario::new("compose life", CheckOrder::Sequence, Hosts::start, CHECKS)]
}

fn projects_live_alike(hosts: &Hosts) -> Result<()> {
    let mut lives = Vec::from_iter(read_seeds()?.map(|seed| Life::new(hosts, seed)));
    let mut failures = Vec::new();

    failures.extend(advance_all(&mut lives, Life::begin));
    for nodes in REBOOTS {
        if lives.is_empty() {
            break;
        }

        hosts.reboot(nodes)?;
        failures.extend(advance_all(&mut lives, |life| life.continue_after_reboot(nodes)));
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

fn read_seeds() -> Result<Range<u64>> {
    let text = std::env::var(SEEDS_VARIABLE)?;
    let (first, end) = text.split_once("..").context("the seeds must be FIRST..END")?;
    let seeds = first.parse()?..end.parse()?;

    ensure!(!seeds.is_empty(), "{text} has no seed");
    Ok(seeds)
}

/// Advances each life on its own thread. Removes those that fail, and returns their reports.
fn advance_all<'a>(
    lives: &mut Vec<Life<'a>>,
    advance: impl Fn(&mut Life<'a>) -> Result<()> + Sync,
) -> Vec<String> {
    let advance = &advance;
    let outcomes = thread::scope(|scope| {
        let threads = lives.drain(..).map(|mut life| {
            scope.spawn(move || match advance(&mut life) {
                Ok(()) => Ok(life),
                Err(error) => {
                    println!("a life has failed: {error:#}");
                    Err(life.describe_failure(&error))
                }
            })
        });
        let threads = Vec::from_iter(threads);
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().expect("no life panics")))
    });

    let mut failures = Vec::new();
    for outcome in outcomes {
        match outcome {
            Ok(life) => lives.push(life),
            Err(report) => failures.push(report),
        }
    }
    failures
}
