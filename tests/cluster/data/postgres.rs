//! Takes PostgreSQL under writers through random operations. `SWARM_DATA_SEED` and
//! `SWARM_DATA_STEPS` choose another sequence.

use super::{constrain, deploy, prune_host, sticky_service, while_drained};
use crate::deployments::TestStack;
use crate::workloads::volume_data::{CREATE_TABLE, expect_all_rows, writer_service};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use swarm_testkit::Cluster;
use swarm_tests::postgres::{POSTGRES, query};
use swarm_tests::{LONG_TIMEOUT, chaos::SeededRng, walkthrough::load_image};

#[derive(Debug, Clone, Copy)]
enum Operation {
    Rename,
    Rollback,
    Deployment,
    Drain,
    Move,
    Prune,
    AgentRestart,
    EngineRestart,
}

/// Each operation occurs at least once. The first two keep their order, so that a rollback undoes a
/// rename.
fn draw_operations(seed: u64, steps: u64) -> Vec<Operation> {
    use Operation::{
        AgentRestart, Deployment, Drain, EngineRestart, Move, Prune, Rename, Rollback,
    };
    let all = [Rename, Rollback, Deployment, Drain, Move, Prune, AgentRestart, EngineRestart];
    let mut rng = SeededRng::new(seed);
    let mut operations = all.to_vec();
    operations.extend((all.len() as u64..steps).map(|_| rng.choose(&all)));
    operations[2..].sort_by_cached_key(|_| rng.below(u64::MAX));
    operations
}

pub(super) fn random_operations_lose_no_row(cluster: &Cluster) -> Result<()> {
    let read_number = |name: &str| {
        std::env::var(name).map_or(Ok(0), |text| text.parse::<u64>()).context(name.to_owned())
    };
    let seed = read_number("SWARM_DATA_SEED")?;
    let operations = draw_operations(seed, read_number("SWARM_DATA_STEPS")?);
    load_image(cluster, "postgres")?;
    let mut ledger = Ledger {
        cluster,
        stack: TestStack::new(cluster, "ledger")?,
        database: "ledger_db0".to_owned(),
        host: 0,
    };
    ledger.deploy_release(0)?;
    ledger.host = query(cluster, &ledger.database, CREATE_TABLE)?.0;
    expect_all_rows(cluster, &ledger.database, ledger.host)?;
    let writers = cluster.containers("ledger_writer")?;
    for (step, operation) in (1..).zip(&operations) {
        ledger.run_operation(*operation, step).with_context(|| {
            format!("SWARM_DATA_SEED={seed} fails after {:?}", &operations[..step])
        })?;
    }
    let remaining = cluster.containers("ledger_writer")?;
    ensure!(
        writers.iter().all(|writer| remaining.contains(writer)),
        "a writer has ended, so its commits were not compared"
    );
    Ok(())
}

struct Ledger<'a> {
    cluster: &'a Cluster,
    stack: TestStack<'a>,
    /// The current name of the service.
    database: String,
    /// The worker that must have the data.
    host: u8,
}

impl Ledger<'_> {
    fn run_operation(&mut self, operation: Operation, step: usize) -> Result<()> {
        let cluster = self.cluster;
        let host = self.host;
        let other_worker = if host == 2 { 3 } else { 2 };
        match operation {
            Operation::Rename => {
                self.database = format!("ledger_db{step}");
                self.deploy_release(step)?;
            }
            Operation::Rollback => {
                self.stack.swarm("stack rollback ledger")?.ok()?;
                self.database = self
                    .stack
                    .swarm("service ls --format {{.Name}} --filter name=ledger_db")?
                    .ok()?;
                ensure!(
                    self.database.lines().count() == 1,
                    "the rollback has left the databases {:?}",
                    self.database
                );
            }
            Operation::Deployment => self.deploy_release(step)?,
            Operation::Drain => {
                while_drained(cluster, host, "--move-volumes", |_| Ok(()))?;
                self.host = other_worker;
            }
            Operation::Move => {
                self.stack.swarm(&format!("volume move ledger_data h{other_worker}"))?.ok()?;
                self.host = other_worker;
            }
            Operation::Prune => {
                while_drained(cluster, host, "--leave-data", |_| prune_host(cluster, host))?
            }
            Operation::AgentRestart => {
                cluster.agent(host).kill()?;
                cluster.agent(host).start_again()?;
                // A remote command needs the new session, as does a move.
                cluster.until("the session", LONG_TIMEOUT, || {
                    self.stack.docker(&format!("exec {}.1 true", self.database))?.ok()
                })?;
            }
            Operation::EngineRestart => {
                cluster.host(host).stop_dockerd()?;
                cluster.host(host).start_dockerd()?;
            }
        }
        cluster.wait_ready(1, 2)?;
        cluster.wait_running(&self.database, 1, LONG_TIMEOUT)?;
        expect_all_rows(cluster, &self.database, self.host)
    }

    /// The writers run on the manager, which no operation disturbs, because their logs hold the
    /// acknowledged commits.
    fn deploy_release(&self, release: usize) -> Result<()> {
        let database = json!({
            "image": POSTGRES, "volumes": ["data:/var/lib/postgresql"], "environment": {"RELEASE": release.to_string()},
            "networks": {"default": {"aliases": ["db"]}}, "deploy": sticky_service()["deploy"],
        });
        let mut services = json!({"writer": constrain(writer_service(), "node.role==manager")});
        services[self.database.trim_start_matches("ledger_")] =
            constrain(database, "node.role==worker");
        deploy(&self.stack, &services)?.ok().map(drop)
    }
}
