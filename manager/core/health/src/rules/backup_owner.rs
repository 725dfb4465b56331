//! Reports on both sides that two swarms use one target of backups.

use crate::{
    Observations, Problem,
    repair::{Remedy, quote},
};
use std::time::Duration;
use swarm_data::backups::{awaited_managers, target_owner};
use swarm_state::OtherSwarm;
use swarm_template::human;
use swarm_types::{Finding, NodeId, Timestamp, backups::status::BackupTargetOwner};

const CHECK: &str = "backup-owner";
/// The leader of a restored swarm has tried to claim the target several times by then.
const CLAIM_NOTICE: Duration = Duration::from_secs(120);

pub(super) fn check_owner(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let state = &view.state;
    let Some(settings) = state.backups().settings() else { return Vec::new() };
    if !view.principal.rights.cluster {
        return Vec::new();
    }

    let url = &settings.target.url;
    let ownership = &settings.ownership;
    let restored_at = state.cluster().and_then(|cluster| cluster.restored_at);
    let awaited = awaited_managers(state, ownership);

    let problem = match target_owner(state, settings) {
        Some(BackupTargetOwner::OtherSwarm) if !awaited.is_empty() => {
            Some(describe_wait(url, &awaited, restored_at.unwrap_or(now)))
        }
        Some(BackupTargetOwner::OtherSwarm) => {
            ownership.lost_to.as_ref().map(|owner| describe_loss(url, owner, now))
        }
        Some(BackupTargetOwner::ThisSwarm) => {
            ownership.former_owner.as_ref().map(|former| describe_former_owner(url, former, now))
        }
        Some(BackupTargetOwner::Pending) => restored_at
            .filter(|since| now.since(*since) >= CLAIM_NOTICE)
            .map(|since| describe_missing_claim(url, since)),
        None => None,
    };
    Vec::from_iter(problem)
}

/// Names the nodes by their ids, because the restoring host may have the name of a former one.
fn describe_wait(url: &str, managers: &[NodeId], since: Timestamp) -> Problem {
    let ids = Vec::from_iter(managers.iter().map(NodeId::as_str)).join(" ");

    let finding = Finding::error(
        CHECK,
        format!(
            "this restored swarm saves no backups, because its former managers may still use {url}"
        ),
        format!(
            "If they are gone for good, run `swarm node rm --force {ids}`. If this is a trial, \
             end it with `swarm leave --force`"
        ),
    );
    let title = "The restored swarm saves no backups until its former managers are removed";
    let remedy = Remedy::command(format!("swarm node rm --force {ids}"));
    Problem::of_finding(&finding, None, since, title.to_owned()).with_remedy(remedy)
}

fn describe_loss(url: &str, owner: &OtherSwarm, now: Timestamp) -> Problem {
    let age = describe_age(owner, now);
    let cause = match &owner.managers {
        Some(managers) => format!("the swarm of {managers} took over {url} {age}"),
        None => format!("another copy of this swarm saved its state to {url} {age}"),
    };

    let finding = Finding::error(
        CHECK,
        format!("{cause}, so this swarm saves and deletes no backup there"),
        format!(
            "If the other swarm is the one to keep, copy the data that you need from here, and \
             run `swarm leave --force` on these hosts. Otherwise run \
             `swarm backup enable {url} --key-file FILE --take-over`"
        ),
    );
    let title = "The backups have stopped, because another swarm owns their target";
    let command = format!("swarm backup enable {} --key-file FILE --take-over", quote(url));
    let remedy = Remedy::command(command);
    Problem::of_finding(&finding, None, owner.seen_at.min(now), title.to_owned())
        .with_remedy(remedy)
}

fn describe_former_owner(url: &str, former: &OtherSwarm, now: Timestamp) -> Problem {
    const ADVICE: &str = "Its services may still accept writes. Copy the data that you need, run \
        `swarm leave --force` on its hosts, and then `swarm backup accept state` here";

    let age = describe_age(former, now);
    let finding = match &former.managers {
        Some(managers) => Finding::warning(
            CHECK,
            format!(
                "the older swarm of {managers} reached {url} {age}, and has stopped its backups"
            ),
            ADVICE,
        ),
        None => Finding::error(
            CHECK,
            format!(
                "an older swarm saved its state to {url} {age} without owning it, and may still \
                 delete backups by its own retention"
            ),
            format!("Run `swarm backup disable` there, or revoke its credentials. {ADVICE}"),
        ),
    };
    let title = "An older swarm still runs, and reaches the target of the backups";
    // The other commands of the advice belong on the hosts of the older swarm.
    let remedy = Remedy::command("swarm backup accept state");
    Problem::of_finding(&finding, None, former.seen_at.min(now), title.to_owned())
        .with_remedy(remedy)
}

fn describe_missing_claim(url: &str, since: Timestamp) -> Problem {
    let finding = Finding::warning(
        CHECK,
        format!("the leader has not claimed {url}, so the former swarm could still write there"),
        format!("Run `swarm backup enable {url} --key-file FILE`, which shows the error"),
    );
    let title = "The restored swarm does not own the target of its backups";
    Problem::of_finding(&finding, None, since, title.to_owned())
}

fn describe_age(other: &OtherSwarm, now: Timestamp) -> String {
    let age = human::duration(now.as_nanos().saturating_sub(other.seen_at.as_nanos()));
    format!("{} ago", age.to_lowercase())
}
