//! Performs the steps of a move, and the move back if one fails.

use super::orchestrator::Orchestrator;
use super::signals::{SignalGuard, announce};
use super::{health, placement, ports, verify::verify_service};
use crate::adoption_journal::{GroupState, Journal};
use crate::hosts::SwarmHosts;
use crate::standalone::{self, Direction};
use futures_util::future::try_join_all;
use std::{collections::BTreeMap, time::Duration};
use swarm_adopt::transfer::{Concurrency, ServiceRecord, Side, Step, parking, plan_steps};
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::complete_all;
use tokio::{sync::MutexGuard, time::Instant};

#[derive(Clone, Copy)]
pub(crate) struct Mover<'a> {
    pub(crate) hosts: &'a SwarmHosts,
    pub(crate) signals: &'a SignalGuard,
    /// Bounds each wait for health, and each pull.
    pub(crate) timeout: Duration,
}

impl Mover<'_> {
    /// Moves the group at `index` of the journal. A group that arrives in Docker leaves the
    /// journal.
    pub(crate) async fn move_group(
        self,
        journal: &mut Journal,
        index: usize,
        target: Side,
    ) -> CliResult {
        let name = journal.adoption.groups[index].name.clone();
        let moved = GroupMove { mover: self, journal, index, switch: None }.run(target).await;
        moved.map_err(|error| unfinished(&name, &error))
    }

    /// Like [`Mover::move_group`], but moves the group back after a failure, and then returns that
    /// failure.
    pub(crate) async fn move_or_return(
        self,
        journal: &mut Journal,
        index: usize,
        target: Side,
    ) -> CliResult {
        let name = journal.adoption.groups[index].name.clone();
        let source = target.opposite();
        let mut group = GroupMove { mover: self, journal, index, switch: None };
        let Err(reason) = group.run(target).await else { return Ok(()) };

        // A failure before or after the move leaves the group in one swarm.
        let record = group.journal.adoption.groups.get(index);
        if record.is_none_or(|record| matches!(record.state, GroupState::In(_))) {
            return Err(reason);
        }

        announce(&format!("{name}: returning to {source}: {reason}"));
        match group.run(source).await {
            Ok(()) => Err(format!(
                "{reason}\n{name} runs in {source} again. Remove the cause, and repeat the command."
            )
            .into()),
            Err(error) => CliError::join(vec![reason, unfinished(&name, &error)]),
        }
    }

    /// Removes our services of a group that is in Docker.
    pub(crate) async fn discard(self, journal: &mut Journal, index: usize) -> CliResult {
        let swarm = Orchestrator::new(self.hosts, Side::Swarm);
        let services = &journal.adoption.groups[index].services;
        try_join_all(services.iter().map(|service| swarm.remove(&service.name))).await?;

        journal.commit(|adoption| drop(adoption.groups.remove(index)))
    }
}

fn unfinished(group: &str, error: &CliError) -> CliError {
    format!(
        "{error}\nThe move of {group} is unfinished, and its services may be down. Run \
         `swarm adopt` or `swarm adopt undo`."
    )
    .into()
}

struct GroupMove<'a> {
    mover: Mover<'a>,
    journal: &'a mut Journal,
    index: usize,
    /// Outlasts a failed switch, until the switch back has ended.
    switch: Option<MutexGuard<'a, ()>>,
}

