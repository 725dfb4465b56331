//! Decides how long a prune keeps the data of a service that is gone.
//!
//! For example, `stack rm shop` on a Monday leaves `shop_data` without a user. The agent stores that
//! time. A nightly prune skips the volume until the next Monday, so `stack deploy` finds its rows.
//!
//! The node stores the time, because the managers have no record of some volumes, such as those of
//! a global service. A node that was down counts from its return.

#![expect(clippy::disallowed_methods, reason = "this file is in the state directory")]

use crate::executor::{ProtectedVolumes, VolumeClaims};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::blocking::run_blocking;
use swarm_types::Timestamp;
use tokio::sync::{Mutex, watch};

/// Outlasts a weekend and a weekly prune.
const RETENTION_PERIOD: Duration = Duration::from_hours(7 * 24);

/// When each volume has lost its last user, or `None` while it has one.
type ReleaseTimes = BTreeMap<String, Option<Timestamp>>;

declare_record! {
    /// Without the file, each volume that the swarm has a record of gets the full period.
    const RELEASE_TIMES: Record<ReleaseTimes> = Record {
        format: Format::json(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::DiscardAndWarn("could not read since when the volumes are unused"),
    };
}

/// Why a prune keeps a volume that has files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    InUse,
    Until(Timestamp),
}

/// Cheap to clone.
#[derive(Clone)]
pub struct VolumeRetention {
    path: PathBuf,
    /// Stays locked during a write, which keeps the writes in order.
    ledger: Arc<Mutex<Ledger>>,
}

struct Ledger {
    times: ReleaseTimes,
    /// Has a change while `times` lacks the newest claims.
    claims_rx: watch::Receiver<ProtectedVolumes>,
}

impl VolumeRetention {
    /// Blocks.
    #[must_use]
    pub fn load(path: PathBuf, mut claims_rx: watch::Receiver<ProtectedVolumes>) -> Self {
        let times = RELEASE_TIMES.load_or_discard(&path).unwrap_or_default();
        claims_rx.mark_changed();

        Self { path, ledger: Arc::new(Mutex::new(Ledger { times, claims_rx })) }
    }

    /// Stores each change of the claims, until their sender is dropped.
    pub async fn run(self) {
        let mut claims_rx = self.ledger.lock().await.claims_rx.clone();

        while claims_rx.changed().await.is_ok() {
            self.apply_claims(&mut *self.ledger.lock().await).await;
        }
    }

    /// Returns `None` if no service has used the volume within the period.
    pub async fn find(&self, name: &str) -> Option<Retention> {
        let mut ledger = self.ledger.lock().await;
        self.apply_claims(&mut ledger).await;

        judge_release(*ledger.times.get(name)?, Timestamp::from_system(SystemTime::now()))
    }

    /// The times hold in memory also if the disk is too full for the file.
    async fn apply_claims(&self, ledger: &mut Ledger) {
        let times = {
            let newest = ledger.claims_rx.borrow_and_update();
            let Some(claims) = newest.as_ref() else { return };
            if !newest.has_changed() {
                return;
            }

            plan_release_times(&ledger.times, claims, Timestamp::from_system(SystemTime::now()))
        };
        if times == ledger.times {
            return;
        }

        ledger.times.clone_from(&times);
        let path = self.path.clone();
        if let Err(error) = run_blocking(move || RELEASE_TIMES.save(&path, &times)).await {
            tracing::warn!(%error, "could not store since when the volumes are unused");
        }
    }
}

fn judge_release(released_at: Option<Timestamp>, now: Timestamp) -> Option<Retention> {
    let Some(released_at) = released_at else { return Some(Retention::InUse) };

    let until = released_at.after(RETENTION_PERIOD);
    if now < until { Some(Retention::Until(until)) } else { None }
}

