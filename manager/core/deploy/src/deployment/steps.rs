//! Takes the steps of a deployment that are due.

use super::{
    LeaderTime,
    baseline::{find_other_author, staged_revision_index},
    displaced::{gives_back, judge_returns, list_port_holders, record_displaced},
    jobs::awaited_runs,
    judgement::{Judge, stop_job_retries},
    takeover::takes_over,
    verdict::{end_deployment, fail_deployment, finish_deployment},
    waiting::{DeploymentView, has_begun, has_failed, is_open},
    yielded::{list_all_claimants, record_yielding},
};
use crate::history::{
    baseline_of, count_of, is_deployed, kept_version, revision_of, rotate_service, with_count,
};
use std::{sync::Arc, time::Duration};
use swarm_health::Observation;
use swarm_planner::allocator::awaited_ports::claim_free_ports;
use swarm_specs::defaults::UPDATE_MONITOR;
use swarm_state::{
    Change, DeploymentStep, Guard, Key, Object, ReturnPhase, RevisionService, Service, Stack,
    StackDeployment, State, Table, Task,
};
use swarm_types::{
    JobStatus, PayloadId, Timestamp, Version,
    canary::CanaryPolicy,
    deploy::{Outcome, PayloadVersions, ServicePhase},
};

/// Collects the changes of one batch. All methods but [`add`](Self::add) need the rights of the
/// deployment's author.
pub trait StackWriter {
    type Error;

    /// Includes the collected changes.
    fn state(&self) -> &State;
    fn add(&mut self, guards: Vec<Guard>, changes: Vec<Change>) -> Result<(), Self::Error>;
    /// `deployed` has the versions of the stack's secrets and configs. A rollback passes `None`,
    /// and restores those of each service.
    fn put_services(
        &mut self,
        services: &[RevisionService],
        deployed: Option<&PayloadVersions>,
    ) -> Result<(), Self::Error>;
    fn remove_service(&mut self, service: &Arc<Service>) -> Result<(), Self::Error>;
    fn make_payload_current(&mut self, id: PayloadId, version: u64) -> Result<(), Self::Error>;
}

/// Bounds the time of one call. A longer chain of unchanged services continues in the next one.
const ROUNDS_MAX: usize = 16;
/// A stored time that is further ahead comes from a wrong clock, and would suspend the timeout.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// Takes the due steps and records them in the stack, in one batch. Adds no change if there is
/// nothing to do.
pub fn advance_deployment<W: StackWriter>(
    writer: &mut W,
    name: &str,
    time: LeaderTime,
) -> Result<(), W::Error> {
    let services_changed = writer.state().changed(Table::Services);
    for _ in 0..ROUNDS_MAX {
        let state = writer.state().clone();
        let Some(stored) =
            state.stacks().named(name).filter(|stack| !stack.deployment.outcome.is_final())
        else {
            break;
        };

        let mut stack = Stack::clone(stored);
        run_round(writer, &DeploymentView::new(&state, stored), &mut stack, time)?;
        if stack == **stored {
            break;
        }

        stack.deployment.progressed_at = time.now;
        writer.add(Vec::new(), vec![Change::update(Object::Stack(Arc::new(stack)))])?;

        // A written service gets its revision only at the commit.
        if writer.state().changed(Table::Services) != services_changed {
            break;
        }
    }

    Ok(())
}

