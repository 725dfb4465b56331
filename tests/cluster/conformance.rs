//! Sends the same requests and docker commands to Docker Swarm and to our agent, and compares what the client sees.
//!
//! The cases are scripts in `cases/`, and `script.rs` describes their format. Docker must pass each case, so the cases also test our
//! assumptions about Docker. `normalize.rs` first replaces ids, times and other variable values.

mod compare;
mod help;
mod normalize;
mod script;
mod side;

use anyhow::{Result, ensure};
use script::Case;
use side::Side;
use std::time::Instant;
use swarm_testkit::{AgentOptions, AgentProc, Bed};
use swarm_tests::scenario::{Order, Scenario, Subject};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "docker help",
            Order::Independent,
            || Ok(()),
            &[("every command and flag of docker is there", |()| help::every_command_and_flag_of_docker_is_there())],
        ),
        Scenario::new(
            "conformance",
            Order::Sequence,
            Scene::up,
            &[
                ("swarm", |scene| scene.compare(include_str!("conformance/cases/swarm.txt"))),
                ("services", |scene| scene.compare(include_str!("conformance/cases/services.txt"))),
                ("service faults", |scene| scene.compare(include_str!("conformance/cases/service_faults.txt"))),
                ("secrets and configs", |scene| scene.compare(include_str!("conformance/cases/payloads.txt"))),
                ("networks", |scene| scene.compare(include_str!("conformance/cases/networks.txt"))),
                ("tasks", |scene| scene.compare(include_str!("conformance/cases/tasks.txt"))),
                ("logs", |scene| scene.compare(include_str!("conformance/cases/logs.txt"))),
                ("stacks", |scene| scene.compare(include_str!("conformance/cases/stacks.txt"))),
                ("events", |scene| scene.compare(include_str!("conformance/cases/events.txt"))),
            ],
        ),
    ]
}

/// Docker Swarm and our agent, each on its own host.
struct Scene {
    agent: AgentProc,
    ours: Side,
    docker: Side,
    _bed: Bed,
}

impl Subject for Scene {
    fn logs(&self) -> String {
        self.agent.log_tail(20)
    }
}

impl Scene {
    fn up() -> Result<Self> {
        let bed = Bed::up(2)?;
        let agent = AgentProc::start(bed.host(1), AgentOptions::default())?;
        let ours = Side::new(bed.host(1), agent.socket())?;
        let docker = Side::new(bed.host(2), bed.host(2).docker_socket())?;
        Ok(Self { agent, ours, docker, _bed: bed })
    }

    /// Runs the cases of a script on both sides at the same time.
    fn compare(&self, script: &str) -> Result<()> {
        let mut differences = Vec::new();
        for case in Case::read_all(script)? {
            let start = Instant::now();
            let found = compare::case(&case, &self.docker, &self.ours);
            println!("{}: {} steps, {} differences, {:?}", case.title, case.steps.len(), found.len(), start.elapsed());
            differences.extend(found.into_iter().map(|difference| format!("{}: {difference}", case.title)));
        }
        ensure!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
        Ok(())
    }
}
