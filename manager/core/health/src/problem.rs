//! Defines an entry of the list of problems.

use crate::{
    reasons::to_sentence,
    reference::Reference,
    repair::{Remedy, Repair, complete_advice},
};
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};
use swarm_state::Service;
use swarm_types::{Finding, NodeId, ServiceId, Severity, TaskId, Timestamp};

/// Longer than the usual interval of a scrape. A problem that returns within this time has lasted.
const RECURRENCE: Duration = Duration::from_secs(90);
/// A failed update may stand for days. With the key of the tasks, its alert would hide the start
/// and the end of an outage.
pub(crate) const UPDATE_KEY_SUFFIX: &str = "/update";

#[derive(Debug, Clone, Default, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// Stays the same while the texts and the severity change: the check, and the id of the object.
    pub key: String,
    /// The name of the check in `swarm doctor`.
    pub check: String,
    pub severity: Severity,
    /// The start, as far as the state records it, which it does for every alert. Otherwise the time
    /// at which this manager first listed the problem.
    pub since: Timestamp,
    /// For example "shop_web runs 1 of 3 tasks".
    pub title: String,
    pub cause: String,
    /// What a failed health check printed. It is as private as a log, so it must not leave the
    /// cluster with the cause.
    pub health_output: String,
    /// May be empty. Backticks enclose a command.
    pub advice: String,
    /// `None` for the whole cluster.
    pub object: Option<Reference>,
    /// The task whose log explains the problem.
    #[serde(rename = "TaskID")]
    pub task_id: Option<TaskId>,
    /// The one command that repairs the problem. A word in capitals stands for a value that the
    /// operator chooses. If the repair is work on a host or in a program, the command shows the
    /// cause or the result.
    pub command: String,
    /// The action of the web UI that equals the command. `None` if the web UI has none, or if the
    /// client may not take it.
    pub repair: Option<Repair>,
    #[serde(skip)]
    pub service: Option<ServiceId>,
    #[serde(skip)]
    pub node: Option<NodeId>,
    /// The node that has the data of a pending task, and that is down or accepts no tasks.
    #[serde(skip)]
    pub(crate) awaited_node: Option<NodeId>,
    /// The doctor's text, if the title adds nothing to it.
    #[serde(skip)]
    pub(crate) message: Option<String>,
    /// Grows in a few steps as the problem gets worse within its severity. Each step repeats its
    /// alert.
    #[serde(skip)]
    pub(crate) extent: u32,
    /// A task starts slowly and has no error.
    #[serde(skip)]
    pub(crate) is_slow_start: bool,
    /// An update has failed, and all tasks work.
    #[serde(skip)]
    pub(crate) is_update_only: bool,
    /// The lines of the doctor, if the check has failed more than once for the object.
    #[serde(skip)]
    pub(crate) parts: Vec<Finding>,
}

impl Problem {
    pub(crate) fn warning(
        object: Reference,
        since: Timestamp,
        title: String,
        cause: &str,
        advice: &str,
        Remedy { command, repair }: Remedy,
    ) -> Self {
        Self {
            command,
            repair,
            severity: Severity::Warning,
            since,
            title,
            cause: to_sentence(cause),
            advice: to_sentence(advice),
            object: Some(object),
            ..Self::default()
        }
    }

    pub(crate) fn of_service(
        service: &Service,
        since: Timestamp,
        title: String,
        cause: &str,
        advice: &str,
        remedy: Remedy,
    ) -> Self {
        Self {
            service: Some(service.id),
            ..Self::warning(Reference::service(service), since, title, cause, advice, remedy)
        }
    }

    pub(crate) fn of_finding(
        finding: &Finding,
        object: Option<Reference>,
        since: Timestamp,
        title: String,
    ) -> Self {
        let Finding { severity, check, message, node_id: node, .. } = finding.clone();
        let cause = to_sentence(&message);
        let advice = to_sentence(&finding.advice);

        Self {
            check,
            severity,
            since,
            title,
            cause,
            advice,
            object,
            node,
            message: Some(message),
            ..Self::default()
        }
        .with_remedy(Remedy::of_advice(&finding.advice))
    }

    pub(crate) fn with_remedy(self, Remedy { command, repair }: Remedy) -> Self {
        Self { command, repair, ..self }
    }

    /// Adds a further failure of the same check for the same object, such as a second disk of a
    /// node. The worse one gives the title and the action.
    pub(crate) fn merge(&mut self, mut other: Self) {
        let mut parts = if self.parts.is_empty() {
            vec![self.clone().into_finding()]
        } else {
            std::mem::take(&mut self.parts)
        };
        parts.push(other.clone().into_finding());

        if other.severity > self.severity {
            std::mem::swap(self, &mut other);
        }

        let cause = if other.title == self.title {
            other.cause
        } else {
            format!("{}. {}", other.title, other.cause)
        };
        for (text, addition) in [(&mut self.cause, cause), (&mut self.advice, other.advice)] {
            if !text.contains(&addition) {
                *text = format!("{text} {addition}").trim_start().to_owned();
            }
        }

        self.since = self.since.min(other.since);
        self.extent = self.extent.max(other.extent);
        self.parts = parts;
    }

    /// Returns the lines of `swarm doctor`, without a host name.
    #[must_use]
    pub fn into_findings(self) -> Vec<Finding> {
        if self.parts.is_empty() {
            return vec![self.into_finding()];
        }

        self.parts.into_iter().map(|part| Finding { since: Some(self.since), ..part }).collect()
    }

    /// Returns one line for the whole problem, with its command.
    #[must_use]
    pub fn into_finding(self) -> Finding {
        let title = match self.title.strip_prefix("The ") {
            Some(rest) => format!("the {rest}"),
            None => self.title.clone(),
        };
        let mut message = self
            .message
            .unwrap_or_else(|| format!("{title}. {}", self.cause.trim_end_matches('.')));
        if !self.health_output.is_empty() {
            message = format!("{message}. The health check printed: {}", self.health_output);
        }

        let advice = complete_advice(&message, self.advice.trim_end_matches('.'), &self.command);
        let finding = Finding::warning(&self.check, message, advice);
        Finding {
            severity: self.severity,
            node_id: self.node,
            key: self.key,
            since: Some(self.since),
            ..finding
        }
    }
}

/// Keeps the start of a problem steady. The state forgets old failures, and a node's finding has no
/// time.
#[derive(Debug, Default)]
pub struct StartTimes {
    /// The start and the last listing, by key.
    known: BTreeMap<String, (Timestamp, Timestamp)>,
}

impl StartTimes {
    pub fn backdate(&mut self, problems: &mut [Problem], now: Timestamp) {
        self.known.retain(|_, (_, listed_at)| now.since(*listed_at) < RECURRENCE);

        for problem in problems {
            if let Some((since, _)) = self.known.get(&problem.key) {
                problem.since = problem.since.min(*since);
            }
            self.known.insert(problem.key.clone(), (problem.since, now));
        }
    }
}
