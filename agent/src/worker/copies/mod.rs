//! Compares the copies that the cluster has recorded on this node with what the host has.
//!
//! Invariants:
//! - The reports and the check before a start use the same decision (`judge.rs`). That check needs
//!   no manager.
//! - A volume leaves the condition `Unchecked` only with a marker or as lost or exempt, so a failed
//!   write causes no false loss.

mod judge;
mod monitor;

use crate::executor::{CopyObservation, Executor, ExecutorError};
use monitor::CopyMonitor;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_protocol::{AgentView, AssignedTask, SharedSpec};
use swarm_types::{
    Labels,
    claims::{ClaimedCopy, CopyCondition, CopyReport, CopyRole, DataClaim, is_bind_path},
    sidecar::{SidecarSharing, VolumeAccess},
    volumes::resolve_name,
};
use tokio::{sync::watch, task::JoinSet};

/// The reports that the claims do not show yet, by name.
pub(super) type PendingReports = BTreeMap<String, CopyReport>;

#[derive(Clone, Default, PartialEq)]
pub(super) struct NodeClaims {
    pub(super) copies: Arc<[ClaimedCopy]>,
    /// The data of the tasks that have not ended.
    pub(super) mounted: BTreeSet<String>,
}

/// A handle to the monitor. Cheap to clone.
#[derive(Clone)]
pub(super) struct NodeCopies {
    executor: Arc<dyn Executor>,
    claims_tx: watch::Sender<NodeClaims>,
    pub(super) reports_rx: watch::Receiver<PendingReports>,
}

impl NodeCopies {
    pub(super) fn start(executor: Arc<dyn Executor>, loops: &mut JoinSet<()>) -> Self {
        let (claims_tx, claims_rx) = watch::channel(NodeClaims::default());
        let (reports_tx, reports_rx) = watch::channel(PendingReports::new());
        loops.spawn(
            CopyMonitor {
                executor: Arc::clone(&executor),
                claims_rx,
                reports_tx,
                settled: BTreeMap::new(),
            }
            .run(),
        );
        Self { executor, claims_tx, reports_rx }
    }

    pub(super) fn publish(&self, claims: NodeClaims) {
        self.executor.local_data().protect_volumes(&claims.copies);
        self.claims_tx.send_if_modified(|held| std::mem::replace(held, claims) != *held);
    }

    /// Rejects a task whose volume is lost, unfilled or superseded.
    pub(super) async fn require_volumes(
        &self,
        task: &AssignedTask,
        spec: &SharedSpec,
        host: &str,
    ) -> Result<(), ExecutorError> {
        let mut names = mounted_data(task, spec, false);
        // A global task has slot zero.
        names.retain(|name| task.slot > 0 && (!is_bind_path(name) || creates_source(spec, name)));
        names.extend(task.existing_volumes.keys().cloned());
        for name in &names {
            let Some(claim) = self.find_claim(task, name) else { continue };
            let must_exist = task.existing_volumes.contains_key(name)
                || is_bind_path(name)
                    && claim.role == CopyRole::Current
                    && claim.condition == CopyCondition::Present;
            let observed = self.executor.local_data().observe_copy(name).await?;
            if must_exist && observed == CopyObservation::Importing {
                let advice = format!(
                    "wait for it, repeat it, or remove volume {}",
                    swarm_volumes::import_staging_name(name)
                );
                return Err(ExecutorError::Rejected(format!(
                    "volume {name} has an unfinished import: {advice}"
                )));
            }
            let condition = judge::judge_copy(&claim, observed, true).condition;
            if let Some((cause, advice)) = condition
                .explain(name, host)
                .filter(|_| must_exist || condition != CopyCondition::Lost)
            {
                return Err(ExecutorError::Rejected(format!("{cause}: {advice}")));
            }
        }
        Ok(())
    }

    /// Prefers the node's list, which is never older than the task's assignment.
    fn find_claim(&self, task: &AssignedTask, name: &str) -> Option<ClaimedCopy> {
        let recorded_at = task.existing_volumes.get(name).copied();
        let applies = |claim: &ClaimedCopy| match claim.role {
            // The target of a move has no time.
            CopyRole::Expected => !claim.recorded_at.is_zero(),
            // The managers know that the copy is outdated, and may assign a task that declares the
            // mount disposable.
            CopyRole::Outdated => recorded_at.is_some(),
            CopyRole::Current | CopyRole::Released => true,
        };
        if let Some(claim) =
            self.claims_tx.borrow().copies.iter().find(|claim| claim.name == name && applies(claim))
        {
            return Some(with_pending_condition(claim, &self.reports_rx.borrow()));
        }
        let condition = CopyCondition::Unchecked;
        Some(ClaimedCopy {
            name: name.to_owned(),
            recorded_at: recorded_at?,
            role: CopyRole::Current,
            condition,
            is_protected: false,
        })
    }
}

/// The executor would replace such a path with an empty folder, as after a reboot without its disk.
fn creates_source(spec: &SharedSpec, path: &str) -> bool {
    let labels = Labels::new();
    let mut claims = DataClaim::of_template(&spec.template, &labels);
    claims.any(|claim| {
        claim.source() == path
            && claim.mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint)
    })
}

/// A node accepts an unmarked volume only once, even if no manager has stored its report.
fn with_pending_condition(claim: &ClaimedCopy, reports: &PendingReports) -> ClaimedCopy {
    let is_unchecked = claim.condition == CopyCondition::Unchecked;
    let pending = reports
        .get(&claim.name)
        .filter(|report| is_unchecked && report.recorded_at == claim.recorded_at);
    ClaimedCopy {
        condition: pending.map_or(claim.condition, |report| report.condition),
        ..claim.clone()
    }
}

/// Includes the mounts that a sidecar gets from its primary.
pub(super) fn written_data(
    task: &AssignedTask,
    spec: &SharedSpec,
    view: &AgentView,
) -> BTreeSet<String> {
    let mut names = mounted_data(task, spec, true);
    if let Some(primary) = task.primary.and_then(|id| view.tasks.get(&id))
        && let Some(template) = view.specs.get(&primary.spec)
        && SidecarSharing::of(&spec.service_labels)
            .volumes
            .is_some_and(|access| access != VolumeAccess::ReadOnly)
    {
        names.extend(mounted_data(primary, template, true));
    }
    names
}

/// Returns the names that the planner gives the task's data. Ignores the labels, because those in a
/// template may be outdated.
pub(super) fn mounted_data(
    task: &AssignedTask,
    spec: &SharedSpec,
    only_written: bool,
) -> BTreeSet<String> {
    let labels = Labels::new();
    let claims = DataClaim::of_template(&spec.template, &labels)
        .filter(|claim| claim.has_home() && (claim.writes() || !only_written));
    claims
        .filter_map(|claim| {
            resolve_name(claim.source(), spec.service_id, &spec.service_name, task.slot)
        })
        .collect()
}
