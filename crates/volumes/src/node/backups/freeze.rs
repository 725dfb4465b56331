//! Copies volumes and binds as they are at one instant: first while their writers run, and then the
//! changes while they are frozen.

use super::{
    cgroup::CgroupFreezer,
    freeze_journal::FreezeJournal,
    frozen::{FrozenFiles, check_space},
    source::DataPath,
};
use crate::{
    error::{Result, refused},
    node::{
        engine::{ContainerMounts, ContainerState, Engine},
        scope::find_forbidden_pause,
    },
};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant, SystemTime},
};
use swarm_protocol::volumes::VolumeError;
use swarm_types::{access::PauseScope, backups::FREEZE_OVERRUN};

/// A longer first pass is repeated, because many files have changed meanwhile.
const SHORT_PASS: Duration = Duration::from_secs(10);
/// A freeze is repeated if a container starts, stops or resumes during it.
const FREEZES_MAX: usize = 3;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FreezeOrder {
    pub(super) locations: Vec<DataPath>,
    pub(super) limit: Duration,
    pub(super) pause: PauseScope,
    /// The chunk cache of each location. It is empty without a preload.
    #[serde(default)]
    pub(super) caches: Vec<PathBuf>,
}

impl FreezeOrder {
    /// Fails before any work if the freeze would pause a container outside its scope.
    pub(super) fn check_pause(&self, engine: &dyn Engine) -> Result {
        match find_forbidden_pause(&self.list_writers(engine)?, &self.pause) {
            Some(reason) => Err(refused(reason)),
            None => Ok(()),
        }
    }

    fn list_writers(&self, engine: &dyn Engine) -> Result<Vec<ContainerMounts>> {
        let mut containers = engine.list_mounts()?;
        containers.retain(|container| {
            self.locations.iter().any(|location| location.is_writable_by(container))
        });
        Ok(containers)
    }
}

pub(super) struct Freeze<'a> {
    pub(super) engine: &'a dyn Engine,
    pub(super) state_dir: &'a Path,
    pub(super) order: &'a FreezeOrder,
    /// Is called for each step, and fails when the copy is no longer needed.
    pub(super) check: &'a (dyn Fn() -> Result + Sync),
}

impl Freeze<'_> {
    pub(super) fn copy_all(&self) -> Result<Vec<FrozenFiles>> {
        let mut copies = Vec::new();
        for (index, location) in self.order.locations.iter().enumerate() {
            let cache = self.order.caches.get(index).map(PathBuf::as_path);
            copies.push(FrozenFiles::create(location.tree(), cache, self.state_dir)?);
        }

        thread::scope(|scope| scope.spawn(|| self.copy_while_running(&mut copies)).join())
            .expect("a pass does not panic")?;

        let mut outcome = Ok(());
        for _ in 0..FREEZES_MAX {
            outcome = self.copy_while_frozen(&mut copies);
            if !matches!(outcome, Err(VolumeError::Interrupted(_))) {
                break;
            }
        }
        outcome.map(|()| copies)
    }

    /// Has a thread of its own, because the clients wait for the last pass, which therefore keeps
    /// the normal priority.
    fn copy_while_running(&self, copies: &mut [FrozenFiles]) -> Result {
        lower_thread_priority()?;
        check_space(copies, self.check)?;

        let started_at = Instant::now();
        run_passes(copies, self.check)?;
        if started_at.elapsed() > SHORT_PASS { run_passes(copies, self.check) } else { Ok(()) }
    }

    /// The pass has a thread of its own, so that the freeze ends in time while a read hangs. The
    /// freeze never waits for the engine.
    fn copy_while_frozen(&self, copies: &mut [FrozenFiles]) -> Result {
        let writers = self.order.list_writers(self.engine)?;
        // This writer has started since the request. The manager's next request covers it if it
        // is a task of the stack.
        if let Some(reason) = find_forbidden_pause(&writers, &self.order.pause) {
            return Err(VolumeError::Interrupted(reason));
        }

        let exits = self.list_exit_times(&writers)?;
        let journal = FreezeJournal::new(self.state_dir)
            .lock(writers.iter().map(|writer| writer.id.clone()).collect())?;
        (self.check)()?;

        let running = writers.iter().filter(|writer| writer.state == ContainerState::Running);
        let freezers = running
            .map(|writer| CgroupFreezer::new(&writer.id, self.engine.find_cgroup(&writer.id)?));
        let freezers = freezers.collect::<Result<Vec<_>>>()?;
        if freezers.is_empty() {
            drop(journal);
            run_passes(copies, self.check)?;
            return self.require_no_other_writer(&writers, &exits);
        }

        let limit = self.order.limit;
        let deadline = Instant::now() + limit;
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let overrun = || {
            refused(format!(
                "{FREEZE_OVERRUN} {limit:?}; raise swarm.backup.max-freeze, or name a dump command"
            ))
        };
        let check = || if time_left().is_zero() { Err(overrun()) } else { (self.check)() };

        let (outcome_tx, outcome_rx) = mpsc::sync_channel(1);
        thread::scope(|scope| {
            journal.while_frozen(&freezers, &check, || {
                scope.spawn(move || outcome_tx.send(run_passes(copies, &check)));
                outcome_rx.recv_timeout(time_left()).map_err(|_| overrun())??;

                freezers.iter().try_for_each(|freezer| match freezer.is_frozen()? {
                    Some(true) => Ok(()),
                    Some(false) | None => Err(VolumeError::Interrupted(
                        "a container ended or resumed during the copy".to_owned(),
                    )),
                })
            })
        })?;

        self.require_no_other_writer(&writers, &exits)
    }

    /// The writers that ran before were frozen. Each other one must have kept its state.
    fn require_no_other_writer(
        &self,
        before: &[ContainerMounts],
        exits: &[(String, String)],
    ) -> Result {
        let was_idle = |writer: &ContainerMounts| {
            before.iter().any(|earlier| {
                let was_frozen = earlier.state == ContainerState::Running;
                earlier.id == writer.id && (was_frozen || earlier.state == writer.state)
            })
        };

        let interrupted = |name: &str| {
            Err(VolumeError::Interrupted(format!("container {name} started during the copy")))
        };

        if let Some(writer) =
            self.order.list_writers(self.engine)?.iter().find(|writer| !was_idle(writer))
        {
            return interrupted(&writer.name);
        }

        // A container that restarts in place may have started and crashed again.
        match self.list_exit_times(before)?.iter().find(|exit| !exits.contains(exit)) {
            Some((name, _)) => interrupted(name),
            None => Ok(()),
        }
    }

    /// Returns the name and the last exit of each stopped writer.
    fn list_exit_times(&self, writers: &[ContainerMounts]) -> Result<Vec<(String, String)>> {
        let mut exits = Vec::new();
        for writer in writers.iter().filter(|writer| writer.state == ContainerState::Stopped) {
            if let Some(time) = self.engine.find_exit_time(&writer.id)? {
                exits.push((writer.name.clone(), time));
            }
        }
        Ok(exits)
    }
}

fn run_passes(copies: &mut [FrozenFiles], check: &dyn Fn() -> Result) -> Result {
    copies.iter_mut().try_for_each(|copy| copy.run_pass(SystemTime::now(), check))
}

/// The priority of the thread's disk requests follows its nice value.
fn lower_thread_priority() -> Result {
    const NICE: libc::c_int = 10;
    // SAFETY: the calls take no pointer. On Linux they concern only the calling thread.
    let status = unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, NICE.max(libc::getpriority(libc::PRIO_PROCESS, 0)))
    };
    if status == 0 { Ok(()) } else { Err(std::io::Error::last_os_error().into()) }
}
