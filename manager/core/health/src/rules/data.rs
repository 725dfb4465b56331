//! Finds the data that is lost, superseded or left behind.

use crate::{Kind, Observations, Problem, Reference, reasons::describe_age};
use swarm_planner::volumes::{UnsettledCopy, backup_of, restore_command, unsettled_copies};
use swarm_types::{Severity, claims::CopyCondition};

pub(super) fn check_copies(Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let visible = unsettled_copies(&view.state)
        .into_iter()
        .filter(|unsettled| view.shows_service(unsettled.service));

    let problems = visible.map(|UnsettledCopy { name, node, copy, service, cause, mut advice }| {
        let last = backup_of(&view.state, name, node).and_then(|source| source.snapshots.last());
        if let Some(snapshot) = last
            && let Some(command) = restore_command(&view.state, name, node)
        {
            advice = format!(
                "{advice}; `{command}` returns to the last backup, which is {} old",
                describe_age(snapshot.time, *now)
            );
        }

        let (severity, verdict) = match copy.condition {
            CopyCondition::Lost => (Severity::Error, "is lost"),
            CopyCondition::Superseded(_) => (Severity::Error, "is outdated"),
            _ => (Severity::Warning, "was left behind"),
        };
        let title = format!("The data of {} {verdict}", service.current.spec.name);
        let since = match &copy.left_by {
            Some(left) if severity == Severity::Warning => left.at,
            _ => *now,
        };

        let problem = Problem::warning(
            Reference::new(Kind::Volume, &format!("{name}@{node}"), name),
            since,
            title,
            &cause,
            &advice,
        );
        Problem { severity, service: Some(service.id), node: Some(node), ..problem }
    });
    problems.collect()
}
