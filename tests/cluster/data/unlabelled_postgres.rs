//! Takes PostgreSQL from a plain stack file through the commands and failures that lose data in
//! Docker's swarm. No service has a label, and each acknowledged row must remain.

use super::{
    constrain, prune_host,
    unlabelled::{
        activate, expect_refused_drain, expect_refused_scaling, wait_until_held,
        while_drained_by_docker,
    },
};
use crate::deployments::TestStack;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use swarm_testkit::{Cluster, load_image};
use swarm_tests::postgres::{POSTGRES, query};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    all_containers, format_tasks, wait_for_container, wait_for_no_containers, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

const CHECKS: &[Check<Cluster>] = &[
    ("PostgreSQL keeps its rows in a named volume", rows_stay_in_a_named_volume),
    ("PostgreSQL keeps its rows in the volume of its image", rows_stay_in_the_volume_of_the_image),
    ("PostgreSQL finishes a slow first start", a_health_check_spares_the_first_start),
    // This check is the last, because it removes the images of the hosts.
    ("PostgreSQL returns to its former build after a prune", a_rollback_finds_its_build),
];

const HOSTS: [u8; 3] = [1, 2, 3];
/// One more than the tasks that a slot keeps as its history.
const CRASHES: usize = 6;
/// Like the entry point of the official image, it sets up only a database that has no files. The
/// health check fails long before the script creates the table.
const SLOW_FIRST_START: &str = "if [ ! -d /var/lib/postgresql/data ]; then
    initdb --auth=trust --no-locale --no-sync --wal-segsize=1
    sleep 12
    echo 'create table settings ()' | postgres --single postgres
fi
exec start-postgres";

pub(super) fn scenario() -> Scenario {
    Scenario::new("unlabelled data", CheckOrder::Independent, set_up, CHECKS)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 2)?;
    load_image(&cluster, "postgres")?;
    Ok(cluster)
}

fn rows_stay_in_a_named_volume(cluster: &Cluster) -> Result<()> {
    let ledger = Ledger::new(cluster, "named")?;
    ledger.deploy_with_docker(&database_service())?;
    let home = ledger.write_row()?;

    let steps: [(&str, Step); 7] = [
        ("a refused drain", refuse_drain),
        ("a drain that leaves the data", drain_and_leave_data),
        ("a drain by the docker CLI", drain_with_docker),
        ("a dead host", lose_host),
        ("a new constraint", exclude_home),
        ("refused scaling", refuse_scaling),
        ("a removal and a prune", remove_prune_and_deploy),
    ];
    for (name, step) in steps {
        step(&ledger, home).context(name)?;
        ledger.expect_all_rows(home).with_context(|| format!("after {name}"))?;
    }

    // The move comes last, because a volume that has moved holds its task in any case.
    let drain = format!("node drain --move-volumes h{home}");
    ledger.write_during(|| ledger.stack.swarm(&drain)?.ok().map(drop))?;
    activate(cluster, home)?;
    ledger.expect_all_rows(if home == 2 { 3 } else { 2 })
}

