//! Breaks services and nodes in the ways of `faults.rs`. The doctor, the web UI, the metrics, a
//! deployment and the alerts must agree on each fault, and its advice must cure it.

mod faults;

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{sync::Mutex, thread};
use swarm_testkit::{AgentOptions, BUSYBOX, Cluster, METRICS_PORT, Request, Testbed};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};
use swarm_tests::services::{swarm, swarm_stdout};
use swarm_tests::webhook::Webhook;

/// Most of a fault's time is waiting. More crash loops than this keep two cores busy.
const CONCURRENT_FAULTS: usize = 6;

const CHECKS: &[Check<Watched>] = &[
    ("all views agree on a broken service, and the advice cures it", |watched| {
        watched.run(faults::of_services(), CONCURRENT_FAULTS)
    }),
    ("all views agree on a broken node, and the advice cures it", |watched| {
        watched.run(faults::of_nodes(), 1)
    }),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("trouble", CheckOrder::Independent, Watched::set_up, CHECKS)]
}

struct Fault {
    /// Its only service is `app`.
    stack: &'static str,
    breaks: Vec<Step>,
    check: &'static str,
    /// A part of the problem's cause. A failed deployment must print it too, unless the fault is
    /// one of a node.
    cause: &'static str,
    /// A part of the problem's text, which `cures` follows.
    advice: &'static str,
    cures: Vec<Step>,
}

