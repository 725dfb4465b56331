//! Lists the backups that have failed, are overdue or cannot be trusted.

use crate::{
    Kind, Observations, Problem, Reference,
    backups::{
        BackupFault, IncompleteService, find_faults, find_incomplete_services,
        find_lifecycle_fault, name_source, shows_backup_source, takes_backups,
    },
    repair::{Remedy, quote},
};
use std::{cell::LazyCell, time::Duration};
use swarm_data::backups::{Coverage, list_shares, pause_between_backups};
use swarm_state::{BackupSource, State};
use swarm_template::human;
use swarm_types::{
    ServiceId, Severity,
    access::{BackupShare, stack_of},
    backups::status::BackupCondition,
    deploy::COMPOSE_LABEL,
    schedule::format_duration,
};

/// Leaves the admin time to act before a backup fails.
const SHARE_WARNING_PERCENT: u64 = 80;
/// A shorter pause of the state or of the images only delays their next snapshot a little.
const SHARED_PAUSE_NOTICE: Duration = Duration::from_secs(30 * 60);

pub(super) fn check_sources(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let coverage = LazyCell::new(|| Coverage::of(&view.state));
    let mut problems = Vec::new();
    for source in view.state.backups().sources().filter(|source| shows_backup_source(view, source))
    {
        let service = find_service(&view.state, source);
        for BackupFault { condition, check, since, title, cause, advice, remedy } in
            find_faults(view, &coverage, source, now)
        {
            let is_saved = matches!(condition, BackupCondition::Shrunk | BackupCondition::Unpruned);
            let severity = if is_saved { Severity::Warning } else { Severity::Error };
            let object = Reference::new(Kind::Backup, source.id.as_str(), source.name());
            problems.push(Problem {
                check: check.to_owned(),
                severity,
                service,
                ..Problem::warning(object, since, title, &cause, &advice, remedy)
            });
        }
    }

    problems
}

pub(super) fn check_coverage(&Observations { view, .. }: &Observations<'_>) -> Vec<Problem> {
    const ADVICE: &str = "Change that, and run `swarm backup run`";
    const COMPOSE_ADVICE: &str = "Change that, and run `swarm backup run`. \
        `swarm stack deploy --compose` includes the relative binds by itself";

    let enabled_at = view.state.backups().settings().and_then(|settings| settings.enabled_at);

    let mut problems = Vec::new();
    for IncompleteService { service, omissions } in find_incomplete_services(view) {
        let spec = &service.current.spec;
        let object = Reference::new(Kind::Service, service.id.as_str(), &spec.name);
        let since = service.updated_at.max(enabled_at.unwrap_or_default());
        let title = format!("The backup of service {} is incomplete", spec.name);
        let cause = format!("a restore would lack {}", Vec::from_iter(omissions).join(", and "));
        let advice = if spec.labels.contains_key(COMPOSE_LABEL) { COMPOSE_ADVICE } else { ADVICE };
        // The list has each omission with its reason. A run changes nothing before the spec does.
        let remedy = Remedy::command("swarm backup ls");

        problems.push(Problem {
            service: Some(service.id),
            ..Problem::warning(object, since, title, &cause, advice, remedy)
        });
    }
    problems
}

pub(super) fn check_slow_steps(
    &Observations { view, slow_backups, .. }: &Observations<'_>,
) -> Vec<Problem> {
    const ADVICE: &str = "Check the dump command, the size of the data and the target. \
        `swarm backup ls` shows which backups still run, and \
        `swarm service update --force SERVICE` ends a dump together with its task";

    let mut problems = Vec::new();
    for slow in slow_backups {
        let Some(source) = view.state.backups().source(slow.source) else { continue };
        if !shows_backup_source(view, source) {
            continue;
        }

        let object = Reference::new(Kind::Backup, source.id.as_str(), source.name());
        let title = format!("The backup of {} is slow", name_source(source));
        let service = find_service(&view.state, source);
        let remedy = Remedy::command("swarm backup ls");
        problems.push(Problem {
            service,
            ..Problem::warning(object, slow.since, title, &slow.cause, ADVICE, remedy)
        });
    }
    problems
}

/// Reports the stacks whose backups approach their limit, and the data whose snapshots are so many
/// that its backups pause.
pub(super) fn check_shares(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let state = &view.state;
    if !takes_backups(state) {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for (stack, share) in list_shares(state) {
        let BackupShare { used_bytes, limit_bytes: Some(limit_bytes) } = share else { continue };
        if used_bytes < limit_bytes / 100 * SHARE_WARNING_PERCENT
            || !view.principal.rights.covers(Some(stack))
        {
            continue;
        }

        let used = human::bytes(used_bytes as f64);
        let limit = human::bytes(limit_bytes as f64);
        let verb = if used_bytes < limit_bytes { "nearly fill" } else { "fill" };
        let title = format!("The backups of stack {stack} {verb} its quota");
        let cause = format!("they take {used} of {limit}, and a backup that needs more fails");
        let command = format!("swarm stack quota {} --backup-bytes SIZE", quote(stack));
        let advice = format!("Raise the quota with `{command}`");

        let service = state
            .backups()
            .sources()
            .filter(|source| source.stack() == Some(stack))
            .find_map(|source| find_service(state, source));
        problems.push(Problem {
            service,
            ..Problem::warning(
                Reference::new(Kind::Stack, stack, stack),
                now,
                title,
                &cause,
                &advice,
                Remedy::command(command),
            )
        });
    }

    for source in state
        .backups()
        .sources()
        .filter(|source| !source.is_retired && shows_backup_source(view, source))
    {
        let Some(pause) = pause_between_backups(source) else { continue };

        // Each run of a stack also saves the state, so one label with a dense schedule gives the
        // state a short pause for ever.
        if source.location().is_none() && pause < SHARED_PAUSE_NOTICE {
            continue;
        }

        let object = Reference::new(Kind::Backup, source.id.as_str(), source.name());
        let title = format!("The backups of {} are too frequent", name_source(source));
        let cause = format!(
            "{} snapshots must stay, so the backups pause for {}",
            source.snapshots.len(),
            format_duration(pause)
        );
        let advice = "Look for `backup.run` in `swarm audit`, and for the label \
            swarm.backup.schedule. If all these backups are intended, \
            lower `--keep` or `--min-age` of `swarm backup enable`";
        problems.push(Problem {
            service: find_service(state, source),
            ..Problem::warning(object, now, title, &cause, advice, Remedy::command("swarm audit"))
        });
    }
    problems
}

pub(super) fn check_versions(&Observations { view, .. }: &Observations<'_>) -> Vec<Problem> {
    let Some(finding) = find_lifecycle_fault(view) else { return Vec::new() };

    let enabled_at = view.state.backups().settings().and_then(|settings| settings.enabled_at);
    let title = match finding.severity {
        Severity::Error => "The bucket deletes backups that are still needed",
        _ => "The bucket of the backups never frees space",
    };
    vec![Problem::of_finding(&finding, None, enabled_at.unwrap_or_default(), title.to_owned())]
}

/// The service leads an alert to the channels of its stack.
fn find_service(state: &State, source: &BackupSource) -> Option<ServiceId> {
    let mut users = source.location()?.slots.keys().filter_map(|name| state.service_named(name));
    users
        .find(|service| stack_of(&service.current.spec.labels) == source.stack())
        .map(|service| service.id)
}