impl GroupMove<'_> {
    async fn run(&mut self, side: Side) -> CliResult {
        let hosts = self.mover.hosts;
        let index = self.index;
        let target = Orchestrator::new(hosts, side);
        let group = &self.journal.adoption.groups[index];
        let name = group.name.clone();

        let earlier =
            if group.state == GroupState::In(Side::Swarm) { &[] } else { &group.containers[..] };
        let containers =
            standalone::observe(hosts, &group.networks, direction(side), earlier).await?;
        let steps = plan_steps(&group.services, !containers.is_empty(), side);

        self.journal.commit(|adoption| {
            adoption.groups[index].state = GroupState::MovingTo(side);
            adoption.groups[index].containers = containers;
        })?;
        announce(&format!("{name}: moving to {side}"));

        for step in steps {
            if let Err(error) = Box::pin(self.perform(&step, target)).await {
                let recovered = placement::recover(hosts, self.journal).await;
                let failure =
                    recovered.err().map(|error| error.context("some nodes may still be paused"));
                return CliError::join([error].into_iter().chain(failure).collect());
            }
        }

        let active = self.journal.adoption.groups[index]
            .services
            .iter()
            .filter(|service| service.concurrency != Concurrency::Idle);
        complete_all(active.map(|service| target.forget_parking(&service.name))).await?;
        self.journal.commit(|adoption| adoption.groups[index].state = GroupState::In(side))?;
        announce(&format!("{name}: runs in {side}"));

        if side == Side::Docker { self.mover.discard(self.journal, index).await } else { Ok(()) }
    }

    async fn perform(&mut self, step: &Step, target: Orchestrator<'_>) -> CliResult {
        let Mover { hosts, signals, timeout } = self.mover;
        let source = target.opposite();
        let docker = Orchestrator::new(hosts, Side::Docker);
        let group = &self.journal.adoption.groups[self.index];
        let services = group.services.clone();
        let select = |batch: &[usize]| Vec::from_iter(batch.iter().map(|index| &services[*index]));

        match step {
            Step::Recover => self.recover(target).await,
            Step::Start(batch) => {
                placement::start_services(target, self.journal, &select(batch)).await
            }
            Step::AwaitStart(batch) => {
                let waits = select(batch)
                    .into_iter()
                    .map(|service| health::await_start(target, service, timeout));
                let started = complete_all(waits).await;
                self.review_wait(target, started).await
            }
            Step::BeginSwitch => {
                if self.switch.is_none() {
                    self.switch = Some(signals.defer().await);
                }
                announce(&format!("{}: switching", group.name));
                Ok(())
            }
            Step::PauseNodes => placement::pause_nodes(docker, self.journal, &[]).await,
            Step::Verify => {
                let verified =
                    try_join_all(services.iter().map(|service| verify_service(source, service)))
                        .await?;
                self.journal.commit(|adoption| adoption.groups[self.index].services = verified)
            }
            Step::StopContainers(batch) => {
                let names =
                    Vec::from_iter(select(batch).iter().map(|service| service.name.clone()));
                self.journal
                    .commit(|adoption| adoption.mark_unsettled(source.side, names.clone()))?;
                complete_all(names.iter().map(|name| source.stop_containers(name))).await
            }
            Step::Park(batch) => {
                complete_all(select(batch).iter().map(|service| source.park(&service.name))).await
            }
            Step::ResumeNodes => placement::resume_nodes(docker, self.journal).await,
            Step::Redirect => {
                let containers =
                    standalone::switch(hosts, &group.containers, direction(target.side));
                let (passed, switched) =
                    tokio::join!(ports::pass_ports(target, &services), containers);
                passed.and(switched)
            }
            Step::EndSwitch => {
                self.switch = None;
                announce(&format!("{}: switched", group.name));
                Ok(())
            }
            Step::AwaitHealth => {
                let healthy = self.await_health(target, &services).await;
                self.review_wait(target, healthy).await
            }
            Step::PassPorts => ports::pass_ports(target, &services).await,
        }
    }

    async fn recover(&mut self, target: Orchestrator<'_>) -> CliResult {
        placement::recover(target.hosts, self.journal).await?;

        let group = &self.journal.adoption.groups[self.index];
        // An interrupted move in the other direction may have left a container in its grace period.
        for service in
            group.services.iter().filter(|service| service.concurrency == Concurrency::Exclusive)
        {
            let stored = target.require(&service.name).await?;
            if parking::is_parked(&stored.spec) {
                target.park(&service.name).await?;
            }
        }

        standalone::reserve(target.hosts, &group.containers, direction(target.side)).await
    }

    /// A service may use up its restarts before its database is ready. It then starts again, at
    /// growing intervals.
    async fn await_health(
        &mut self,
        target: Orchestrator<'_>,
        services: &[ServiceRecord],
    ) -> CliResult {
        let active = Vec::from_iter(
            services.iter().filter(|service| service.concurrency != Concurrency::Idle),
        );
        let mut running_since = BTreeMap::new();
        let started = Instant::now();

        loop {
            let remaining = self.mover.timeout.saturating_sub(started.elapsed());
            let interval = remaining.min(started.elapsed());
            let outcome = health::await_health(target, &active, &mut running_since, interval).await;
            if outcome.is_ok() || started.elapsed() >= self.mover.timeout {
                return outcome;
            }

            for service in &active {
                if health::has_given_up(target, service).await? {
                    target.park(&service.name).await?;
                    placement::start_services(target, self.journal, &[service]).await?;
                }
            }
        }
    }

    /// After a failed wait in Docker, the next return needs no more tasks than we run. A broken
    /// service would otherwise block each undo.
    async fn review_wait(&mut self, target: Orchestrator<'_>, outcome: CliResult) -> CliResult {
        if outcome.is_ok() {
            return Ok(());
        }

        if target.side == Side::Swarm {
            super::logs::show_failures(target, &self.journal.adoption.groups[self.index].services)
                .await;
        } else {
            let mut services = self.journal.adoption.groups[self.index].services.clone();
            for service in &mut services {
                let running = target.opposite().count_running(&service.name).await?;
                service.returning_tasks = service.returning_tasks.min(running);
            }
            self.journal.commit(|adoption| adoption.groups[self.index].services = services)?;
        }
        outcome
    }
}

fn direction(target: Side) -> Direction {
    if target == Side::Swarm { Direction::ToSwarm } else { Direction::ToDocker }
}
