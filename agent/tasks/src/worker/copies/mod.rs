//! Compares the copies that the cluster has recorded on this node with what the host has.
//!
//! Example: the volume `db_data` is deleted while its service is scaled to 0. The engine would
//! create it empty for the next task, and the database would start without its data. This module
//! reports the copy as lost and rejects that task.
//!
//! Invariants:
//! - The reports and the check before a start use the same decision (`judge.rs`). That check needs
//!   no manager.
//! - A volume leaves the condition `Unchecked` only with a marker or as lost or exempt, so a failed
//!   write causes no false loss.
//! - A new copy stays `Unchecked` until its task has written, or has had the time to do so.
//! - A copy is reported as blank only while the executor watches for its first file.
//! - `Empty` comes only from a read that began after the last container of the copy had ended.

mod blank;
mod judge;
mod monitor;
mod observer;

use crate::executor::{Executor, ExecutorError};
use monitor::CopyMonitor;
use observer::CopyObserver;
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
    /// The data of the tasks that have not ended, or whose container still runs.
    pub(super) mounted: BTreeSet<String>,
    /// The volumes of all tasks in the assignment.
    pub(super) assigned_volumes: Vec<String>,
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

        let monitor = CopyMonitor {
            executor: Arc::clone(&executor),
            claims_rx,
            reports_tx,
            settled: BTreeMap::new(),
            observer: CopyObserver::new(Arc::clone(&executor)),
            mounted_files: BTreeMap::new(),
        };
        loops.spawn(monitor.run());

        Self { executor, claims_tx, reports_rx }
    }

    pub(super) fn publish(&self, claims: NodeClaims) {
        self.executor.local_data().protect_volumes(&claims.copies, &claims.assigned_volumes);

        self.claims_tx.send_if_modified(|held| {
            let has_changed = *held != claims;
            *held = claims;
            has_changed
        });
    }

    /// Rejects a task whose volume is lost, unfilled or superseded.
    pub(super) async fn require_volumes(
        &self,
        task: &AssignedTask,
        spec: &SharedSpec,
        host: &str,
    ) -> Result<(), ExecutorError> {
        let names = data_to_check(task, spec);
        for name in &names {
            // The cluster has no record that the host could contradict.
            let Some(claim) = self.find_claim(task, name) else { continue };

            let expects_data = task.existing_volumes.contains_key(name);
            let observed = self.executor.local_data().observe_copy(name).await?;
            judge::judge_start(&claim, observed, expects_data, host)
                .map_err(|refusal| ExecutorError::Rejected(refusal.to_string()))?;
        }

        Ok(())
    }

    /// Prefers the node's list, which is never older than the task's assignment.
    fn find_claim(&self, task: &AssignedTask, name: &str) -> Option<ClaimedCopy> {
        let recorded_at = task.existing_volumes.get(name).copied();

        let applies = |claim: &ClaimedCopy| applies_to_start(claim, recorded_at.is_some());
        if let Some(claim) =
            self.claims_tx.borrow().copies.iter().find(|claim| claim.name == name && applies(claim))
        {
            return Some(with_pending_condition(claim, &self.reports_rx.borrow()));
        }

        // Without a claim, only the assignment can say that the volume holds data on this node.
        let recorded_at = recorded_at?;
        Some(ClaimedCopy {
            name: name.to_owned(),
            recorded_at,
            role: CopyRole::Current,
            condition: CopyCondition::Unchecked,
            is_protected: false,
            is_exclusive: false,
            is_blank: None,
            is_special_file: false,
        })
    }
}

/// Returns the volumes and paths whose condition may prevent the start of the task.
fn data_to_check(task: &AssignedTask, spec: &SharedSpec) -> BTreeSet<String> {
    let is_global = task.slot == 0;
    let mut names = if is_global { BTreeSet::new() } else { mounted_data(task, spec) };

    // A bind whose source the executor does not create fails by itself if its path is missing.
    names.retain(|name| !is_bind_path(name) || creates_source(spec, name));

    names.extend(task.existing_volumes.keys().cloned());
    names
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

/// `expects_data` tells whether the task's assignment lists the volume as existing.
fn applies_to_start(claim: &ClaimedCopy, expects_data: bool) -> bool {
    match claim.role {
        // The target of a move has no time.
        CopyRole::Expected => !claim.recorded_at.is_zero(),
        // The managers know that the copy is outdated, and may assign a task that declares the
        // mount disposable.
        CopyRole::Outdated => expects_data,
        CopyRole::Current | CopyRole::Released => true,
    }
}

/// A node accepts an unmarked volume only once, even if no manager has stored its report.
fn with_pending_condition(claim: &ClaimedCopy, reports: &PendingReports) -> ClaimedCopy {
    if claim.condition != CopyCondition::Unchecked {
        return claim.clone();
    }

    match reports.get(&claim.name) {
        Some(report) if report.recorded_at == claim.recorded_at => {
            ClaimedCopy { condition: report.condition, ..claim.clone() }
        }
        // The node has not checked the copy yet, or its report is about another record.
        _ => claim.clone(),
    }
}

/// Includes the mounts that a sidecar gets from its primary.
pub(super) fn written_data(
    task: &AssignedTask,
    spec: &SharedSpec,
    view: &AgentView,
) -> BTreeSet<String> {
    let mut names = claimed_data(task, spec, |claim| claim.writes());

    let Some(primary) = task.primary.and_then(|id| view.tasks.get(&id)) else { return names };
    let Some(primary_spec) = view.specs.get(&primary.spec) else { return names };

    let shared_access = SidecarSharing::of(&spec.service_labels).volumes;
    if shared_access.is_some_and(|access| access != VolumeAccess::ReadOnly) {
        names.extend(claimed_data(primary, primary_spec, |claim| claim.writes()));
    }
    names
}

/// Returns the data that the task reads or writes through its own mounts.
pub(super) fn mounted_data(task: &AssignedTask, spec: &SharedSpec) -> BTreeSet<String> {
    claimed_data(task, spec, |_| true)
}

/// Returns the names that the planner gives the task's data. Ignores the labels, because those in a
/// template may be outdated.
fn claimed_data(
    task: &AssignedTask,
    spec: &SharedSpec,
    selects: fn(DataClaim<'_>) -> bool,
) -> BTreeSet<String> {
    let labels = Labels::new();
    let claims = DataClaim::of_template(&spec.template, &labels)
        .filter(|claim| claim.has_home() && selects(*claim));

    let anonymous = task.slot_volumes.iter().flat_map(|volumes| volumes.recorded.values().cloned());
    claims
        .filter_map(|claim| {
            resolve_name(claim.source(), spec.service_id, &spec.service_name, task.slot)
        })
        .chain(anonymous)
        .collect()
}
