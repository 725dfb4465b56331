//! Sends the same requests and docker commands to Docker Swarm and to our agent, and compares what
//! the client sees.
//!
//! The cases are scripts in `cases/`, and `script.rs` describes their format. Docker must pass each
//! case, so the cases also test our assumptions about Docker. `normalize.rs` first replaces ids,
//! times and other variable values.

mod compare;
mod help;
mod normalize;
mod script;
mod side;

use anyhow::{Result, ensure};
use script::Case;
use side::Side;
use std::time::Instant;
use swarm_testkit::{AgentOptions, AgentProcess, DockerRelease, Testbed};
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "docker help",
            CheckOrder::Independent,
            || Ok(()),
            &[("every command and flag of docker exists", |()| {
                help::every_command_and_flag_of_docker_is_there()
            })],
        ),
        Scenario::new(
            "conformance",
            CheckOrder::Sequence,
            Setup::up,
            &[
                ("swarm", |setup| setup.compare(include_str!("conformance/cases/swarm.txt"))),
                ("services", |setup| setup.compare(include_str!("conformance/cases/services.txt"))),
                ("service errors", |setup| {
                    setup.compare(include_str!("conformance/cases/service_faults.txt"))
                }),
                ("secrets and configs", |setup| {
                    setup.compare(include_str!("conformance/cases/payloads.txt"))
                }),
                ("networks", |setup| setup.compare(include_str!("conformance/cases/networks.txt"))),
                ("tasks", |setup| setup.compare(include_str!("conformance/cases/tasks.txt"))),
                ("task containers", |setup| {
                    setup.compare(include_str!("conformance/cases/task_containers.txt"))
                }),
                ("logs", |setup| setup.compare(include_str!("conformance/cases/logs.txt"))),
                ("node-local networks", |setup| {
                    setup.compare(include_str!("conformance/cases/node_local_networks.txt"))
                }),
                ("stacks", |setup| setup.compare(include_str!("conformance/cases/stacks.txt"))),
                ("networks of containers", |setup| {
                    setup.compare(include_str!("conformance/cases/container_networks.txt"))
                }),
                ("stack files", |setup| {
                    setup.compare(include_str!("conformance/cases/stack_files.txt"))
                }),
                ("events", |setup| setup.compare(include_str!("conformance/cases/events.txt"))),
                ("certificates", |setup| {
                    setup.compare(include_str!("conformance/cases/certificates.txt"))
                }),
            ],
        ),
    ]
}

/// Docker Swarm and our agent, each on its own host.
struct Setup {
    agent: AgentProcess,
    ours: Side,
    docker: Side,
    testbed: Testbed,
}

impl Fixture for Setup {
    fn logs(&self) -> String {
        self.agent.log_tail(20)
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(&self.testbed)
    }
}

impl Setup {
    fn up() -> Result<Self> {
        let testbed = Testbed::up(2)?;
        // The cases record the differences from one release, whichever the machine has.
        let engine = DockerRelease::Oldest.engine_dir()?;
        for host in testbed.hosts() {
            host.stop_dockerd()?;
            host.start_dockerd_from(Some(&engine), &[])?;
        }
        let agent = AgentProcess::start(testbed.host(1), AgentOptions::default())?;
        let ours = Side::new(testbed.host(1), agent.socket())?;
        let docker = Side::new(testbed.host(2), testbed.host(2).docker_socket())?;
        Ok(Self { agent, ours, docker, testbed })
    }

    /// Runs the cases of a script on both sides at the same time.
    fn compare(&self, script: &str) -> Result<()> {
        let mut differences = Vec::new();
        for case in Case::read_all(script)? {
            let start = Instant::now();
            let found = compare::case(&case, &self.docker, &self.ours);
            println!(
                "{}: {} steps, {} differences, {:?}",
                case.title,
                case.steps.len(),
                found.len(),
                start.elapsed()
            );
            differences.extend(
                found.into_iter().map(|difference| format!("{}: {difference}", case.title)),
            );
        }
        ensure!(
            differences.is_empty(),
            "{} differences:\n{}",
            differences.len(),
            differences.join("\n")
        );
        Ok(())
    }
}
