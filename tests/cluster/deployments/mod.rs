//! Deployments on three managers with the proxy on. Each check has its own stack, and removes it.

mod build;
mod canary;
mod order;
mod revisions;
pub(crate) mod verdicts;
mod versions;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, Output, run, run_with_timeout};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{expect_lines, swarm_stdout, words};
use swarm_tests::walkthrough::{build_images, run_walkthrough};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

const CHECKS: &[Check<Cluster>] = &[
    (
        "a changed secret rolls a service once, unless it is pinned",
        versions::services_roll_once_or_stay_pinned,
    ),
    ("a reload writes in place and signals", versions::a_reload_writes_in_place_and_signals),
    (
        "a canary gets its share until a rollback or a promotion",
        canary::manual_canary_gets_its_share,
    ),
    (
        "the responses of an automatic canary decide its verdict",
        canary::responses_decide_an_automatic_canary,
    ),
    ("the order holds after a killed client and an election", order::leader_keeps_the_order),
    ("a failed migration changes nothing else", order::failed_migration_changes_nothing),
    (
        "a newer deployment replaces the older one, and awaits its migration",
        order::newer_deployment_replaces_the_older,
    ),
    ("a saved plan applies as shown, or is refused", revisions::saved_plan_applies_or_is_refused),
    (
        "a rollback restores the images and secrets of a revision",
        revisions::rollback_restores_a_revision,
    ),
    (
        "one failed service takes the whole stack back",
        revisions::failed_service_takes_the_stack_back,
    ),
    (
        "a deployment waits for the tasks of the removed stack",
        revisions::deployment_waits_for_a_removal,
    ),
    ("the walkthrough of the guestbook passes", walkthrough_passes),
    (
        "a build runs on all nodes, and rolls only after a change",
        build::a_source_folder_runs_on_all_nodes,
    ),
    (
        "a build has the same files as with the docker CLI",
        build::the_context_equals_that_of_the_docker_cli,
    ),
    (
        "a build works through SSH, and on the API port for admins",
        build::only_admins_build_from_afar,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("deployments", CheckOrder::Independent, set_up, CHECKS)]
}

pub(crate) fn set_up() -> Result<Cluster> {
    with_proxy(Cluster::formed(3, 0)?)
}

pub(crate) fn with_proxy(cluster: Cluster) -> Result<Cluster> {
    swarm_stdout(&cluster, "update --proxy=on")?;
    let root =
        cluster.until("the CA for routes", TIMEOUT, || swarm_stdout(&cluster, "route ca"))?;
    fs::write(root_file(&cluster), root)?;
    Ok(cluster)
}

fn walkthrough_passes(cluster: &Cluster) -> Result<()> {
    build_images(&["guestbook"])?;
    run_walkthrough(cluster, "examples/guestbook/README.md")
}

fn root_file(cluster: &Cluster) -> PathBuf {
    cluster.testbed().dir().join("routes-ca.pem")
}

/// Requests `https://ADDRESS` from the proxy of a node, and returns the body. An error status is an
/// error.
pub(crate) fn get(cluster: &Cluster, node: u8, address: &str) -> Result<String> {
    let mut command = cluster.testbed().outside_command("curl");
    command
        .args(["--silent", "--show-error", "--fail", "--max-time", "60", "--cacert"])
        .arg(root_file(cluster));
    command.args([
        "--connect-to",
        &format!("::{}:", cluster.host(node).ip()),
        &format!("https://{address}"),
    ]);
    run(command)?.ok()
}

/// Kills the manager that leads, and waits until all three managers serve requests again.
pub(crate) fn kill_leader(cluster: &Cluster) -> Result<()> {
    let (leader, _) = crate::faults::failover::leader(cluster)?;
    cluster.agent(leader).manager().context("the leader has no process")?.kill()?;
    for node in 1..=3 {
        cluster.until("a manager with a leader", LONG_TIMEOUT, || {
            cluster.swarm(node, &["node", "ls"])?.ok()
        })?;
    }
    cluster.wait_ready(3, 0)
}

/// A stack and the folder of its files. Its commands run in that folder on the first host. Dropping
/// it removes the stack.
pub(crate) struct TestStack<'a> {
    cluster: &'a Cluster,
    name: &'a str,
    dir: PathBuf,
}

impl<'a> TestStack<'a> {
    pub(crate) fn new(cluster: &'a Cluster, name: &'a str) -> Result<Self> {
        let dir = cluster.testbed().dir().join(format!("stack-{name}"));
        fs::create_dir(&dir)?;
        Ok(Self { cluster, name, dir })
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        fs::write(self.dir.join(file), text).with_context(|| format!("could not write {file}"))
    }

    /// Writes `stack.yml`, and deploys it with `swarm`.
    pub(crate) fn deploy(&self, text: &str, flags: &str) -> Result<Output> {
        self.write("stack.yml", text)?;
        self.swarm(&format!(
            "stack deploy --resolve-image never {flags} -c stack.yml {}",
            self.name
        ))
    }

    pub(crate) fn swarm(&self, line: &str) -> Result<Output> {
        run_with_timeout(self.command(&format!("swarm {line}")), LONG_TIMEOUT, None)
    }

    pub(crate) fn docker(&self, line: &str) -> Result<Output> {
        let client = DockerRelease::Newest.client()?;
        run_with_timeout(
            self.command(&format!("'{}' {line}", client.display())),
            LONG_TIMEOUT,
            None,
        )
    }

    /// `expected` has the number and the outcome of each revision, the newest first.
    fn expect_history(&self, expected: &[&str]) -> Result<()> {
        expect_lines(
            self.cluster,
            &format!("stack history --format '{{{{.Revision}}}} {{{{.Outcome}}}}' {}", self.name),
            expected,
        )
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.cluster.host(1).command("env");
        command
            .env("DOCKER_HOST", self.cluster.agent(1).url())
            .arg("--chdir")
            .arg(&self.dir)
            .args(words(line));
        command
    }
}

impl Drop for TestStack<'_> {
    fn drop(&mut self) {
        if let Err(error) =
            self.swarm(&format!("stack rm --detach {}", self.name)).and_then(Output::ok)
        {
            println!("could not remove stack {}: {error}", self.name);
        }
    }
}

/// Checks the exit code of a command, and that its outputs contain all `texts`.
pub(crate) fn expect_exit(output: &Output, code: i32, texts: &[&str]) -> Result<()> {
    let has_texts =
        texts.iter().all(|text| output.stdout.contains(text) || output.stderr.contains(text));
    ensure!(
        output.code() == Some(code) && has_texts,
        "should have exited with {code} and printed {texts:?}: {output}"
    );
    Ok(())
}