/// A value holds the keys in which the service differs from one that works.
enum Step {
    Deploy(Value),
    /// The deployment fails by itself.
    Fail(Value),
    /// The deployment fails at its timeout.
    Stall(Value),
    Swarm(&'static str),
    /// The command fails with this code.
    Exit(i32, &'static str),
    /// Runs the advice, which is a command.
    FollowAdvice,
    Host(fn(&Cluster) -> Result<()>),
}

/// The manager h1 and the worker h2, whose alerts reach a webhook.
struct Watched {
    cluster: Cluster,
    webhook: Webhook,
}

impl Fixture for Watched {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Watched {
    fn set_up() -> Result<Self> {
        let cluster =
            Cluster::with_options(Testbed::up(2)?, |_| AgentOptions::with_metrics())?.form(1, 1)?;
        let webhook = Webhook::start(cluster.testbed())?;
        swarm_stdout(&cluster, "update --api=on")?;
        swarm_stdout(&cluster, &format!("alert add ops {} --after 1s", webhook.url))?;
        Ok(Self { cluster, webhook })
    }

    fn run(&self, faults: Vec<Fault>, threads: usize) -> Result<()> {
        let queue = Mutex::new(faults.into_iter());
        let next = || queue.lock().expect("no thread panics").next();
        let work = || {
            let errors = std::iter::from_fn(next)
                .filter_map(|fault| self.break_and_cure(&fault).context(fault.stack).err());
            errors.map(|error| format!("{error:#}\n")).collect::<String>()
        };
        let errors: String = thread::scope(|scope| {
            let workers = Vec::from_iter((0..threads).map(|_| scope.spawn(work)));
            workers.into_iter().map(|worker| worker.join().expect("no thread panics")).collect()
        });
        ensure!(errors.is_empty(), "{errors}");
        Ok(())
    }

    fn break_and_cure(&self, fault: &Fault) -> Result<()> {
        let stack = TestStack::new(&self.cluster, fault.stack)?;
        fault.breaks.iter().try_for_each(|step| self.take_step(&stack, fault, step))?;
        let listed = self.cluster.until("the problem in all views", TIMEOUT, || {
            let problem = self.find_problem(fault)?;
            self.expect_in_all_views(&problem["Key"], &problem["Severity"])?;
            Ok(problem)
        });
        // A broken node would fail the next faults too.
        let cured = fault.cures.iter().try_for_each(|step| self.take_step(&stack, fault, step));
        let problem = listed?;
        cured.context("the cure")?;
        self.cluster.until("the end of the problem", TIMEOUT, || {
            self.expect_in_all_views(&problem["Key"], &Value::Null)
        })
    }

    fn take_step(&self, stack: &TestStack<'_>, fault: &Fault, step: &Step) -> Result<()> {
        let deploy = |changes, flags| stack.deploy(&stack_file(changes), flags);
        let cause = if ["tasks", "data"].contains(&fault.check) { fault.cause } else { "" };
        match step {
            Step::Deploy(changes) => expect_exit(&deploy(changes, "")?, 0, &[]),
            Step::Fail(changes) => expect_exit(&deploy(changes, "")?, 1, &[cause]),
            Step::Stall(changes) => expect_exit(&deploy(changes, "--timeout 3s")?, 1, &[cause]),
            Step::Swarm(line) => expect_exit(&stack.swarm(line)?, 0, &[]),
            Step::Exit(code, line) => expect_exit(&stack.swarm(line)?, *code, &[]),
            Step::FollowAdvice => expect_exit(
                &stack.swarm(fault.advice.trim_matches('`').trim_start_matches("swarm "))?,
                0,
                &[],
            ),
            Step::Host(action) => action(&self.cluster),
        }
    }

    /// Reads the list of the web UI.
    fn list_problems(&self) -> Result<Vec<Value>> {
        let mut page =
            self.cluster.agent(1).api(&Request::get("/swarm/summaries/problems"))?.json()?;
        Ok(serde_json::from_value(page["Rows"].take())?)
    }

    fn find_problem(&self, fault: &Fault) -> Result<Value> {
        let problems = self.list_problems()?;
        let matches = |problem: &&Value| {
            let text = |field: &str| problem[field].as_str().unwrap_or_default().to_lowercase();
            let name = problem["Object"]["Name"].as_str().unwrap_or_default();
            (name == "h2" || name.split('_').next() == Some(fault.stack))
                && problem["Check"] == fault.check
                && text("Cause").contains(&fault.cause.to_lowercase())
                && (text("Cause") + &text("Advice")).contains(&fault.advice.to_lowercase())
        };
        problems
            .iter()
            .find(matches)
            .cloned()
            .with_context(|| format!("the UI lists {}", json!(problems)))
    }

    /// A `severity` of null expects that the problem has ended.
    fn expect_in_all_views(&self, key: &Value, severity: &Value) -> Result<()> {
        let expect = |view: &str, rows: &[Value]| {
            let found = rows
                .iter()
                .find(|row| row["Key"] == *key)
                .map_or(&Value::Null, |row| &row["Severity"]);
            ensure!(
                found == severity,
                "{view}: {key} has the severity {found} instead of {severity}"
            );
            Ok(())
        };
        expect("the UI", &self.list_problems()?)?;
        let state = self.webhook.last_state(key);
        ensure!(
            state == if severity.is_null() { "resolved" } else { "firing" },
            "the last alert of {key} has the state {state}"
        );
        let address = (self.cluster.host(1).ip(), METRICS_PORT);
        let metrics =
            self.cluster.testbed().http_get_from_outside(address, "/metrics/manager")?.ok()?;
        let series = metrics.lines().find(|line| line.contains(&format!("key={key}")));
        ensure!(
            series
                .map_or(severity.is_null(), |line| line.contains(&format!("severity={severity}"))),
            "the metric is {series:?}"
        );
        let doctor = swarm(&self.cluster, "doctor --all --format json")?;
        ensure!(
            !doctor.stdout.is_empty() && (severity != "error" || doctor.code() == Some(1)),
            "{doctor}"
        );
        expect(
            "the doctor",
            &doctor.stdout.lines().map(serde_json::from_str).collect::<Result<Vec<_>, _>>()?,
        )
    }
}

fn stack_file(changes: &Value) -> String {
    let mut app = json!({
        "image": BUSYBOX, "command": ["sleep", "infinity"], "stop_signal": "SIGKILL",
        "deploy": {"restart_policy": {"delay": "2s"}},
    });
    json_patch::merge(&mut app, changes);
    json!({"services": {"app": app}, "volumes": {"data": {}}}).to_string()
}