/// Does the first of these that applies: yield to another client, give ports back, record phases,
/// fail, succeed, begin steps, time out.
fn run_round<W: StackWriter>(
    writer: &mut W,
    view: &DeploymentView<'_>,
    stack: &mut Stack,
    time: LeaderTime,
) -> Result<(), W::Error> {
    let state = writer.state().clone();
    let deployment = stack.deployment.clone();

    if !gives_back(&deployment)
        && let Some(message) = describe_interference(&state, &deployment)
    {
        stack.deployment.fallback = None;
        return writer.add(Vec::new(), fail_deployment(&state, stack, message, time.now));
    }

    if deployment.progressed_at > time.now.after(CLOCK_SKEW_MAX) {
        stack.deployment.progressed_at = time.now;
        for step in &mut stack.deployment.steps {
            step.started_at = step.started_at.min(time.now);
        }
        return Ok(());
    }

    if gives_back(&deployment) {
        return return_displaced(writer, stack, time);
    }

    let judge = Judge { state: &state, view, deployment: &deployment, time };
    let changes = stack.deployment.steps.iter_mut().flat_map(|step| judge.judge(step)).collect();
    writer.add(Vec::new(), changes)?;
    if stack.deployment != deployment {
        return Ok(());
    }

    let mut failed = deployment.steps.iter().filter(|step| has_failed(step.phase));
    let fatal_step = failed.find(|step| !may_fail(&state, view, &deployment, step));
    let is_finished = !deployment.steps.iter().any(|step| is_open(step.phase));
    let is_due = |step: &DeploymentStep| !has_begun(step) && view.describe_wait(step).is_none();

    // A rollback lets the other services finish, because nothing follows its failure. The giver of
    // a failed receiver stays as it is.
    let is_giver =
        |step: &DeploymentStep| !has_begun(step) && view.givers.describe_wait(&step.name).is_some();
    let has_only_givers = deployment.steps.iter().filter(|step| is_open(step.phase)).all(is_giver);
    if let Some(step) = fatal_step
        && (has_only_givers || !deployment.is_rollback)
    {
        // The command returns when the former spec serves again.
        let observed = view.observations.get(&*step.name);
        let is_returning = step.phase == ServicePhase::RolledBack
            && observed.is_some_and(|observed| is_rollback_unproven(observed, time.now));
        // A service that has got the port of another one may still roll back, and drop that port.
        let claimants = list_all_claimants(&state, &deployment);
        let awaits_claimant = claimants.iter().any(|other| other.phase == ServicePhase::Updating);
        if (is_returning || awaits_claimant)
            && deployment.fallback.is_none()
            && !judge.has_timed_out()
        {
            return Ok(());
        }

        writer.add(Vec::new(), fail_deployment(&state, stack, describe_failure(step), time.now))?;
    } else if is_finished
        && (awaited_runs(&state, &deployment).next().is_some() || view.successors.may_lose_nodes())
        && !judge.has_timed_out()
    {
        // A job that the deployment prunes may finish its run, and a successor keeps its nodes
        // only if its partners do.
        return Ok(());
    } else if is_finished && view.running_migrations.is_empty() {
        complete_stack(writer, &deployment)?;
        finish_deployment(&state, stack, time.now);
    } else if deployment.steps.iter().any(is_due) {
        begin_steps(writer, &mut stack.deployment, is_due, time.now)?;
    } else if judge.has_timed_out() {
        // The planner gets a further timeout to act, and needs a moment.
        let expiries = judge.expire_updates();
        if !expiries.is_empty() {
            stack.deployment.progressed_at = time.now;
            return writer.add(Vec::new(), expiries);
        }

        let message = format!("no progress within {} s", deployment.timeout_seconds);
        for step in stack.deployment.steps.iter_mut().filter(|step| is_open(step.phase)) {
            let Some(observed) = view.observations.get(&*step.name) else { continue };
            judge.record_failure(step, observed, "its tasks are not ready");
            writer.add(Vec::new(), stop_job_retries(observed))?;
        }

        let cause =
            stack.deployment.steps.iter().find(|step| has_failed(step.phase)).map(describe_failure);
        let cause = cause.or_else(|| {
            deployment
                .steps
                .iter()
                .find_map(|step| Some(format!("{} {}", step.name, view.describe_wait(step)?)))
        });
        let reason = format!("{message}: {}", cause.unwrap_or_default());
        writer.add(Vec::new(), fail_deployment(&state, stack, reason, time.now))?;
    }

    Ok(())
}

