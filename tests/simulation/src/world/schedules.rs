//! Runs a job on a schedule while managers and agents crash, and while all clocks step forward and
//! back.
//!
//! No occurrence may get two runs, no run may get two tasks, and each occurrence without a run must
//! be recorded as skipped.

use super::{HEAL_TIMEOUT, NODES, World, deployments::find_leader};
use crate::{
    client, intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_state::{ScheduleState, State};
use swarm_types::{TaskId, Timestamp, schedule::RunState};

const JOB: &str = "report";
const PERIOD_SECONDS: u64 = 2;
/// Some runs outlast the period.
const TASKS_END_EVERY: Duration = Duration::from_secs(3);
const PHASE: Duration = Duration::from_secs(12);
/// The last step repeats the times of the first phase.
const CLOCK_OFFSETS: [i64; 3] = [0, 600, -20];
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
struct ScheduleTrace {
    last: Option<Arc<ScheduleState>>,
    run_of_occurrence: BTreeMap<Timestamp, u64>,
    task_of_run: BTreeMap<u64, TaskId>,
}

impl ScheduleTrace {
    fn check(&mut self, state: &State) -> Result<(), String> {
        let Some(service) = state.service_named(JOB) else { return Ok(()) };
        let schedule = service.schedule.as_ref().ok_or("the job has no schedule")?;
        for task in state.tasks_of_service(service.id) {
            let run = task.job_iteration.ok_or("a task has no run")?.index + 1;
            if *self.task_of_run.entry(run).or_insert(task.id) != task.id {
                return Err(format!("run {run} has a second task"));
            }
        }
        for (at, run) in schedule.runs.iter().filter_map(|run| run.scheduled_at.zip(run.number)) {
            if *self.run_of_occurrence.entry(at).or_insert(run) != run
                || !self.task_of_run.contains_key(&run)
            {
                return Err(format!("run {run} repeats {at}, or has no task"));
            }
        }
        let Some(last) =
            self.last.replace(Arc::clone(schedule)).filter(|last| last.cursor <= schedule.cursor)
        else {
            return Ok(());
        };
        let passed = |schedule: &ScheduleState| {
            schedule.cursor.since(Timestamp::default()).as_secs() / PERIOD_SECONDS
        };
        let recorded = |schedule: &ScheduleState| {
            schedule.last_number + schedule.totals.get(&RunState::Skipped).unwrap_or(&0)
        };
        if passed(schedule) - passed(&last) != recorded(schedule) - recorded(&last) {
            return Err(format!(
                "an occurrence has neither a run nor a record between {last:?} and {schedule:?}"
            ));
        }
        Ok(())
    }

    fn total(&self, state: RunState) -> u64 {
        self.last
            .as_ref()
            .and_then(|schedule| schedule.totals.get(&state))
            .copied()
            .unwrap_or_default()
    }
}

pub(super) fn check_schedule(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    world.clients.spawn(create_job(client::connector(&world.net, "operator")));
    world.until(HEAL_TIMEOUT, "the job was not created", |world| {
        world.newest.service_named(JOB).is_some()
    })?;
    let mut trace = ScheduleTrace::default();
    for offset in CLOCK_OFFSETS {
        world.record_event(format!("all clocks are offset by {offset} s"));
        world.hosts.iter_mut().for_each(|host| host.clock_offset = offset);
        let end = world.now + PHASE;
        while world.now < end {
            step(world, &mut trace)?;
            inject_crash(world);
        }
    }
    let successes = trace.total(RunState::Succeeded);
    let end = world.now + HEAL_TIMEOUT;
    while trace.total(RunState::Succeeded) < successes + 2 || trace.total(RunState::Skipped) == 0 {
        if world.now >= end {
            return Err(format!("the schedule does not continue: {:?}", trace.last));
        }
        step(world, &mut trace)?;
    }
    Ok(())
}

fn step(world: &mut World, trace: &mut ScheduleTrace) -> Result<(), String> {
    world.step()?;
    if world.now.as_millis().is_multiple_of(TASKS_END_EVERY.as_millis()) {
        for engine in world.hosts.iter().map(|host| &host.agent_setup.engine) {
            for task in engine
                .running()
                .into_iter()
                .filter(|id| trace.task_of_run.values().any(|own| own == id))
            {
                engine.die(task, 0, String::new());
            }
        }
    }
    trace.check(&world.newest)
}

/// A leader crashes while it commits an occurrence.
fn inject_crash(world: &mut World) {
    let is_due =
        world.now.as_secs().is_multiple_of(PERIOD_SECONDS) && world.now.subsec_millis() < 50;
    if let Some(leader) = find_leader(world).filter(|_| is_due && world.rng.percent(6)) {
        world.kill_manager(leader);
    } else if world.rng.below(1000) == 0 {
        let host_index = world.rng.below(NODES);
        world.kill_agent(host_index);
    }
}

async fn create_job(connector: Connector) {
    let spec = json!({
        "Name": JOB,
        "Labels": { "swarm.schedule": format!("*/{PERIOD_SECONDS} * * * * *") },
        "Mode": { "ReplicatedJob": {} },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "x" },
            "RestartPolicy": { "Condition": "none" },
            // The intruder's node may be ready, but it has no agent.
            "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
        },
    });
    loop {
        match client::call(
            &connector,
            &addr(rand::random_range(0..NODES)),
            "POST",
            "/services/create",
            Some(spec.clone()),
        )
        .await
        {
            Some((201 | 409, _)) => return,
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
