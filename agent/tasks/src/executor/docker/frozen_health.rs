//! Keeps the freeze of a backup from ending a task. The engine does not know of the freeze, so a
//! health check that overlaps it may fail.

use crate::executor::ExecutorError;
use std::{ops::Range, time::SystemTime};
use swarm_engine::models::{ContainerInspectResponse, Health, HealthStatusEnum, HealthcheckResult};
use swarm_host::blocking::run_blocking;
use swarm_types::Timestamp;
use swarm_volumes::FreezeJournal;

/// Counts only the failures after the last check that overlaps a freeze.
pub(super) async fn discount_checks(
    journal: Option<&FreezeJournal>,
    inspected: &mut ContainerInspectResponse,
) -> Result<(), ExecutorError> {
    let health = inspected.state.as_mut().and_then(|state| state.health.as_mut());
    let Some(health) = health.filter(|health| health.status == Some(HealthStatusEnum::UNHEALTHY))
    else {
        return Ok(());
    };
    let Some(journal) = journal.cloned() else { return Ok(()) };
    let Some(id) = inspected.id.clone() else { return Ok(()) };

    let freezes = run_blocking(move || journal.list_freezes(&id)).await.map_err(|error| {
        ExecutorError::Transient {
            what: "could not read the freezes of backups".to_owned(),
            source: Some(error.into()),
        }
    })?;
    health.failing_streak = Some(count_failures(health, &freezes));
    Ok(())
}

fn count_failures(health: &Health, freezes: &[Range<SystemTime>]) -> i64 {
    let was_frozen = |check: &HealthcheckResult| {
        let start = check.start.as_ref().and_then(|time| Timestamp::parse(time).ok());
        let end = check.end.as_ref().and_then(|time| Timestamp::parse(time).ok());
        freezes.iter().any(|freeze| {
            start <= Some(Timestamp::from_system(freeze.end))
                && end >= Some(Timestamp::from_system(freeze.start))
        })
    };

    let later_checks = health.log.iter().flatten().rev().position(was_frozen);
    let failures = health.failing_streak.unwrap_or_default();
    match later_checks {
        Some(count) => failures.min(count as i64),
        None => failures,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn only_the_failures_after_a_frozen_check_count() {
        let check = |tens| json!({"Start": format!("1970-01-01T01:00:{tens}0+01:00"), "End": format!("1970-01-01T00:00:{tens}3Z")});
        let health = serde_json::from_value(
            json!({"FailingStreak": 3, "Log": [check(1), check(2), check(3)]}),
        )
        .unwrap();
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        for (start, end, failures) in
            [(1, 9, 3), (24, 29, 3), (34, 40, 3), (9, 11, 2), (21, 22, 1), (32, 40, 0), (1, 40, 0)]
        {
            assert_eq!(count_failures(&health, &[at(start)..at(end)]), failures, "{start} {end}");
        }
    }
}