/// Writes the displaced services in place of their successors, and ends the deployment when they
/// serve.
fn return_displaced<W: StackWriter>(
    writer: &mut W,
    stack: &mut Stack,
    time: LeaderTime,
) -> Result<(), W::Error> {
    let state = writer.state().clone();
    let deployment = &mut stack.deployment;

    if deployment.displaced.iter().all(|entry| entry.phase == ReturnPhase::Begun) {
        if let Some(results) = judge_returns(&state, deployment, time) {
            let parts = Vec::from_iter([deployment.message.clone()].into_iter().chain(results));
            deployment.message = parts.join("; ");
            end_deployment(stack, Outcome::Failed, time.now);
        }
        return Ok(());
    }

    let mut returning = Vec::new();
    for entry in &mut deployment.displaced {
        let remaining = writer.state().clone();
        for holder in list_port_holders(&remaining, &stack.name, &entry.service.spec) {
            // A service that stays may share a port in host mode, or be the holder itself.
            if !entry.added_successors.contains(&holder.current.spec.name) {
                continue;
            }

            writer.remove_service(holder)?;
            deployment.message += &format!("; service {} was removed", holder.current.spec.name);
        }

        // A service in that list would wait for the other writers of its data.
        deployment.prune.remove(&entry.service.spec.name);
        entry.phase = ReturnPhase::Begun;
        returning.push(rotate_service(&state, &entry.service));
    }
    writer.put_services(&returning, None)
}

/// The nodes send connections to a task a moment after the leader knows that it is ready. A success
/// leaves them the monitor period too.
fn is_rollback_unproven(observed: &Observation<'_>, now: Timestamp) -> bool {
    if observed.is_ready() {
        now < observed.running_since.after(UPDATE_MONITOR)
    } else {
        observed.service.is_updating()
    }
}

fn describe_failure(step: &DeploymentStep) -> String {
    format!("service {}: {}", step.name, step.message)
}

/// A revision with a rejected canary must not succeed, because a rollback could then return to it.
/// A failed successor must not let the deployment prune its predecessor, or close its port.
fn may_fail(
    state: &State,
    view: &DeploymentView<'_>,
    deployment: &StackDeployment,
    step: &DeploymentStep,
) -> bool {
    let has_canary = || {
        revision_of(state, deployment.target)
            .service(&step.name)
            .is_some_and(|service| CanaryPolicy::of(&service.spec).count > 0)
    };

    view.graph.is_optional(&step.name)
        && !view.successors.replaces_pruned(&step.name)
        && !view.givers.awaits_receiver(&step.name)
        && list_all_claimants(state, deployment).iter().all(|other| other.name != step.name)
        && !(step.phase == ServicePhase::RolledBack && has_canary())
}

/// Describes a change of another client that the deployment would undo, or would report as its own
/// success.
fn describe_interference(state: &State, deployment: &StackDeployment) -> Option<String> {
    let target = revision_of(state, deployment.target);
    let describe = |name: &str, author: &str| {
        format!("service {name} was changed by another client ({author}) during the deployment")
    };

    for step in &deployment.steps {
        let name = &step.name;
        let live = state.service_named(name);
        if step.baseline.is_some_and(|baseline| live.is_none_or(|live| live.id != baseline.id)) {
            return Some(format!("service {name} was removed during the deployment"));
        }

        // A rollback is the verdict on an update or a canary, whichever client has asked for it.
        let Some(live) = live else { continue };
        if !is_open(step.phase) || (has_begun(step) && live.is_rolled_back()) {
            continue;
        }

        let other_author = match step.baseline {
            Some(baseline) => find_other_author(state, live, baseline),
            // Another client has created the service before its step.
            None => Some(&*live.revision.created_by),
        };
        if let Some(author) = other_author
            && let Some(desired) = target.service(name)
            && !is_deployed(state, desired)
        {
            return Some(describe(name, author));
        }
    }

    deployment.prune.iter().find_map(|(name, baseline)| {
        let live = state.service(baseline.id)?;
        let author = find_other_author(state, live, *baseline)?;
        Some(describe(name, author))
    })
}

