//! Sends requests to the proxies from outside the cluster. Every client verifies the certificate.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Output, run};
use swarm_tests::TIMEOUT;
use swarm_tests::services::words;

use super::{FILES, NODES, SHOP};

/// The status line of a successful HTTPS request, as curl prints it.
pub(super) const OK: &str = "HTTP/2 200";

/// The file with the output of `swarm route ca`.
pub(super) fn root_file(cluster: &Cluster) -> PathBuf {
    cluster.testbed().dir().join("routes-ca.pem")
}

/// Runs curl with the arguments in `line`. Every name leads to `node`, unless `line` has its own
/// `--connect-to`.
pub(super) fn curl(cluster: &Cluster, node: u8, line: &str) -> Result<Output> {
    run(curl_command(cluster, node, line))
}

/// Runs `change` while a task of `shop` answers a POST that takes seconds. The response must be
/// complete.
pub(super) fn during_long_request(
    cluster: &Cluster,
    change: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let mut command =
        curl_command(cluster, 1, &format!("--no-buffer --fail --data order {SHOP}/long"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let started = child.stdout.as_mut().context("no standard output")?.read_exact(&mut [0]);
    let changed = started.context("the response did not start").and_then(|()| change());
    let output = child.wait_with_output()?;
    ensure!(
        output.status.success(),
        "the long request failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    changed
}

fn curl_command(cluster: &Cluster, node: u8, line: &str) -> Command {
    let mut command = cluster.testbed().outside_command("curl");
    command
        .args(["--silent", "--show-error", "--max-time", "60", "--cacert"])
        .arg(root_file(cluster));
    command.args(words(line)).args(["--connect-to", &format!("::{}:", cluster.host(node).ip())]);
    command
}

/// Sends one request, and returns the head and the body of the response. They must contain all
/// `texts`, in any case.
pub(super) fn expect_response(
    cluster: &Cluster,
    node: u8,
    line: &str,
    texts: &[&str],
) -> Result<String> {
    let response = curl(cluster, node, &format!("--include {line}"))?.ok()?;
    for text in texts {
        ensure!(
            response.to_lowercase().contains(&text.to_lowercase()),
            "the response of h{node} to {line} lacks {text:?}:\n{response}"
        );
    }
    Ok(response)
}

/// Repeats [`expect_response`] until it succeeds.
pub(super) fn wait_for(cluster: &Cluster, node: u8, line: &str, text: &str) -> Result<String> {
    cluster
        .until("the expected response", TIMEOUT, || expect_response(cluster, node, line, &[text]))
}

pub(super) fn wait_on_all_nodes(cluster: &Cluster, line: &str, text: &str) -> Result<()> {
    NODES.into_iter().try_for_each(|node| wait_for(cluster, node, line, text).map(drop))
}

/// Returns the command for a client in `files/`. Its arguments are the root certificate and the
/// addresses of `nodes`.
pub(super) fn python_client(cluster: &Cluster, script: &str, nodes: &[u8]) -> Command {
    let mut command = cluster.testbed().outside_command("/usr/bin/python3");
    command
        .arg(format!("{FILES}/{script}"))
        .arg(root_file(cluster))
        .args(nodes.iter().map(|node| cluster.host(*node).ip().to_string()));
    command
}

/// Continuous requests to `shop`, without retries. Dropping it stops them.
pub(super) struct Traffic {
    child: Child,
    reports: BufReader<ChildStdout>,
}

impl Traffic {
    /// Starts one client for each node and method, and waits until all of them get responses.
    pub(super) fn start(cluster: &Cluster, nodes: &[u8], methods: &str) -> Result<Self> {
        let mut command = python_client(cluster, "traffic.py", nodes);
        let mut child =
            command.env("METHODS", methods).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let reports = BufReader::new(child.stdout.take().context("no standard output")?);
        let mut traffic = Self { child, reports };
        traffic.expect_no_failure("the start")?;
        Ok(traffic)
    }

    /// Waits until each client has finished some more requests, and checks all requests since the
    /// previous call.
    pub(super) fn expect_no_failure(&mut self, event: &str) -> Result<()> {
        writeln!(self.child.stdin.as_mut().context("no standard input")?)?;
        let mut report = String::new();
        self.reports.read_line(&mut report)?;
        ensure!(report.starts_with("0 of "), "during {event}: {report}");
        print!("{event}: {report}");
        Ok(())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        // `wait` closes the standard input, which ends the script.
        if let Err(error) = self.child.wait() {
            println!("could not wait for traffic.py: {error}");
        }
    }
}
