//! Compares what the cluster reports about a service with what a client of its port sees.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{Cluster, Output, Request, run, until};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{swarm, swarm_stdout};

/// A port without a task may drop the connection silently.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A service with one replica and a published port.
pub(super) struct Site<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) service: String,
    pub(super) port: u16,
}

/// A finding of the doctor, or a problem of the web UI.
#[derive(Debug)]
struct Complaint {
    is_error: bool,
    /// In lower case, because the web UI makes a sentence of a cause.
    text: String,
}

/// What all reports must come to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Expectation {
    /// The site responds, and no report has an error.
    Up,
    /// The site does not respond, and the reports have an error, with these words if any.
    Down(Option<&'static str>),
    /// The verdict is open or has left a broken spec, and an old task may still serve. The reports
    /// have these words if any, and complain at least if the site does not respond.
    Troubled(Option<&'static str>),
}

impl Site<'_> {
    /// Waits until the site, `service ls`, the page of the service and the doctor agree.
    pub(super) fn expect(&self, expectation: Expectation) -> Result<()> {
        until(&format!("{} to be {expectation:?}", self.service), TIMEOUT, || {
            // The doctor asks all nodes, so it comes last.
            let page = self.read_summary("service")?;
            let is_ready = page["Running"] == 1;
            expectation.check(is_ready, &self.read_problems()?).context("the web UI")?;

            let response = request_page(self.cluster, self.port, PROBE_TIMEOUT)?;
            let responds = response.status.success();
            ensure!(responds == is_ready, "the page has {}: {response}", page["Running"]);

            let replicas = self.list_replicas()?;
            let expected = if responds { "1/1" } else { "0/1" };
            ensure!(replicas.starts_with(expected), "`service ls` has {replicas:?}: {response}");

            expectation.check(responds, &self.read_findings()?).context("the doctor")
        })
    }

    pub(super) fn expect_absent(&self) -> Result<()> {
        let replicas = self.list_replicas()?;
        ensure!(replicas.is_empty(), "`service ls` has {replicas:?}");

        let page = self.cluster.api(1, &self.summary_request("service"))?;
        ensure!(page.status == 404, "the service has a page: {page}");

        let response = request_page(self.cluster, self.port, PROBE_TIMEOUT)?;
        ensure!(!response.status.success(), "the site responds: {response}");

        let findings = self.read_findings()?;
        ensure!(findings.is_empty(), "the doctor has {findings:?}");
        Ok(())
    }

    fn list_replicas(&self) -> Result<String> {
        let flags = format!("--filter name={} --format {}", self.service, "{{.Replicas}}");
        swarm_stdout(self.cluster, &format!("service ls {flags}"))
    }

    fn summary_request(&self, name: &str) -> Request {
        Request::get(&format!("/swarm/summaries/{name}")).query("service", &self.service)
    }

    fn read_summary(&self, name: &str) -> Result<Value> {
        self.cluster.api(1, &self.summary_request(name))?.json()
    }

    fn read_problems(&self) -> Result<Vec<Complaint>> {
        let problems = self.read_summary("problems")?;
        let rows = problems["Rows"].as_array().context("the problems are no list")?;
        Ok(rows.iter().filter_map(|row| Complaint::about_tasks(row, "Cause")).collect())
    }

    /// The exit code of the doctor also depends on the other cases.
    fn read_findings(&self) -> Result<Vec<Complaint>> {
        let output = swarm(self.cluster, "doctor --format json")?;
        ensure!(output.status.success() || !output.stdout.is_empty(), "{output}");

        let mut complaints = Vec::new();
        for line in output.stdout.lines() {
            complaints.extend(Complaint::about_tasks(&serde_json::from_str(line)?, "Message"));
        }
        complaints.retain(|complaint| complaint.text.contains(&self.service));
        Ok(complaints)
    }
}

impl Complaint {
    fn about_tasks(report: &Value, text_field: &str) -> Option<Self> {
        if report["Check"] != "tasks" {
            return None;
        }

        let text = report[text_field].as_str().unwrap_or_default().to_lowercase();
        Some(Self { is_error: report["Severity"] == "error", text })
    }
}

impl Expectation {
    fn check(self, is_up: bool, complaints: &[Complaint]) -> Result<()> {
        let has_error = complaints.iter().any(|complaint| complaint.is_error);
        let has_words = |words: Option<&str>| {
            words.is_none_or(|words| complaints.iter().any(|one| one.text.contains(words)))
        };

        let holds = match self {
            Self::Up => is_up && !has_error,
            Self::Down(words) => !is_up && has_error && has_words(words),
            Self::Troubled(words) => (is_up || !complaints.is_empty()) && has_words(words),
        };
        ensure!(holds, "the site is {}, with {complaints:?}", if is_up { "up" } else { "down" });
        Ok(())
    }
}

/// Requests `/` from a published port of the first host, as a client outside the cluster.
pub(super) fn request_page(cluster: &Cluster, port: u16, timeout: Duration) -> Result<Output> {
    let mut command = cluster.testbed().outside_command("curl");
    command
        .args(["--silent", "--show-error", "--fail", "--max-time", &timeout.as_secs().to_string()])
        .arg(format!("http://{}:{port}/", cluster.host(1).ip()));
    run(command)
}