/// Gets the host of the data, and ends with a cluster in which the database can run there.
type Step = fn(&Ledger<'_>, u8) -> Result<()>;

fn refuse_drain(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    ledger.expect_same_container(|| expect_refused_drain(ledger.cluster, &ledger.stack, home))
}

fn drain_and_leave_data(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    let result = ledger.write_during(|| {
        ledger.stack.swarm(&format!("node drain --leave-data h{home}"))?.ok()?;
        ledger.wait_until_stopped()
    });

    activate(ledger.cluster, home)?;
    result
}

fn drain_with_docker(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    ledger.write_during(|| {
        while_drained_by_docker(ledger.cluster, &ledger.stack, home, || ledger.wait_until_stopped())
    })
}

fn lose_host(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    let cluster = ledger.cluster;
    cluster.host(home).power_off()?;

    let result = ledger.write_during(|| ledger.wait_until_stopped());

    cluster.host(home).power_on()?;
    cluster.agent(home).start_again()?;
    cluster.wait_ready(1, 2)?;
    result
}

/// The old task may keep running while its successor waits.
fn exclude_home(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    ledger.write_during(|| {
        ledger.update_with_docker(&format!("--constraint-add node.hostname!=h{home}"))?;
        wait_until_held(ledger.cluster, &ledger.database, &ledger.volume)?;
        ledger.update_with_docker(&format!("--constraint-rm node.hostname!=h{home}"))
    })?;

    ledger.wait_for_update()
}

fn refuse_scaling(ledger: &Ledger<'_>, _home: u8) -> Result<()> {
    ledger.expect_same_container(|| {
        expect_refused_scaling(ledger.cluster, &ledger.stack, &ledger.database)
    })
}

fn remove_prune_and_deploy(ledger: &Ledger<'_>, home: u8) -> Result<()> {
    let cluster = ledger.cluster;

    // A container would keep the volume from any prune.
    ledger.write_during(|| {
        ledger.stack.docker(&format!("stack rm {}", ledger.name))?.ok()?;
        cluster.until("the removal of the containers", TIMEOUT, || {
            let remaining = all_containers(cluster, home, &ledger.database)?;
            ensure!(remaining.is_empty(), "{remaining:?}");
            Ok(())
        })
    })?;

    for host in HOSTS {
        prune_host(cluster, host)?;
    }
    ledger.deploy_with_docker(&database_service())
}

fn rows_stay_in_the_volume_of_the_image(cluster: &Cluster) -> Result<()> {
    const IMAGE: &str = "postgres-with-volume:1";
    for worker in [cluster.host(2), cluster.host(3)] {
        worker.docker(&["create", "--name=base", POSTGRES])?.ok()?;
        worker.docker(&["commit", "--change=VOLUME /var/lib/postgresql", "base", IMAGE])?.ok()?;
        worker.docker(&["rm", "base"])?.ok()?;
    }

    let mut service = database_service();
    service["image"] = json!(IMAGE);
    service["volumes"] = json!(["data:/var/lib/postgres"]);
    let ledger = Ledger::new(cluster, "mistyped")?;
    ledger.deploy_with_docker(&service)?;
    let home = ledger.write_row()?;

    for crash in 1..=CRASHES {
        let container = wait_for_container(cluster, &ledger.database)?;
        cluster.host(home).docker(&["kill", &container.id()?])?.ok()?;
        ledger.expect_all_rows(home).with_context(|| format!("after crash {crash}"))?;
    }

    let old = wait_for_container(cluster, &ledger.database)?;
    ledger.write_during(|| {
        ledger.update_with_docker("--env-add RELEASE=2")?;
        wait_for_replacement(cluster, &ledger.database, &old).map(drop)
    })?;
    ledger.expect_all_rows(home)
}

fn a_health_check_spares_the_first_start(cluster: &Cluster) -> Result<()> {
    let mut service = database_service();
    service["command"] = json!(["sh", "-ec", SLOW_FIRST_START]);
    service["stop_grace_period"] = json!("1s");
    service["healthcheck"] =
        json!({"test": ["CMD", "psql", "-c", "select 1"], "interval": "1s", "retries": 3});
    let ledger = Ledger::new(cluster, "slow")?;

    ledger.deploy_with_docker(&service)?;
    let home = ledger.write_row()?;

    let (_, tables) = query(cluster, &ledger.database, "select tablename from pg_tables")?;
    let tasks = format_tasks(cluster, &ledger.database)?;
    ensure!(tables.contains("settings"), "a half-made database takes writes: {tasks}");
    ledger.expect_all_rows(home)
}

/// The docker CLI builds no stack, so `swarm` deploys this one.
fn a_rollback_finds_its_build(cluster: &Cluster) -> Result<()> {
    let mut service = database_service();
    service.as_object_mut().context("a service is an object")?.remove("image");
    service["build"] = json!(".");
    let ledger = Ledger::new(cluster, "built")?;
    ledger.write_stack_file(&service)?;
    ledger.stack.write("Dockerfile", &format!("FROM {POSTGRES}\nCOPY release /release\n"))?;

    let deploy_release = |release: &str| {
        ledger.stack.write("release", release)?;
        ledger.stack.swarm("stack deploy --build -c stack.yml built")?.ok()?;
        ledger.write_row()
    };
    let home = deploy_release("first")?;
    deploy_release("second")?;

    for host in HOSTS {
        cluster.docker(host, &["system", "prune", "--all", "--force"])?.ok()?;
    }
    ledger.write_during(|| ledger.stack.swarm("stack rollback built")?.ok().map(drop))?;

    let container = wait_for_container(cluster, &ledger.database)?;
    let release = container.exec(cluster, &["cat", "/release"])?;
    ensure!(release == "first", "the {release} build runs");
    ledger.expect_all_rows(home)
}

/// The constraint keeps the database from the only manager, so that its host may die.
fn database_service() -> Value {
    let service = json!({
        "image": POSTGRES,
        "volumes": ["data:/var/lib/postgresql"],
        "deploy": {"restart_policy": {"delay": "500ms"}},
    });
    constrain(service, "node.role==worker")
}

/// A stack with the service `db`, and a client that writes numbered rows.
struct Ledger<'a> {
    cluster: &'a Cluster,
    name: &'a str,
    stack: TestStack<'a>,
    database: String,
    volume: String,
    /// Grows with each attempt, so that no write replaces a lost row.
    next_row: AtomicU64,
    acknowledged: Mutex<BTreeSet<String>>,
}

