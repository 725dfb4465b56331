//! Forwards a session's statuses, descriptions and problems to the leader, and retries until the
//! leader accepts them.

use crate::{claim_table::NAME_BYTES_MAX, shared::DispatcherState};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_protocol::{COPY_REPORTS_MAX, LeaderMessage, LeaderResponse, StatusReport};
use swarm_types::{
    NodeDescription, NodeId, TaskId, TaskStatus, causes::NodeCauses, claims::CopyReport,
};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Limits the writes that one node causes with reports about its copies.
const COPIES_INTERVAL: Duration = Duration::from_millis(500);
/// Limits the messages of all sessions that wait for the leader. More would time out in its queue,
/// and use up the HTTP/2 streams that the digests need. The leader holds several copies of each.
pub(crate) const MESSAGES_IN_FLIGHT_MAX: usize = 96;

/// Has one message in flight, and queues only the newest status per task and the newest
/// description. Its size therefore does not depend on how often the agent reports.
pub(crate) struct Outbox {
    shared: Arc<DispatcherState>,
    node_id: NodeId,
    /// Yields the sequence number of a status batch, or `None` for other messages. The delivery is
    /// spawned, so that a session that waits for a slow agent holds no permit.
    in_flight: Option<AbortOnDropHandle<Option<u64>>>,
    seq: Option<u64>,
    statuses: BTreeMap<TaskId, TaskStatus>,
    description: Option<Box<NodeDescription>>,
    agent_problems: Vec<String>,
    /// What `agent_problems` mean.
    agent_causes: NodeCauses,
    /// What the agent's next problems mean.
    announced_causes: NodeCauses,
    session_problem: Option<&'static str>,
    has_new_problems: bool,
    /// Runs beside `in_flight`, so that it delays no status.
    copies: Option<CopyDelivery>,
}

/// Sends the newest reports about copies, at most once per [`COPIES_INTERVAL`].
struct CopyDelivery {
    reports_tx: watch::Sender<Vec<CopyReport>>,
    _loop: AbortOnDropHandle<()>,
}

impl CopyDelivery {
    fn start(shared: Arc<DispatcherState>, node_id: NodeId) -> Self {
        let (reports_tx, mut reports_rx) = watch::channel(Vec::new());

        let delivery = tokio::spawn(async move {
            while reports_rx.changed().await.is_ok() {
                if let Ok(_permit) = shared.outbox_permits.acquire().await {
                    let reports = reports_rx.borrow_and_update().clone();
                    drop(shared.link.send(LeaderMessage::Copies { node_id, reports }).await);
                }
                tokio::time::sleep(COPIES_INTERVAL).await;
            }
        });

        Self { reports_tx, _loop: AbortOnDropHandle::new(delivery) }
    }
}

impl Outbox {
    pub(crate) fn new(shared: Arc<DispatcherState>, node_id: NodeId) -> Self {
        Self {
            shared,
            node_id,
            in_flight: None,
            seq: None,
            statuses: BTreeMap::new(),
            description: None,
            agent_problems: Vec::new(),
            agent_causes: NodeCauses::default(),
            announced_causes: NodeCauses::default(),
            session_problem: None,
            has_new_problems: false,
            copies: None,
        }
    }

    /// Merges a batch into the queue. An acknowledgement covers all earlier sequence numbers.
    pub(crate) fn report(&mut self, seq: u64, reports: Vec<StatusReport>) {
        self.seq = Some(seq);

        // The leader checks this again. Here it bounds the memory that a node can take with
        // invented tasks and long texts.
        let state = self.shared.store.state();
        for StatusReport { task_id, status } in reports {
            if let Some(task) =
                state.task(task_id).filter(|task| task.node_id == Some(self.node_id))
            {
                self.statuses.insert(
                    task_id,
                    swarm_planner::task_reports::bounded_status(status, &state, task),
                );
            }
        }
    }

    pub(super) fn set_description(&mut self, description: Box<NodeDescription>) {
        self.description = Some(description);
    }

    pub(super) fn announce_causes(&mut self, causes: NodeCauses) {
        self.announced_causes = causes;
    }

