//! Repeats the probe of `swarm.primary` while the container of a task runs.
//!
//! A role belongs to one process, and is not stored. For example, the agent restarts beside the
//! primary. It reports nothing about that task until the probe has a result, so the claim stays.

use super::{
    actor::{ActorContext, Report},
    role_judge::{ProbedRole, RoleJudge},
};
use crate::executor::{ContainerId, Health, ProbeOutcome, ProbedTask, RunningStatus};
use futures_util::StreamExt as _;
use std::time::Duration;
use swarm_host::watch_ext::send_if_changed;
use swarm_protocol::AssignedTask;
use swarm_types::{
    TaskStatus,
    members::{MemberRole, PrimaryProbe},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

/// The pause between two attempts is most of the time from a promotion to the first write.
const HTTP_PAUSE: Duration = Duration::from_millis(250);
/// A command starts processes, which costs more than a request.
const COMMAND_PAUSE: Duration = Duration::from_millis(500);
/// The attempt after a fault may need the engine.
const FAULT_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct RoleProbe {
    /// The role with which the next loop begins.
    initial: ProbedRole,
    active: Option<Box<ProbeLoop>>,
}

struct ProbeLoop {
    task: ProbedTask,
    result_rx: watch::Receiver<ProbeResult>,
    /// Dropping it ends the loop.
    _running: JoinSet<()>,
}

#[derive(Clone, Copy, PartialEq)]
struct ProbeResult {
    role: ProbedRole,
    /// Set for a primary. After an edit of the label, it may be the checksum of the former probe.
    passed_probe: Option<u32>,
}

impl ProbeResult {
    fn without_pass(role: ProbedRole) -> Self {
        Self { role, passed_probe: None }
    }
}

impl RoleProbe {
    /// `status` is the one with which this agent process has found the task.
    pub(super) fn new(status: &TaskStatus) -> Self {
        let initial = if status.is_up() { ProbedRole::Forgotten } else { ProbedRole::Silent };
        Self { initial, active: None }
    }

    pub(super) fn claimed_role(&self) -> Option<MemberRole> {
        match self.result().role {
            ProbedRole::Claimed(role) => Some(role),
            ProbedRole::Forgotten | ProbedRole::Silent => None,
        }
    }

    pub(super) fn passed_probe(&self) -> Option<u32> {
        self.result().passed_probe
    }

    /// Whether a report would withdraw a claim that may still hold.
    pub(super) fn withholds_report(&self) -> bool {
        self.result().role == ProbedRole::Forgotten
    }

    fn result(&self) -> ProbeResult {
        match &self.active {
            Some(active) => *active.result_rx.borrow(),
            None => ProbeResult::without_pass(ProbedRole::Silent),
        }
    }

    /// Starts, replaces or ends the loop. Must follow each change of the assignment or the status.
    pub(super) fn update(
        &mut self,
        assigned: Option<&AssignedTask>,
        status: &TaskStatus,
        running_rx: watch::Receiver<Option<RunningStatus>>,
        context: &ActorContext,
    ) {
        if !status.is_up() {
            self.initial = ProbedRole::Silent;
            self.active = None;
            return;
        }
        let Some(task) = assigned.and_then(|assigned| describe_run(assigned, status)) else {
            self.active = None;
            return;
        };

        let result = match &self.active {
            Some(active) if active.task == task => return,
            // An edit of the label cuts no client off.
            Some(active) if active.task.pid == task.pid => self.result(),
            _ => {
                ProbeResult::without_pass(std::mem::replace(&mut self.initial, ProbedRole::Silent))
            }
        };

        let (result_tx, result_rx) = watch::channel(result);
        let mut running = JoinSet::new();
        running.spawn(repeat_probe(task.clone(), result_tx, running_rx, context.clone()));
        self.active = Some(Box::new(ProbeLoop { task, result_rx, _running: running }));
    }
}

fn describe_run(task: &AssignedTask, status: &TaskStatus) -> Option<ProbedTask> {
    let assigned = task.probe.as_ref()?;
    let container = status.container_status.as_ref()?;
    let addresses = task.attachments.iter().flat_map(|attachment| &attachment.addresses);

    Some(ProbedTask {
        id: task.id,
        container: ContainerId::new(container.container_id.as_str()),
        pid: container.pid,
        addresses: addresses.map(|address| address.addr()).collect(),
        probe: assigned.probe.clone(),
        plain_volumes: assigned.plain_volumes.clone(),
    })
}

async fn repeat_probe(
    task: ProbedTask,
    result_tx: watch::Sender<ProbeResult>,
    running_rx: watch::Receiver<Option<RunningStatus>>,
    context: ActorContext,
) {
    let mut judge = RoleJudge::new(result_tx.borrow().role);
    let mut outcomes = context.executor.probe(&task);
    let mut previous = ProbeOutcome::Skipped;

    while let Some(outcome) = outcomes.next().await {
        if let ProbeOutcome::Unanswered(reason) = &outcome
            && outcome != previous
        {
            tracing::warn!(task = %task.id, %reason, "the probe for the primary got no response");
        }

        let health = running_rx.borrow().as_ref().map(|running| running.health);
        let role = judge.record(&outcome, health == Some(Health::Starting), Instant::now());
        let passed_probe = match (role, &outcome) {
            (ProbedRole::Claimed(MemberRole::Primary), ProbeOutcome::Passed) => {
                Some(task.probe.checksum())
            }
            // The claim outlasts one failure, and a short silence.
            (ProbedRole::Claimed(MemberRole::Primary), _) => result_tx.borrow().passed_probe,
            _ => None,
        };

        if send_if_changed(&result_tx, ProbeResult { role, passed_probe }) {
            tracing::info!(task = %task.id, ?role, "the probe has a new result");
            if context.reports.send(Report::RoleChanged(task.id)).await.is_err() {
                return; // The reconciler has exited.
            }
        }

        let pause = match (&outcome, &task.probe) {
            (ProbeOutcome::Unanswered(_) | ProbeOutcome::Skipped, _) => FAULT_PAUSE,
            (_, PrimaryProbe::Http { .. }) => HTTP_PAUSE,
            (_, PrimaryProbe::Command(_)) => COMMAND_PAUSE,
        };
        previous = outcome;
        sleep(pause).await;
    }
}