impl<'a> Ledger<'a> {
    fn new(cluster: &'a Cluster, name: &'a str) -> Result<Self> {
        Ok(Self {
            cluster,
            name,
            stack: TestStack::new(cluster, name)?,
            database: format!("{name}_db"),
            volume: format!("{name}_data"),
            next_row: AtomicU64::new(1),
            acknowledged: Mutex::default(),
        })
    }

    fn write_stack_file(&self, service: &Value) -> Result<()> {
        let file = json!({"version": "3.9", "services": {"db": service}, "volumes": {"data": {}}});
        self.stack.write("stack.yml", &file.to_string())
    }

    fn deploy_with_docker(&self, service: &Value) -> Result<()> {
        self.write_stack_file(service)?;

        let flags = "--detach --resolve-image never --compose-file stack.yml";
        self.stack.docker(&format!("stack deploy {flags} {}", self.name))?.ok().map(drop)
    }

    fn update_with_docker(&self, flags: &str) -> Result<()> {
        let line = format!("service update --detach --no-resolve-image {flags} {}", self.database);
        self.stack.docker(&line)?.ok().map(drop)
    }

    /// Waits until the only desired task runs the current spec.
    fn wait_for_update(&self) -> Result<()> {
        self.cluster.until("the end of the update", TIMEOUT, || {
            let mut tasks = self.cluster.tasks(&self.database)?;
            tasks.retain(|task| task["DesiredState"] != "shutdown");

            let is_settled = tasks.len() == 1 && tasks[0]["Status"]["State"] == "running";
            ensure!(is_settled, "{}", format_tasks(self.cluster, &self.database)?);
            Ok(())
        })
    }

    /// Waits until the task names its volume, and no host runs the database.
    fn wait_until_stopped(&self) -> Result<()> {
        wait_until_held(self.cluster, &self.database, &self.volume)?;
        wait_for_no_containers(self.cluster, &[&self.database], TIMEOUT)
    }

    fn expect_same_container(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = wait_for_container(self.cluster, &self.database)?.id()?;

        self.write_during(action)?;

        let after = wait_for_container(self.cluster, &self.database)?.id()?;
        ensure!(after == before, "the database has a new container");
        Ok(())
    }

    /// Offers rows to the database until `action` ends, wherever it runs.
    fn write_during(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let has_ended = AtomicBool::new(false);

        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                self.cluster.until("the end of the step", LONG_TIMEOUT, || {
                    // A database that is stopped acknowledges nothing, which is no loss.
                    let attempt = self.try_write_row();
                    ensure!(has_ended.load(Ordering::Relaxed), "the last write: {attempt:?}");
                    Ok(())
                })
            });

            let result = action();
            has_ended.store(true, Ordering::Relaxed);
            result.and(writer.join().expect("the writer does not panic"))
        })
    }

    /// Waits until the database takes a row, and returns its host.
    fn write_row(&self) -> Result<u8> {
        self.cluster.until("an acknowledged row", TIMEOUT, || self.try_write_row())
    }

    /// Creates the table as an application would, so that an empty database takes the row too.
    fn try_write_row(&self) -> Result<u8> {
        let (host, id) = self.cluster.containers(&self.database)?.pop().context("no container")?;
        let row = self.next_row.fetch_add(1, Ordering::Relaxed);
        let statements = format!(
            "create table if not exists entries (id int); insert into entries values ({row})"
        );

        self.cluster.host(host).docker(&["exec", &id, "psql", "-qc", &statements])?.ok()?;
        self.acknowledged().insert(row.to_string());
        Ok(host)
    }

    fn expect_all_rows(&self, expected_host: u8) -> Result<()> {
        self.write_row()?;

        let (host, rows) = query(self.cluster, &self.database, "select id from entries")?;

        let acknowledged = self.acknowledged();
        let lost = Vec::from_iter(acknowledged.difference(&rows));
        ensure!(lost.is_empty(), "of {} rows, host {host} lacks {lost:?}", acknowledged.len());
        ensure!(host == expected_host, "the database runs on host {host}");
        Ok(())
    }

    fn acknowledged(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.acknowledged.lock().expect("the lock is not poisoned")
    }
}
