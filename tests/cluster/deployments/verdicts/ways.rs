//! The ways to deploy a broken release, each with what it must leave behind.
//!
//! A flag or a label shortens the wait for a port or a node. The cases of `stack rollback` and the web
//! UI keep the ten minutes, compare the reports during that wait, and then remove the service.

use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Output, Request, until};
use swarm_tests::services::{format_tasks, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::faults::{Detection, Fault, Release, SHORT_TIMEOUT};
use super::site::{Expectation, Site};
use crate::deployments::{TestStack, expect_exit};

#[derive(Debug, Clone, Copy)]
pub(super) enum Way {
    Create,
    Update,
    Deploy,
    Rollback,
    WebUi,
}

/// One cell of the table.
struct Case<'a> {
    fault: Fault,
    broken: Release,
    /// The name of the stack, and of the secret that is missing.
    name: &'a str,
    stack: TestStack<'a>,
    site: Site<'a>,
}

impl Way {
    pub(super) const ALL: [Self; 5] =
        [Self::Rollback, Self::Deploy, Self::WebUi, Self::Update, Self::Create];

    pub(super) fn check(self, cluster: &Cluster, fault: Fault, port: u16) -> Result<()> {
        let name = format!("{self:?}-{fault:?}").to_lowercase();
        let case = Case {
            fault,
            broken: fault.release(&name),
            name: &name,
            stack: TestStack::new(cluster, &name)?,
            site: Site { cluster, service: format!("{name}_web"), port },
        };

        match self {
            Self::Create => case.create(),
            Self::Update => case.update(),
            Self::Deploy => case.deploy(),
            Self::Rollback => case.roll_back(),
            Self::WebUi => case.deploy_in_web_ui(),
        }
    }
}

