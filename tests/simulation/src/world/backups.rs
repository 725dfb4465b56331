//! Makes backups every few seconds, with a short retention. `Bucket::check` has the rule that holds
//! during the faults.

use super::{HEAL_TIMEOUT, World};
use std::time::{Duration, SystemTime};
use swarm_state::{BackupSettings, BackupSnapshot, BackupSource, Batch};
use swarm_types::{
    Actor, Timestamp, Version,
    backups::{BackupKey, BackupTarget},
};

/// Four backups must succeed, although the queue is never empty and a fifth of the transfers fail.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// Bypasses the API, which would contact a real target.
pub(super) fn enable(world: &mut World) -> Result<(), String> {
    let is_enabled = |world: &World| world.newest.backups().settings().is_some();
    let end = world.now + HEAL_TIMEOUT;
    while !is_enabled(world) && world.now < end {
        for store in world
            .running()
            .iter()
            .map(|manager| manager.store.clone())
            .filter(|store| store.leadership().borrow().is_own())
        {
            let settings = BackupSettings {
                version: Version::default(),
                target: BackupTarget::default(),
                key: BackupKey::from_random([0; 32]),
                schedule: "*/5 * * * * *".to_owned(),
                timezone: "UTC".to_owned(),
                retention: "last=4".parse().expect("the retention is valid"),
                min_age: Duration::from_secs(10),
                enabled_at: None,
                ownership: Default::default(),
                deletion_effect: None,
            };
            let changes = swarm_data::backups::enable(
                &store.state(),
                settings,
                &[],
                Timestamp::from_system(SystemTime::now()),
            );
            let batch = Batch {
                by: Actor::Operator,
                guards: Vec::new(),
                changes: changes.map_err(|error| error.to_string())?,
            };
            // The state shows the result.
            world.clients.spawn(async move { drop(store.propose(batch).await) });
        }
        let retry_at = world.now + Duration::from_secs(2);
        world.until(HEAL_TIMEOUT, "the time does not pass", |world| {
            is_enabled(world) || world.now >= retry_at
        })?;
    }
    if is_enabled(world) { Ok(()) } else { Err("the backups cannot be enabled".to_owned()) }
}

/// The state and the volume must get a new snapshot, and lose the present one. The volume has kept
/// its repository through all moves.
pub(super) fn check_recovery(world: &mut World, volume: &str) -> Result<(), String> {
    let before = world.newest.backups().clone();
    let deadline = Timestamp::from_system(SystemTime::now() + RECOVERY_TIMEOUT);
    let result = world.until(RECOVERY_TIMEOUT, "the backups do not recover", |world| {
        let sources = Vec::from_iter(
            world
                .newest
                .backups()
                .sources()
                .filter(|source| ["state", volume].contains(&source.name())),
        );
        let settings = world.newest.backups().settings();
        let knows_deletions = settings.is_some_and(|settings| settings.deletion_effect.is_some());

        knows_deletions
            && sources.len() == 2
            && sources.iter().all(|source| {
                let old = before.source(source.id).map(|old| old.snapshots.as_slice());
                is_renewed(world, source, old.unwrap_or_default(), deadline)
            })
    });
    result.map_err(|what| format!("{what}: {:?}", world.newest.backups()))
}

fn is_renewed(
    world: &World,
    source: &BackupSource,
    old: &[BackupSnapshot],
    deadline: Timestamp,
) -> bool {
    let Some(newest) = source.snapshots.last() else { return false };
    if old.iter().any(|snapshot| snapshot.id == newest.id) {
        return false;
    }

    // A leader whose clock was hours ahead has given late dates, and a date never goes back.
    let was_clock_ahead = old.iter().any(|snapshot| snapshot.time > deadline);
    old.iter().all(|snapshot| {
        let may_stay = was_clock_ahead && snapshot.kept_until > deadline;
        may_stay || !world.volumes.bucket.contents().snapshots.contains_key(&snapshot.id)
    })
}
