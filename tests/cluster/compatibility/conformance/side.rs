//! Runs requests and commands on one side of the comparison: a host and the socket of its daemon.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use swarm_testkit::{DockerRelease, Host, Output, Request, Response, run};

pub(crate) struct Side {
    host: Arc<Host>,
    socket: PathBuf,
    client: PathBuf,
}

impl Side {
    pub(crate) fn new(host: &Arc<Host>, socket: PathBuf) -> Result<Self> {
        let client = DockerRelease::Oldest.client()?;
        Ok(Self { host: Arc::clone(host), socket, client })
    }

    /// Expands `$IP` and `$HOST`.
    pub(crate) fn expand_variables(&self, text: &str) -> String {
        text.replace("$IP", &self.host.ip().to_string()).replace("$HOST", self.host.hostname())
    }

    /// Replaces the host's address with `$IP`.
    pub(crate) fn mask_address(&self, text: &str) -> String {
        text.replace(&self.host.ip().to_string(), "$IP")
    }

    pub(crate) fn hostname(&self) -> &str {
        self.host.hostname()
    }

    pub(crate) fn api(&self, request: &Request) -> Result<Response> {
        self.host.unix_request(&self.socket, request)
    }

    /// Runs a line of shell in which `docker` is the oldest client.
    pub(crate) fn sh(&self, line: &str) -> Result<Output> {
        let mut command = self.host.command("sh");
        command
            .env("DOCKER", &self.client)
            .env("DOCKER_HOST", format!("unix://{}", self.socket.display()));
        command.args(["-c", &format!("docker() {{ \"$DOCKER\" \"$@\"; }}\n{line}")]);
        run(command)
    }
}