fn begin_steps<W: StackWriter>(
    writer: &mut W,
    deployment: &mut StackDeployment,
    is_due: impl Fn(&DeploymentStep) -> bool,
    now: Timestamp,
) -> Result<(), W::Error> {
    let before = writer.state().clone();
    let due = || deployment.steps.iter().filter(|step| is_due(step));
    let writes: Vec<_> = due().filter_map(|step| plan_write(&before, deployment, step)).collect();

    // An unchanged service may already wait for a holder.
    let target = revision_of(&before, deployment.target);
    let successors =
        Vec::from_iter(due().filter_map(|step| Some(&*target.service(&step.name)?.spec)));
    let pruned = deployment.prune.values().filter_map(|baseline| before.service(baseline.id));
    let holders = Vec::from_iter(pruned.filter(|holder| {
        successors.iter().any(|spec| takes_over(&before, spec, &holder.current.spec))
    }));

    // The scheduler starts the new tasks after those of these services have ended.
    for holder in &holders {
        writer.remove_service(holder)?;
    }
    // A rollback leaves its pruned services on purpose.
    if !deployment.is_rollback {
        record_yielding(&before, deployment);
        record_displaced(&before, &mut deployment.displaced, &holders, &successors);
    }

    if !writes.is_empty() {
        let versions = if deployment.is_rollback {
            None
        } else {
            Some(deployed_versions(&before, deployment))
        };
        writer.put_services(&writes, versions.as_ref())?;
        pass_ports_on(writer, deployment)?;
    }

    let after = writer.state().clone();
    for step in deployment.steps.iter_mut().filter(|step| is_due(step)) {
        let service = after.service_named(&step.name).expect("the service existed or was written");
        let old = before.service(service.id);
        let is_written = old.is_none_or(|old| old.spec_version != service.spec_version);
        let mut changes = plan_retry(&after, service, now);

        step.phase = ServicePhase::Updating;
        step.started_at = now;
        step.former_replicas = match old {
            Some(old) if !deployment.is_rollback => overwritten_count(step, old, service),
            _ => None,
        };
        step.baseline = Some(baseline_of(service));
        step.owns_update = is_written || service.update.is_none() && !changes.is_empty();

        if deployment.is_rollback
            && is_written
            && let Some(old) = old
        {
            changes.push(mark_rollback(&after, old, service, now));
        }

        // The planner may end the restart delay of a job at any moment, and a new run would kill
        // that task.
        let retries = match old {
            Some(old) if old.job.is_some() => Observation::of(&before, old, now).unready,
            _ => Vec::new(),
        };
        let guards =
            retries.iter().map(|task| Guard::At(Key::Task(task.id), task.version)).collect();
        writer.add(guards, changes)?;
    }

    // A step may also take a port from another service.
    let step_baselines = deployment.steps.iter_mut().filter_map(|step| step.baseline.as_mut());
    for baseline in step_baselines.chain(deployment.prune.values_mut()) {
        if let Some(service) = after.service(baseline.id)
            && before.version(Key::Service(service.id)) != Some(service.version)
        {
            baseline.revision_index = staged_revision_index(&before, service);
        }
    }

    Ok(())
}

fn overwritten_count(step: &DeploymentStep, old: &Service, new: &Service) -> Option<u64> {
    // An earlier, unsuccessful deployment has already overwritten the count.
    if step.former_replicas.is_some() && !was_scaled(step, old) {
        return step.former_replicas;
    }

    let old_count = count_of(&old.current.spec);
    if old_count == count_of(&new.current.spec) { None } else { old_count }
}

/// Whether a client has set the count during the deployment.
fn was_scaled(step: &DeploymentStep, live: &Service) -> bool {
    step.baseline.is_some_and(|baseline| baseline.replicas != baseline_of(live).replicas)
}

/// Returns `None` if the service is as the revision has it. A count that a client has set during
/// the deployment stays.
fn plan_write(
    state: &State,
    deployment: &StackDeployment,
    step: &DeploymentStep,
) -> Option<RevisionService> {
    let recorded = revision_of(state, deployment.target).service(&step.name)?;
    let mut desired =
        if deployment.is_rollback { rotate_service(state, recorded) } else { recorded.clone() };
    let Some(live) = state.service_named(&step.name) else { return Some(desired) };

    let count = count_of(&live.current.spec);
    if was_scaled(step, live) {
        desired.spec = with_count(&desired.spec, count);
    } else if deployment.outcome == Outcome::RollingBack {
        desired.spec = with_count(&desired.spec, step.former_replicas.or(count));
    } else if let Some(kept) = swarm_planner::autoscale::autoscaled_count(&desired.spec, Some(live))
    {
        desired.spec = with_count(&desired.spec, Some(kept));
    }

    let is_unchanged = count_of(&desired.spec) == count
        && desired.registry_auth == live.current.registry_auth
        && is_deployed(state, &desired);
    // The next run of a failed job needs the author's rights too.
    let needs_write = !is_unchanged || (live.job.is_some() && super::needs_retry(state, live));
    needs_write.then_some(desired)
}