    /// Returns what the problems mean that the agent has just sent.
    pub(super) fn causes_of(&self, problems: &[String]) -> NodeCauses {
        let mut causes = self.announced_causes.clone();
        swarm_state::upgrade::causes::derive_node_causes(&mut causes, &problems.join("; "));
        causes
    }

    pub(super) fn set_problems(&mut self, problems: Vec<String>) {
        self.agent_causes = std::mem::take(&mut self.announced_causes);
        self.agent_problems = problems;
        self.has_new_problems = true;
    }

    /// The node's status shows this problem before those of the agent.
    pub(super) fn set_session_problem(&mut self, problem: Option<&'static str>) {
        self.has_new_problems |= self.session_problem != problem;
        self.session_problem = problem;
    }

    /// Tries once, because the agent repeats its reports. They replace those that still wait.
    pub(super) fn forward_copies(&mut self, reports: Vec<CopyReport>) {
        let reports = reports
            .iter()
            .filter(|report| report.name.len() <= NAME_BYTES_MAX)
            .take(COPY_REPORTS_MAX)
            .cloned()
            .collect();

        let delivery = self
            .copies
            .get_or_insert_with(|| CopyDelivery::start(Arc::clone(&self.shared), self.node_id));
        delivery.reports_tx.send_replace(reports);
    }

    /// Waits until the leader accepts a status batch, and returns its sequence number. Cancel-safe.
    pub(super) async fn next_acked(&mut self) -> u64 {
        loop {
            if self.in_flight.is_none() {
                self.in_flight = self.next_message();
            }
            let Some(in_flight) = &mut self.in_flight else { return std::future::pending().await };

            let acked = match in_flight.await {
                Ok(acked) => acked,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => None,
            };

            self.in_flight = None;
            if let Some(seq) = acked {
                return seq;
            }
        }
    }

    fn next_message(&mut self) -> Option<AbortOnDropHandle<Option<u64>>> {
        let node_id = self.node_id;
        if let Some(description) = self.description.take() {
            let message = LeaderMessage::Description { node_id, description };
            return Some(self.spawn_delivery(message, None));
        }

        if std::mem::take(&mut self.has_new_problems) {
            let problems = self
                .session_problem
                .map(str::to_owned)
                .into_iter()
                .chain(self.agent_problems.iter().cloned())
                .collect();
            let causes = self.agent_causes.clone();
            let message = LeaderMessage::Problems { node_id, problems, causes, epoch_claim: None };
            return Some(self.spawn_delivery(message, None));
        }

        let seq = self.seq.take()?;
        let reports = std::mem::take(&mut self.statuses);
        let reports =
            reports.into_iter().map(|(task_id, status)| StatusReport { task_id, status }).collect();
        Some(self.spawn_delivery(LeaderMessage::Statuses { node_id, reports }, Some(seq)))
    }

    fn spawn_delivery(
        &self,
        message: LeaderMessage,
        seq: Option<u64>,
    ) -> AbortOnDropHandle<Option<u64>> {
        AbortOnDropHandle::new(tokio::spawn(deliver(
            Arc::clone(&self.shared),
            self.node_id,
            message,
            seq,
        )))
    }
}

/// Retries until a leader accepts the message. A leader change triggers a retry at once.
async fn deliver(
    shared: Arc<DispatcherState>,
    node_id: NodeId,
    message: LeaderMessage,
    seq: Option<u64>,
) -> Option<u64> {
    let _permit = shared.outbox_permits.acquire().await.expect("the semaphore is never closed");
    let mut leadership = shared.store.leadership();

    loop {
        leadership.borrow_and_update();
        let sent = tokio::select! {
            sent = shared.link.send(message.clone()) => sent,
            // The old leader may have accepted the message. Messages are idempotent.
            changed = leadership.changed() => {
                if changed.is_ok() { continue } else { std::future::pending().await }
            }
        };
        match sent {
            // The leader refuses messages of a removed node, whose session then closes.
            Ok(LeaderResponse::Done | LeaderResponse::Refused(_)) => return seq,
            Ok(response) => tracing::debug!(%node_id, ?response, "the leader rejected a message"),
            Err(error) => tracing::debug!(%node_id, %error, "a message did not reach the leader"),
        }

        // A new leader ends the wait early.
        let _ = tokio::time::timeout(RETRY_DELAY, leadership.changed()).await;
    }
}
