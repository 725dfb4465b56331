//! Finds what is wrong with the backups of one source.

use super::visibility::{name_source, redact_backup_error};
use crate::{
    reference::{Kind, Reference},
    repair::{Remedy, Repair, RepairAction, quote},
};
use swarm_access::View;
use swarm_data::backups::{Coverage, overdue_since, target_owner};
use swarm_state::{BackupAttempt, BackupSource, State};
use swarm_template::human;
use swarm_types::{
    Timestamp,
    backups::status::{BackupCondition, BackupTargetOwner},
};

pub(crate) struct BackupFault {
    pub(crate) condition: BackupCondition,
    pub(crate) check: &'static str,
    pub(crate) since: Timestamp,
    pub(crate) title: String,
    pub(crate) cause: String,
    pub(crate) advice: String,
    pub(crate) remedy: Remedy,
}

pub(crate) fn takes_backups(state: &State) -> bool {
    explain_no_backups(state).is_none()
}

/// Returns `None` while the cluster takes backups.
pub(super) fn explain_no_backups(state: &State) -> Option<String> {
    match state.backups().settings().and_then(|settings| target_owner(state, settings)) {
        Some(BackupTargetOwner::ThisSwarm | BackupTargetOwner::Pending) => None,
        Some(BackupTargetOwner::OtherSwarm) => Some("another swarm owns the target".to_owned()),
        None => Some("backups are not enabled".to_owned()),
    }
}

/// Returns the worst first. A fault that only a backup ends does not count for a source that gets
/// none.
pub(crate) fn find_faults(
    view: &View,
    coverage: &Coverage,
    source: &BackupSource,
    now: Timestamp,
) -> Vec<BackupFault> {
    let subject = name_source(source);
    let name = source.name();
    let failure_of = |attempt: Option<&BackupAttempt>| {
        let failure = attempt?.failure.as_ref()?;
        Some((failure.since, redact_backup_error(view, &failure.error)))
    };

    let unverified = failure_of(source.last_verification.as_ref()).map(|(since, cause)| {
        let selection = format_selection(&view.state, source);
        let advice = if source.has_lost_snapshot() {
            format!(
                "Put the deleted files back, or give them up with \
                 `swarm backup forget {selection}`. Then run `swarm backup verify {name}`, after \
                 another backup if the newest is lost"
            )
        } else if source.is_retired {
            format!(
                "Check the target, and run `swarm backup verify {name}`; an outage damages no \
                 backup. Only if the files are gone for good, give up all these backups with \
                 `swarm backup forget --all {selection}`"
            )
        } else {
            format!(
                "Check the target, and run `swarm backup run {name}` and then \
                 `swarm backup verify {name}`"
            )
        };
        let remedy = if source.has_lost_snapshot() {
            Remedy::command(format!("swarm backup forget {selection}"))
        } else {
            let repair = Repair::new(RepairAction::VerifyBackup, name);
            Remedy::button(repair, format!("swarm backup verify {}", quote(name)))
        };
        let title = format!("The backups of {subject} have failed their verification");
        BackupFault {
            condition: BackupCondition::Unverified,
            check: "backup-verify",
            since,
            title,
            cause,
            advice,
            remedy,
        }
    });
    if source.is_retired || !takes_backups(&view.state) {
        return Vec::from_iter(unverified);
    }

    let failed = failure_of(source.last_backup.as_ref()).map(|(since, cause)| {
        let title = format!("The backup of {subject} has failed");
        let advice = format!(
            "{}. Remove the cause, and run `swarm backup run {name}`",
            describe_age(source, now)
        );
        BackupFault {
            condition: BackupCondition::Failed,
            check: "backup",
            since,
            title,
            cause,
            advice,
            remedy: Remedy::run_backup(name),
        }
    });

    let due_since =
        if failed.is_none() { overdue_since(&view.state, coverage, source, now) } else { None };
    let overdue = due_since.map(|since| {
        let title = format!("The backup of {subject} is overdue");
        let advice =
            format!("Run `swarm backup run {name}`, which shows the progress or the error");
        BackupFault {
            condition: BackupCondition::Overdue,
            check: "backup",
            since,
            title,
            cause: describe_age(source, now),
            advice,
            remedy: Remedy::run_backup(name),
        }
    });

    let unpruned = failure_of(source.last_prune.as_ref()).map(|(since, cause)| {
        let title = format!("The expired backups of {subject} were not deleted");
        let advice = format!(
            "Check the target and its permission to delete, and run `swarm backup run {name}`"
        );
        BackupFault {
            condition: BackupCondition::Unpruned,
            check: "backup-prune",
            since,
            title,
            cause,
            advice,
            remedy: Remedy::run_backup(name),
        }
    });

    let shrunk = find_shrinkage(&view.state, source);
    [failed, unverified, overdue, shrunk, unpruned].into_iter().flatten().collect()
}

/// Returns the arguments that spare the data of the same name on the other nodes.
fn format_selection(state: &State, source: &BackupSource) -> String {
    let Some(data) = source.location() else { return source.name().to_owned() };

    // A host that has joined again is another node with the same name.
    let mut namesakes = state.backups().sources_of(&data.name);
    let is_ambiguous =
        namesakes.any(|(_, other)| other.hostname == data.hostname && other.node != data.node);
    let node = if is_ambiguous { data.node.as_str() } else { &data.hostname };

    format!("--node {} {}", quote(node), quote(&data.name))
}

fn describe_age(source: &BackupSource, now: Timestamp) -> String {
    let Some(newest) = source.snapshots.last() else { return "no backup exists".to_owned() };

    let age = human::duration(now.as_nanos().saturating_sub(newest.time.as_nanos()));
    format!("the newest backup is {} old", age.to_lowercase())
}

fn find_shrinkage(state: &State, source: &BackupSource) -> Option<BackupFault> {
    let before = source.shrunk_from()?;
    let newest = source.snapshots.last()?;
    let first_shrunk =
        source.snapshots.iter().find(|snapshot| snapshot.time > before.time).unwrap_or(newest);

    let old_size = human::decimal_bytes(before.bytes as f64);
    let new_size = human::decimal_bytes(newest.bytes as f64);
    let name = source.name();
    let restore = source.location().map(|location| {
        format!(
            " Otherwise run `swarm volume restore --from {} --at {} {name}`",
            location.hostname, before.time
        )
    });

    let command = format!("swarm backup accept {}", format_selection(state, source));
    let node = source
        .location()
        .map(|data| Reference::new(Kind::Node, data.node.as_str(), &data.hostname));
    let repair = Repair { node, ..Repair::new(RepairAction::AcceptBackupSize, name) };

    Some(BackupFault {
        condition: BackupCondition::Shrunk,
        check: "backup-size",
        since: first_shrunk.time,
        title: format!("The data of {} has shrunk", name_source(source)),
        cause: format!(
            "the size fell from {old_size} to {new_size}, so the earlier backups do not expire"
        ),
        advice: format!(
            "If that is intended, an admin runs `{command}`.{}",
            restore.unwrap_or_default()
        ),
        remedy: Remedy::button(repair, command),
    })
}
