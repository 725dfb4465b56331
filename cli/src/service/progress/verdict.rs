//! Reads the managers' verdict on a service.

use super::plain_verdict::PlainJudge;
use crate::cli::{Cli, decode};
use crate::error::CliResult;
use crate::query::Filters;
use std::collections::BTreeSet;
use std::time::Instant;
use swarm_client::paths;
use swarm_types::{Node, NodeId, NodeState, Service, Task, Timestamp, deploy::ServiceProgress};

/// The slot of every task of a global service.
const GLOBAL_SLOT: u64 = 0;

/// The tasks of a service that a command waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subject {
    Replicas,
    /// The canary while one exists, and otherwise the replicas.
    Update,
    Slots(BTreeSet<u64>),
    /// The task of a global service on this node.
    GlobalTask(NodeId),
}

/// Follows the verdict on one service during one wait.
pub(super) struct VerdictReader {
    subject: Subject,
    /// The managers' time of the change. The client's clock may be wrong.
    since: Option<Timestamp>,
    plain: PlainJudge,
    started_at: Instant,
}

impl VerdictReader {
    pub(super) fn new(subject: Subject) -> Self {
        Self { subject, since: None, plain: PlainJudge::default(), started_at: Instant::now() }
    }

    pub(super) async fn read(
        &mut self,
        service: &Service,
        cli: &Cli,
    ) -> CliResult<ServiceProgress> {
        let since = self.since.map(|since| since.to_string());
        let mut query = Vec::from_iter(since.map(|since| ("since", since)));
        match &self.subject {
            Subject::Replicas => {}
            Subject::Update => query.push(("canary", "true".to_owned())),
            Subject::Slots(numbers) => {
                query.push(("slots", Vec::from_iter(numbers.iter().map(u64::to_string)).join(",")));
            }
            Subject::GlobalTask(id) => query.push(("node", id.to_string())),
        }

        match read_progress(service.id.as_str(), &query, cli).await? {
            Some(progress) => {
                self.since = progress.since;
                Ok(progress)
            }
            None => self.judge_plainly(service, cli).await,
        }
    }

    async fn judge_plainly(&mut self, service: &Service, cli: &Cli) -> CliResult<ServiceProgress> {
        let global_slot = BTreeSet::from([GLOBAL_SLOT]);
        let slots = match &self.subject {
            Subject::Slots(numbers) => Some(numbers),
            Subject::GlobalTask(_) => Some(&global_slot),
            Subject::Replicas | Subject::Update => None,
        };

        let (mut tasks, active) = read_tasks(service, slots.is_none(), cli).await?;
        if let Subject::GlobalTask(id) = self.subject {
            tasks.retain(|task| task.node_id == Some(id));
        }

        Ok(self.plain.judge(service, &tasks, &active, slots, self.started_at.elapsed()))
    }
}

/// Returns `None` on Docker Swarm, and behind a proxy that permits only Docker's paths.
pub(crate) async fn read_progress(
    service: &str,
    query: &[(&str, String)],
    cli: &Cli,
) -> CliResult<Option<ServiceProgress>> {
    let query = Vec::from_iter(query.iter().map(|(name, value)| (*name, value.as_str())));
    let path = Filters::default().url(&paths::inspect_progress(service), &query);

    let text = cli.api.find_permitted_text(&path).await?;
    text.map(|text| decode(text.as_bytes())).transpose()
}

/// Returns the tasks of the service's current run, and the ids of the nodes that are not down.
pub(super) async fn read_tasks(
    service: &Service,
    only_up_to_date: bool,
    cli: &Cli,
) -> CliResult<(Vec<Task>, BTreeSet<String>)> {
    let mut filters = Filters::default();
    filters.add("service", service.id.as_str());
    if only_up_to_date {
        filters.add("_up-to-date", "true");
    }

    let (mut tasks, nodes) = futures_util::future::try_join(
        cli.api.get::<Vec<Task>>(&filters.url("/tasks", &[])),
        cli.api.get::<Vec<Node>>("/nodes"),
    )
    .await?;

    let iteration = service.job_status.map(|status| status.job_iteration);
    tasks.retain(|task| task.job_iteration == iteration);
    let active = nodes.into_iter().filter(|node| node.status.state != NodeState::Down);
    Ok((tasks, active.map(|node| node.id.to_string()).collect()))
}
