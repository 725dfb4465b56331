//! Finds out who stopped a container. The exit code does not tell, because many programs exit with
//! 0 on their stop signal.
//!
//! The engine stores all the evidence, so the answer does not depend on whether the agent ran at
//! that time.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's or the engine's")]

use super::container_state::{parse_time, stop_grace};
use crate::executor::{ExecutorError, StopOrigin};
use futures_util::TryStreamExt as _;
use std::{
    path::Path,
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::{Duration, SystemTime},
};
use swarm_engine::{
    Engine, EngineError, EventQuery,
    models::{ContainerInspectResponse, EventMessage},
};
use swarm_types::Timestamp;

/// These signals ask a program to reload or to report, and not to end.
const RELOAD_SIGNALS: [i32; 3] = [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2];
/// A starting engine gives this code to each container whose process is gone.
const LOST_PROCESS_EXIT_CODE: i64 = 255;
/// The engine records a signal after it has sent it, so the event may be later than the exit.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(5);

/// Remembers whether containers outlive the engine, and since when.
#[derive(Default)]
pub(super) struct LiveRestore {
    is_on: AtomicBool,
    /// In nanoseconds. Zero unless this process has seen an engine without the setting.
    since: AtomicI64,
}

impl LiveRestore {
    pub(super) fn record(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        if is_on {
            self.since.fetch_min(now().as_nanos(), Ordering::Relaxed);
        } else {
            self.since.store(i64::MAX, Ordering::Relaxed);
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Whether the setting has protected a container since its start. No container outlives a
    /// reboot.
    fn covers(&self, started_at: Timestamp, booted_at: Option<Timestamp>) -> bool {
        started_at.as_nanos() >= self.since.load(Ordering::Relaxed)
            && booted_at.is_none_or(|at| at <= started_at)
    }
}

/// Takes an exited container. Fails only with a temporary error.
pub(super) async fn observe_stop_origin(
    engine: &Engine,
    live_restore: &LiveRestore,
    inspected: &ContainerInspectResponse,
) -> Result<Option<StopOrigin>, ExecutorError> {
    let Some(id) = &inspected.id else { return Ok(None) };
    let Some(state) = &inspected.state else { return Ok(None) };
    let Some(started_at) = parse_time(state.started_at.as_deref()) else { return Ok(None) };
    let Some(finished_at) = parse_time(state.finished_at.as_deref()) else { return Ok(None) };

    let exit_code = state.exit_code.unwrap_or_default();
    let grace = stop_grace(inspected);
    let run = ContainerRun { engine, id, started_at, finished_at, exit_code, grace };
    if run.has_ended_with_engine(live_restore).await? {
        return Ok(Some(StopOrigin::Engine));
    }
    if run.has_received_stop_signal().await? {
        return Ok(Some(StopOrigin::Client));
    }
    Ok(None)
}

struct ContainerRun<'a> {
    engine: &'a Engine,
    id: &'a str,
    started_at: Timestamp,
    finished_at: Timestamp,
    exit_code: i64,
    grace: Duration,
}

impl ContainerRun<'_> {
    /// Whether the container ended before the running engine started. That includes a program that
    /// ended by itself while the agent was down, if the engine has restarted since: only the
    /// journal of `job_standby.rs` tells the two apart.
    ///
    /// The API has no start time. Each start creates the network `bridge` anew, unless it is
    /// disabled, and the directory `runtimes`.
    async fn has_ended_with_engine(
        &self,
        live_restore: &LiveRestore,
    ) -> Result<bool, ExecutorError> {
        let bridge = unless_rejected(self.engine.inspect_network("bridge").await)?;
        let mut engine_started_at = bridge.and_then(|bridge| parse_time(bridge.created.as_deref()));
        if engine_started_at.is_some_and(|at| at < self.finished_at) {
            return Ok(false);
        }

        let Some(info) = unless_rejected(self.engine.system_info().await)? else {
            return Ok(false);
        };
        if engine_started_at.is_none()
            && self.engine.is_local()
            && let Some(root) = info.docker_root_dir
        {
            let modified = tokio::fs::metadata(Path::new(&root).join("runtimes"))
                .await
                .and_then(|directory| directory.modified());
            engine_started_at = modified.ok().map(Timestamp::from_system);
        }

        let booted_at = if self.engine.is_local() { read_boot_time() } else { None };
        let could_outlive_engine = info.live_restore_enabled == Some(true)
            && self.exit_code != LOST_PROCESS_EXIT_CODE
            && live_restore.covers(self.started_at, booted_at);

        // A start in the future means that the clock was set back, and proves nothing.
        let engine_now = parse_time(info.system_time.as_deref()).unwrap_or_else(now);
        let has_restarted_since =
            engine_started_at.is_some_and(|at| self.finished_at <= at && at <= engine_now);
        Ok(!could_outlive_engine && has_restarted_since)
    }

    /// The engine keeps only its last 256 events.
    async fn has_received_stop_signal(&self) -> Result<bool, ExecutorError> {
        let filters = [("container", self.id), ("event", "kill")];
        // The response ends only at `until`.
        let until = now().min(self.finished_at.after(EVENT_DELAY_MAX));
        let query = EventQuery { since: self.started_at, until: Some(until), filters: &filters };

        let events = match self.engine.events(query).await {
            Ok(events) => events.try_collect::<Vec<_>>().await,
            Err(error) => Err(error),
        };
        let events = unless_rejected(events)?.unwrap_or_default();
        Ok(events.iter().any(|event| self.is_stop_signal(event)))
    }

    fn is_stop_signal(&self, event: &EventMessage) -> bool {
        match signal_of(event) {
            None => false,
            Some(signal) if RELOAD_SIGNALS.contains(&signal) => false,
            Some(libc::SIGTERM | libc::SIGKILL) => true,
            Some(_) if self.exit_code == 0 => true,
            // A program may reload on SIGINT, and crash an hour later.
            Some(_) => {
                let sent_at = event.time_nano.map_or(self.finished_at, Timestamp::from_nanos);
                self.finished_at.since(sent_at) <= self.grace + EVENT_DELAY_MAX
            }
        }
    }
}

/// A request that the engine refuses gives no evidence, and must not keep the task from ending.
fn unless_rejected<T>(response: Result<T, EngineError>) -> Result<Option<T>, ExecutorError> {
    match response.map_err(ExecutorError::from) {
        Err(ExecutorError::Rejected(_)) => Ok(None),
        response => response.map(Some),
    }
}

fn read_boot_time() -> Option<Timestamp> {
    let statistics = std::fs::read_to_string("/proc/stat").ok()?;
    let seconds = statistics.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    Some(Timestamp::from_nanos(0).after(Duration::from_secs(seconds)))
}

fn signal_of(event: &EventMessage) -> Option<i32> {
    event.actor.as_ref()?.attributes.as_ref()?.get("signal")?.parse().ok()
}

fn now() -> Timestamp {
    Timestamp::from_system(SystemTime::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_restore_covers_no_container_from_before_a_reboot_or_before_the_setting() {
        let booted_at = read_boot_time();
        let boot = booted_at.expect("Linux tells the time of its boot");
        let live_restore = LiveRestore::default();
        live_restore.record(true);
        assert!(live_restore.covers(boot, booted_at));
        assert!(!live_restore.covers(Timestamp::from_nanos(boot.as_nanos() - 1), booted_at));
        live_restore.record(false);
        live_restore.record(true);
        assert!(!live_restore.covers(boot, booted_at));
    }
}