impl Case<'_> {
    fn create(&self) -> Result<()> {
        let line = self.broken.create_command(&self.site.service, self.site.port);

        match self.fault.detection() {
            Detection::Refusal => {
                expect_exit(&self.stack.swarm(&line)?, 1, &[self.name])?;
                self.site.expect_absent()
            }
            Detection::FailedTasks | Detection::Timeout => {
                self.expect_failure(&self.stack.swarm(&line)?)?;
                self.site.expect(Expectation::Down(self.fault.explanation()))?;
                self.remove_service()
            }
        }
    }

    fn update(&self) -> Result<()> {
        let creation = Release::WORKING.create_command(&self.site.service, self.site.port);
        self.stack.swarm(&creation)?.ok()?;
        let line = self.broken.update_command(&self.site.service);

        let text = match self.fault.detection() {
            Detection::Refusal => self.name,
            Detection::FailedTasks | Detection::Timeout => "was not updated",
        };
        let output = self.stack.swarm(&line)?;
        expect_exit(&output, 1, &[text])?;
        self.expect_failure(&output)?;
        self.site.expect(Expectation::Up)?;
        self.remove_service()
    }

    fn deploy(&self) -> Result<()> {
        self.deploy_working_release()?;

        self.expect_failure(&self.deploy_broken_release()?)?;

        self.site.expect(Expectation::Up)
    }

    /// Revision 1 is the broken one.
    fn roll_back(&self) -> Result<()> {
        let line = format!("stack rollback --to 1 {}", self.name);
        let cluster = self.site.cluster;

        // A revision can lack its secret only by a later removal.
        if self.fault == Fault::MissingSecret {
            self.stack.write("key", "value")?;
            self.stack.swarm(&format!("secret create {} key", self.name))?.ok()?;
            self.stack.deploy(&self.broken.stack_file(self.site.port), "")?.ok()?;
            self.deploy_working_release()?;
            swarm_stdout(cluster, &format!("secret rm {}", self.name))?;

            expect_exit(&self.stack.swarm(&line)?, 1, &["revision 1"])?;
            return self.site.expect(Expectation::Up);
        }

        self.expect_failure(&self.deploy_broken_release()?)?;
        self.site.expect(Expectation::Down(self.fault.explanation()))?;
        self.deploy_working_release()?;

        if self.fault.detection() == Detection::Timeout {
            return self.expect_waiting_command(&line);
        }
        expect_exit(&self.stack.swarm(&line)?, 1, &[])?;
        self.site.expect(Expectation::Troubled(None))
    }

    /// Sends the requests of the editor. The page then shows the outcome of the deployment.
    fn deploy_in_web_ui(&self) -> Result<()> {
        self.deploy_working_release()?;

        let text = self.broken.stack_file(self.site.port);
        let converted = self.post("convert", &json!({"Text": text}))?;
        ensure!(converted["Stack"].is_object(), "the editor refuses the file: {converted}");
        let mut request = json!({"Stack": converted["Stack"], "Rollback": "service"});
        let plan = self.post("plan", &request)?;

        // An error of the plan disables the confirmation.
        if self.fault.detection() == Detection::Refusal {
            ensure!(plan["Errors"].to_string().contains(self.name), "it is not refused: {plan}");
            return self.site.expect(Expectation::Up);
        }

        request["Base"] = plan["Base"].clone();
        self.post("deploy", &request)?;
        if self.fault.detection() == Detection::Timeout {
            self.expect_wait()?;
            let deployment = self.read_deployment()?;
            ensure!(deployment["Outcome"] == "deploying", "it does not wait: {deployment}");
            return Ok(());
        }

        let outcome = until("the end of the deployment", LONG_TIMEOUT, || {
            let outcome = self.read_deployment()?["Outcome"].clone();
            ensure!(outcome != "deploying" && outcome != "rolling back", "it is {outcome}");
            Ok(outcome)
        })?;
        ensure!(outcome == "failed" || outcome == "rolled back", "the deployment has {outcome}");
        self.site.expect(Expectation::Up)
    }

    fn deploy_working_release(&self) -> Result<()> {
        self.stack.deploy(&Release::WORKING.stack_file(self.site.port), "")?.ok()?;
        self.site.expect(Expectation::Up)
    }

    fn deploy_broken_release(&self) -> Result<Output> {
        let flags = match self.fault.detection() {
            Detection::Timeout => format!("--timeout {SHORT_TIMEOUT}"),
            Detection::Refusal | Detection::FailedTasks => String::new(),
        };
        self.stack.deploy(&self.broken.stack_file(self.site.port), &flags)
    }

    /// Runs a command that must still wait when all reports have named the fault.
    fn expect_waiting_command(&self, line: &str) -> Result<()> {
        thread::scope(|scope| {
            let command = scope.spawn(|| self.stack.swarm(line));
            let comparison = self.expect_wait();
            let has_waited = !command.is_finished();

            let removal = self.remove_service();
            let output = command.join().expect("the command does not panic")?;

            ensure!(has_waited, "it has ended before its timeout: {output}");
            comparison.with_context(|| format!("during {output}"))?;
            removal?;
            self.expect_failure(&output)
        })
    }

    fn expect_wait(&self) -> Result<()> {
        // No words tell this fault from the state before the request.
        if self.fault == Fault::NoNode {
            until("a task without a node", TIMEOUT, || {
                let tasks = format_tasks(self.site.cluster, &self.site.service)?;
                let waits =
                    |line: &str| line.contains("\"pending\"") && line.contains("no suitable node");
                ensure!(tasks.lines().any(waits), "{tasks}");
                Ok(())
            })?;
        }

        self.site.expect(Expectation::Troubled(self.fault.explanation()))
    }

    fn expect_failure(&self, output: &Output) -> Result<()> {
        expect_exit(output, 1, self.fault.explanation().as_slice())
    }

    fn remove_service(&self) -> Result<()> {
        swarm_stdout(self.site.cluster, &format!("service rm --detach {}", self.site.service))
            .map(drop)
    }

    fn post(&self, action: &str, body: &Value) -> Result<Value> {
        let path = format!("/swarm/stacks/{}/{action}", self.name);
        self.site.cluster.api(1, &Request::post(&path, body))?.json()
    }

    fn read_deployment(&self) -> Result<Value> {
        let path = format!("/swarm/stacks/{}/deployment", self.name);
        self.site.cluster.api(1, &Request::get(&path))?.json()
    }
}