fn plan_release_times(
    stored: &ReleaseTimes,
    claims: &VolumeClaims,
    now: Timestamp,
) -> ReleaseTimes {
    let mut times = ReleaseTimes::new();

    for name in stored.keys().chain(&claims.recorded).chain(&claims.mounted) {
        // The source of a move is not in use, although an ended task mounts it. It gets the period,
        // because it is the only copy if the target is lost.
        let is_mounted = claims.mounted.contains(name) && !claims.superseded.contains(name);
        if claims.protects(name) || is_mounted {
            times.insert(name.clone(), None);
            continue;
        }

        // A volume without a time has just lost its user, or was unused before this file existed.
        let released_at = Some(stored.get(name).copied().flatten().unwrap_or(now));

        // An expired time stays as long as the record, which would otherwise start a new period.
        if claims.recorded.contains(name) || judge_release(released_at, now).is_some() {
            times.insert(name.clone(), released_at);
        }
    }

    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn day(number: u64) -> Timestamp {
        Timestamp::default().after(Duration::from_hours(24 * number))
    }

    fn data() -> BTreeSet<String> {
        BTreeSet::from(["data".to_owned()])
    }

    fn released() -> VolumeClaims {
        VolumeClaims { recorded: data(), ..VolumeClaims::default() }
    }

    fn mounted() -> VolumeClaims {
        VolumeClaims { mounted: data(), ..VolumeClaims::default() }
    }

    /// Applies the claims of each day, and judges `data` on the last one.
    fn judge_after(history: &[(u64, &VolumeClaims)]) -> Option<Retention> {
        let mut times = ReleaseTimes::new();
        for (number, claims) in history {
            times = plan_release_times(&times, claims, day(*number));
        }

        let (today, _) = history.last()?;
        judge_release(*times.get("data")?, day(*today))
    }

    #[test]
    fn the_period_starts_when_the_last_user_goes() {
        let used = &VolumeClaims { protected: data(), ..released() };
        let released = &released();
        let until = |number| Some(Retention::Until(day(number)));

        assert_eq!(judge_after(&[(1, used), (30, used)]), Some(Retention::InUse));
        assert_eq!(judge_after(&[(1, used), (30, released), (36, released)]), until(37));
        assert_eq!(judge_after(&[(1, used), (30, released), (37, released)]), None);
        assert_eq!(judge_after(&[(1, released), (20, used), (21, released)]), until(28));
    }

    #[test]
    fn a_record_without_a_time_gets_one_full_period() {
        let released = &released();

        assert_eq!(judge_after(&[(30, released)]), Some(Retention::Until(day(37))));
        assert_eq!(judge_after(&[(30, released), (40, released), (41, released)]), None);
    }

    #[test]
    fn a_volume_without_a_record_is_kept_and_then_forgotten() {
        let unclaimed = VolumeClaims::default();
        let used = plan_release_times(&ReleaseTimes::new(), &mounted(), day(1));

        let released = plan_release_times(&used, &unclaimed, day(2));
        let expired = plan_release_times(&released, &unclaimed, day(9));

        assert_eq!(released["data"], Some(day(2)));
        assert_eq!(expired, ReleaseTimes::new());
    }

    #[test]
    fn the_source_of_a_move_is_not_kept_for_its_ended_task() {
        let moved = VolumeClaims { superseded: data(), recorded: data(), ..mounted() };

        assert_eq!(judge_after(&[(1, &mounted()), (2, &moved), (9, &moved)]), None);
    }

    #[test]
    fn the_source_of_a_move_outlasts_its_service_because_the_target_may_be_lost() {
        let removed = VolumeClaims { superseded: data(), ..released() };
        let moved = VolumeClaims { protected: data(), ..removed.clone() };

        let retention = judge_after(&[(1, &mounted()), (2, &moved), (30, &removed)]);

        assert_eq!(retention, Some(Retention::Until(day(37))));
    }

    #[tokio::test]
    async fn a_restart_keeps_the_time() {
        let dir = tempfile::tempdir().unwrap();
        let (claims_tx, claims_rx) = watch::channel(Some(mounted()));
        let start = || VolumeRetention::load(dir.path().join("times"), claims_rx.clone());
        let first = start();
        assert_eq!(first.find("data").await, Some(Retention::InUse));

        claims_tx.send_replace(Some(VolumeClaims::default()));
        let before = first.find("data").await;
        let after = start().find("data").await;

        assert!(matches!(before, Some(Retention::Until(_))), "{before:?}");
        assert_eq!(after, before);
    }
}
