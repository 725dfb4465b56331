//! Runs scripts as root on a manager, and as a user outside of the cluster. All start in the same
//! directory, and stop at an error.

use std::process::Command;

use crate::TIMEOUT;
use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Output, run};

pub const API_PORT: u16 = 2376;

/// Runs a script against the local socket of the first manager, and returns its output.
pub fn admin(cluster: &Cluster, script: &str) -> Result<String> {
    run_on_host(cluster, 1, script)?.ok()
}

pub fn run_on_host(cluster: &Cluster, number: u8, script: &str) -> Result<Output> {
    run(host_command(cluster, number, script))
}

pub fn host_command(cluster: &Cluster, number: u8, script: &str) -> Command {
    let mut command = cluster.host(number).command("sh");
    command.env("DOCKER_HOST", cluster.agent(number).url()).args(["-ec", &format!("cd\n{script}")]);
    command
}

pub fn outside_command(cluster: &Cluster, script: &str) -> Command {
    let mut command = cluster.testbed().outside_command("sh");
    command.args(["-ec", &format!("cd\n{script}")]);
    command
}

pub fn wait_for_port(cluster: &Cluster, manager: u8) -> Result<()> {
    let host = cluster.host(manager);
    cluster
        .until("the API port", TIMEOUT, || host.connect((host.ip(), API_PORT), TIMEOUT).map(drop))
}

pub fn leader_and_follower(cluster: &Cluster) -> Result<[u8; 2]> {
    Ok(if cluster.node(1)?["ManagerStatus"]["Leader"] == true { [1, 2] } else { [2, 1] })
}

/// Ignores standard error, because the warnings differ between docker clients.
pub fn expect_output(output: Output, expected: &str) -> Result<()> {
    ensure!(
        output.status.success() && output.stdout.trim_end() == expected,
        "should have printed:\n{expected}\nnot: {output}"
    );
    Ok(())
}

/// Runs the command that a refusal suggests, as an admin.
pub fn run_printed_command(cluster: &Cluster, refusal: &Output) -> Result<()> {
    let command = refusal.stderr.rsplit('`').nth(1).filter(|_| !refusal.status.success());
    admin(cluster, command.with_context(|| format!("not a refusal with a command: {refusal}"))?)
        .map(drop)
}

/// Waits until `swarm audit` with these flags has each `USER ACTION VERDICT`.
pub fn expect_audit(cluster: &Cluster, flags: &str, expected: &[&str]) -> Result<()> {
    cluster.until("the audit records", TIMEOUT, || {
        let log = admin(
            cluster,
            &format!("swarm audit {flags} --format '{}'", "{{.User}} {{.Action}} {{.Verdict}}"),
        )?;
        ensure!(
            expected.iter().all(|record| log.lines().any(|line| line == *record)),
            "should have {expected:?}:\n{log}"
        );
        Ok(())
    })
}

/// A user whose certificate is in `NAME.tar`, and in the Docker context of its name.
pub struct User<'a> {
    cluster: &'a Cluster,
    name: &'a str,
}

impl<'a> User<'a> {
    /// `flags` are those of `swarm user create`.
    pub fn create(cluster: &'a Cluster, name: &'a str, flags: &str) -> Result<Self> {
        admin(
            cluster,
            &format!(
                "swarm user create {name} {flags} --output {name}.tar; docker context import {name} {name}.tar"
            ),
        )?;
        Ok(Self { cluster, name })
    }

    /// Creates a deployer with the name of its stack, and grants the stack the images of the
    /// testbed.
    pub fn deployer(cluster: &'a Cluster, stack: &'a str) -> Result<Self> {
        admin(
            cluster,
            &format!(
                "swarm stack grant {stack} --image swarm-test/busybox --image swarm-test/sleep --image swarm-test/web"
            ),
        )?;
        Self::create(cluster, stack, &format!("--role deployer --stack {stack}"))
    }

    /// In the script, `docker` and `swarm` use the user's context.
    pub fn command(&self, script: &str) -> Command {
        let mut command = outside_command(self.cluster, script);
        command.env("DOCKER_CONTEXT", self.name);
        command
    }

    /// A non-zero exit code is not an error here.
    pub fn run(&self, script: &str) -> Result<Output> {
        run(self.command(script))
    }

    /// Like [`Self::run`], against the given manager. It sets the variables that libraries read.
    pub fn run_at(&self, manager: u8, script: &str) -> Result<Output> {
        run(self.command_at(manager, script))
    }

    pub fn command_at(&self, manager: u8, script: &str) -> Command {
        let host = format!("tcp://{}:{API_PORT}", self.cluster.host(manager).ip());
        let name = self.name;
        let variables = format!(
            "DOCKER_HOST={host} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=\"$PWD/{name}/tls/docker\""
        );
        outside_command(
            self.cluster,
            &format!("tar -xf {name}.tar --one-top-level\nexport {variables}\n{script}"),
        )
    }

    /// Writes `STACK.yml` and deploys it with the docker CLI. `yaml` has no `version`.
    pub fn deploy(&self, stack: &str, yaml: &str) -> Result<Output> {
        write_stack_file(self.cluster, stack, yaml)?;
        self.run(&format!("docker stack deploy --resolve-image never -c {stack}.yml {stack}"))
    }
}

pub fn write_stack_file(cluster: &Cluster, stack: &str, yaml: &str) -> Result<()> {
    Ok(std::fs::write(
        cluster.testbed().dir().join(format!("home/{stack}.yml")),
        format!("version: '3.8'\n{yaml}"),
    )?)
}
