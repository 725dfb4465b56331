//! Defines the planner's defaults and inserts them into specs.

use std::{collections::BTreeSet, time::Duration};
use swarm_types::{
    FailureAction, Nanos, Privileges, ServiceSpec, TaskSpec, UpdateConfig, UpdateOrder,
    restart::DEFAULT_RESTART_DELAY,
};

/// A clock skew up to this value is not corrected. It extends each running delay by at most the same
/// time.
pub const SKEW_MAX: Duration = Duration::from_secs(60);

/// The time between the stop signal and SIGKILL.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// The time for which an update monitors each new task.
pub const UPDATE_MONITOR: Duration = Duration::from_secs(5);
/// The number of slots that an update replaces at a time.
pub const UPDATE_PARALLELISM: u64 = 1;
/// A new task of an update counts as failed if it does not run within this time, plus the durations
/// that its spec sets. The value allows for a large image on a slow link. Docker waits forever.
pub const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);
/// The number of tasks kept per slot, including the running one.
pub const TASK_HISTORY_LIMIT: i64 = 5;
/// The tasks of a node are orphaned when it has been down this long.
pub const ORPHANED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// The time in which an agent reports the ends of its tasks, after an election or an absence.
pub const REPORT_GRACE: Duration = Duration::from_secs(15);
/// A failure lowers the rank of its node for this long.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(5 * 60);
/// The length of a slot's failure history. It suffices to detect a node with too many failures.
pub const FAILURE_HISTORY_MAX: usize = 10;

/// Converts an API duration. A negative duration counts as unset.
pub fn duration(nanos: Option<Nanos>) -> Option<Duration> {
    nanos.and_then(|n| u64::try_from(n).ok()).map(Duration::from_nanos)
}

/// Returns the spec with every default filled in, as `inspect` shows it.
///
/// An update gets no failure action, because its default depends on the data of the service.
/// docker-py writes this spec back, which would name the action.
#[must_use]
pub fn insert_defaults(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec =
        ServiceSpec { task_template: template_with_defaults(&spec.task_template), ..spec.clone() };

    if !spec.mode.is_job() {
        for config in [&mut spec.update_config, &mut spec.rollback_config] {
            let config = config.get_or_insert_with(|| UpdateConfig {
                parallelism: UPDATE_PARALLELISM,
                ..UpdateConfig::default()
            });
            config.monitor.get_or_insert(nanos(UPDATE_MONITOR));
            config.order.get_or_insert(UpdateOrder::StopFirst);
        }

        if let Some(rollback) = &mut spec.rollback_config {
            rollback.failure_action.get_or_insert(FailureAction::Pause);
        }
    }

    spec
}

fn template_with_defaults(template: &TaskSpec) -> TaskSpec {
    let mut template = template.clone();
    if let Some(container) = &mut template.container_spec {
        container.stop_grace_period.get_or_insert(nanos(STOP_GRACE));
        container.dns_config.get_or_insert_default();
    }

    template.resources.get_or_insert_default();
    template.placement.get_or_insert_default();

    let restart = template.restart_policy.get_or_insert_default();
    restart.delay.get_or_insert(nanos(DEFAULT_RESTART_DELAY));
    restart.max_attempts.get_or_insert(0);
    template
}

/// Returns a canonical form. Templates with equal canonical forms produce the same tasks.
#[must_use]
pub fn normalized(template: &TaskSpec) -> TaskSpec {
    let mut template = template_with_defaults(template);
    if let Some(container) = &mut template.container_spec {
        // The docker CLI writes empty privileges into every service of a stack. Other clients omit
        // them.
        container.privileges.take_if(|privileges| *privileges == Privileges::default());

        // The clients order these lists differently. The engine mounts parent directories first,
        // whatever the order.
        container.mounts.sort_by(|one, other| one.target.cmp(&other.target));
        container.secrets.sort_by_key(|secret| secret.file.as_ref().map(|file| file.name.clone()));
        container.configs.sort_by_key(|config| config.file.as_ref().map(|file| file.name.clone()));
        container.ulimits.sort_by(|one, other| one.name.cmp(&other.name));

        for mount in &mut container.mounts {
            drop_default(&mut mount.bind_options);
            drop_default(&mut mount.volume_options);
            drop_default(&mut mount.tmpfs_options);
        }

        // The docker CLI repeats an entry that two stack files have.
        drop_repetitions(&mut container.hosts);
        let dns = container.dns_config.get_or_insert_default();
        drop_repetitions(&mut dns.nameservers);
        drop_repetitions(&mut dns.search);
    }

    let resources = template.resources.get_or_insert_default();
    drop_default(&mut resources.limits);
    drop_default(&mut resources.reservations);
    template
}

fn drop_default<T: Default + PartialEq>(field: &mut Option<T>) {
    field.take_if(|value| *value == T::default());
}

fn drop_repetitions(list: &mut Vec<String>) {
    let mut earlier = BTreeSet::new();
    list.retain(|entry| earlier.insert(entry.clone()));
}

fn nanos(span: Duration) -> Nanos {
    Nanos::try_from(span.as_nanos()).expect("the defaults are a few seconds")
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{ContainerSpec, RestartCondition};

    #[test]
    fn absent_fields_get_dockers_defaults_and_present_ones_stay() {
        let spec = ServiceSpec {
            task_template: TaskSpec {
                container_spec: Some(ContainerSpec::default()),
                ..TaskSpec::default()
            },
            update_config: Some(UpdateConfig {
                parallelism: 0,
                monitor: Some(7),
                ..UpdateConfig::default()
            }),
            ..ServiceSpec::default()
        };
        let full = insert_defaults(&spec);
        assert_eq!(
            full.task_template.container_spec.expect("kept").stop_grace_period,
            Some(10_000_000_000)
        );
        let restart = full.task_template.restart_policy.expect("inserted");
        assert_eq!(
            (restart.condition, restart.delay, restart.max_attempts, restart.window),
            (RestartCondition::Any, Some(5_000_000_000), Some(0), None)
        );
        let update = full.update_config.expect("kept");
        assert_eq!((update.parallelism, update.monitor, update.failure_action), (0, Some(7), None));
        let rollback = full.rollback_config.expect("inserted");
        assert_eq!(
            (rollback.parallelism, rollback.monitor, rollback.order),
            (1, Some(5_000_000_000), Some(UpdateOrder::StopFirst))
        );
        assert_eq!(rollback.failure_action, Some(FailureAction::Pause));
    }
}