/// Runs a failed job again, or frees the slots of a service whose tasks have ended for good.
fn plan_retry(state: &State, service: &Service, now: Timestamp) -> Vec<Change> {
    let Observation { mut exhausted, stopped, .. } = Observation::of(state, service, now);
    exhausted.extend(stopped);

    match service.job {
        Some(job) if !exhausted.is_empty() => {
            let job = Some(JobStatus {
                job_iteration: Version { index: job.job_iteration.index + 1 },
                last_execution: now,
            });
            vec![Change::update(Object::Service(Arc::new(Service {
                job,
                spec_version: Version::default(),
                ..service.clone()
            })))]
        }
        _ if service.is_cancelled() => {
            vec![Change::update(Object::Service(Arc::new(Service {
                cancelled_iteration: None,
                ..service.clone()
            })))]
        }
        _ => exhausted
            .into_iter()
            .map(|task| {
                Change::update(Object::Task(Arc::new(task.clone().with(Task::give_up_slot))))
            })
            .collect(),
    }
}

/// A rotation that loses its canary gets a new one after the rollback.
fn mark_rollback(state: &State, old: &Service, service: &Service, now: Timestamp) -> Change {
    let mut service = service.clone();
    if old.canary.is_some() {
        swarm_planner::rotations::follow_rotations_again(state, &mut service, |id, number| {
            kept_version(state, &old.current.spec, id, number)
        });
    }

    swarm_planner::commands::start_rollback(&mut service, "rollback of the stack", now);
    Change::update(Object::Service(Arc::new(service)))
}

/// Prunes all but the jobs with an awaited run, passes their ingress ports on, and makes the
/// deployed versions of secrets and configs current.
fn complete_stack<W: StackWriter>(
    writer: &mut W,
    deployment: &StackDeployment,
) -> Result<(), W::Error> {
    let state = writer.state().clone();
    let idle = deployment
        .prune
        .iter()
        .filter(|(name, _)| awaited_runs(&state, deployment).all(|(running, _)| running != *name));
    for service in idle.filter_map(|(_, baseline)| state.service(baseline.id)) {
        writer.remove_service(service)?;
    }
    pass_ports_on(writer, deployment)?;

    for (key, version) in deployed_versions(&state, deployment) {
        if let Ok(id) = PayloadId::parse(&key)
            && state.current_payload_version(id) != version
        {
            writer.make_payload_current(id, version)?;
        }
    }

    Ok(())
}

/// Gives the ingress ports that this batch has freed to the services that wait for them, so that no
/// port is ever closed.
fn pass_ports_on<W: StackWriter>(
    writer: &mut W,
    deployment: &StackDeployment,
) -> Result<(), W::Error> {
    for step in &deployment.steps {
        let Some(service) = writer.state().service_named(&step.name) else { continue };
        if let Some(claim) = claim_free_ports(writer.state(), service) {
            writer.add(Vec::new(), vec![claim])?;
        }
    }

    Ok(())
}

/// Returns the versions of the revision, except where another client has made a version current
/// during the deployment.
fn deployed_versions(state: &State, deployment: &StackDeployment) -> PayloadVersions {
    let mut versions = PayloadVersions::new();
    for (key, version) in &revision_of(state, deployment.target).payload_versions {
        let Ok(id) = PayloadId::parse(key) else { continue };
        if state.payload(id).is_none() {
            continue;
        }

        let current = state.current_payload_version(id);
        let is_untouched = deployment.payload_baseline.get(key) == Some(&current);
        versions.insert(key.clone(), if is_untouched { *version } else { current });
    }

    versions
}
