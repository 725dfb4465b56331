//! Lists the backups that have failed, are overdue or cannot be trusted.

use crate::{
    Kind, Observations, Problem, Reference,
    backups::{BackupFault, find_faults, shows_backup_source},
};
use std::cell::LazyCell;
use swarm_planner::backups::Coverage;
use swarm_types::{Severity, access::stack_of, backup_status::BackupCondition};

pub(super) fn check_sources(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let coverage = LazyCell::new(|| Coverage::of(&view.state));
    let mut problems = Vec::new();
    for source in view.state.backups().sources().filter(|source| shows_backup_source(view, source)) {
        // The service leads the alert to the channels of its stack.
        let mut users = source.location().into_iter().flat_map(|it| it.slots.keys()).filter_map(|name| view.state.service_named(name));
        let service = users.find(|service| stack_of(&service.current.spec.labels) == source.stack()).map(|service| service.id);
        for BackupFault { condition, check, since, title, cause, advice } in find_faults(view, &coverage, source, now) {
            let is_saved = matches!(condition, BackupCondition::Shrunk | BackupCondition::Unpruned);
            let severity = if is_saved { Severity::Warning } else { Severity::Error };
            let object = Reference::new(Kind::Backup, source.id.as_str(), source.name());
            problems.push(Problem {
                check: check.to_owned(),
                severity,
                service,
                ..Problem::warning(object, since, title, &cause, &advice)
            });
        }
    }
    problems
}
