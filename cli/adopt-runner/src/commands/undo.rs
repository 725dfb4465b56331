//! `adopt undo`: moves the groups back, the last one first, and dissolves our cluster.

use super::changes;
use crate::adoption_journal::{GroupState, Journal, Phase};
use crate::hosts::SwarmHosts;
use crate::options::UndoOptions;
use crate::transfer::{Mover, Orchestrator, SignalGuard, announce, recover};
use crate::{claim, cluster, helpers};
use futures_util::future::try_join_all;
use swarm_adopt::transfer::{Concurrency, Side, parking};
use swarm_client::paths;
use swarm_console::error::CliResult;
use swarm_console::output::{print_line, warn};
use swarm_types::volumes::VolumeMoveStatus;

pub(super) const FINISHING: &str =
    "the hosts have begun to leave Docker's swarm: run `swarm adopt finish`";

pub(super) async fn undo(options: UndoOptions<'_>) -> CliResult {
    let mut journal = Journal::open()?;
    match journal.adoption.phase {
        Phase::NotStarted => {
            claim::require_unclaimed().await?;
            return Err("no adoption is in progress on this host".into());
        }
        Phase::Finishing(_) => return Err(FINISHING.into()),
        Phase::Moving | Phase::Moved | Phase::Dissolving => {}
    }

    let hosts = SwarmHosts::connect(options.ssh, &journal.adoption.hosts).await?;
    journal.adoption.set_hosts(hosts.records());
    claim::ensure(hosts.local()).await?;

    let has_cluster = !journal.adoption.baseline.is_empty()
        && !matches!(journal.adoption.phase, Phase::Dissolving);
    let new_services =
        if has_cluster { review(options, &hosts, &journal).await? } else { Vec::new() };
    options
        .moves
        .consent
        .require("Return everything to Docker, and dissolve the cluster of Swarm?")
        .await?;

    let signals = SignalGuard::default();
    let mover = Mover { hosts: &hosts, signals: &signals, timeout: options.moves.timeout };
    let work = async {
        // A new service may write to the volume of an adopted one.
        let swarm = Orchestrator::new(&hosts, Side::Swarm);
        try_join_all(new_services.iter().map(|name| swarm.remove(name))).await?;

        // A deploy in Docker may have left tasks of any group, which would start when the nodes
        // resume.
        for index in 0..journal.adoption.groups.len() {
            if journal.adoption.groups[index].state == GroupState::In(Side::Swarm) {
                begin_return(&hosts, &mut journal, index).await?;
            }
        }
        recover(&hosts, &mut journal).await?;

        for index in (0..journal.adoption.groups.len()).rev() {
            match journal.adoption.groups[index].state {
                GroupState::In(Side::Docker) => mover.discard(&mut journal, index).await?,
                GroupState::MovingTo(_) => {
                    mover.move_group(&mut journal, index, Side::Docker).await?
                }
                GroupState::In(Side::Swarm) => {
                    mover.move_or_return(&mut journal, index, Side::Docker).await?
                }
            }
        }

        dissolve(&hosts, &mut journal).await
    };
    signals.run(Box::pin(work)).await?;

    announce("Everything runs in Docker.");
    Ok(())
}

/// Ends an adoption whose groups are all in Docker.
pub(super) async fn dissolve(hosts: &SwarmHosts, journal: &mut Journal) -> CliResult {
    claim::ensure(hosts.local()).await?;
    journal.commit(|adoption| adoption.phase = Phase::Dissolving)?;

    helpers::remove_helpers(hosts).await?;
    cluster::dissolve(hosts).await?;

    claim::release(hosts.local()).await?;
    journal.delete()
}

/// Prints what will happen, and returns the services that only our cluster has.
async fn review(
    options: UndoOptions<'_>,
    hosts: &SwarmHosts,
    journal: &Journal,
) -> CliResult<Vec<String>> {
    let moves: Vec<VolumeMoveStatus> =
        Orchestrator::new(hosts, Side::Swarm).get(paths::LIST_VOLUME_MOVES).await?;
    if let Some(moving) = moves.iter().find(|moving| !moving.phase.is_terminal()) {
        return Err(format!(
            "volume {} is moving: wait, or cancel the move",
            moving.volumes.join(", ")
        )
        .into());
    }

    let changes = changes::list_swarm_changes(hosts, &journal.adoption).await?;
    if !changes.lines.is_empty() {
        let list = format!("Docker's swarm lacks these changes:\n  {}", changes.lines.join("\n  "));
        if !options.discards_changes {
            return Err(format!(
                "{list}\nPass --discard-changes to give them up. The data in volumes stays."
            )
            .into());
        }
        warn(&format!("WARNING: {list}"));
    }

    let last_first = journal.adoption.groups.iter().rev();
    for group in last_first.filter(|group| group.state != GroupState::In(Side::Docker)) {
        for service in
            group.services.iter().filter(|service| service.concurrency != Concurrency::Idle)
        {
            let name = &service.name;
            let Some(stored) = Orchestrator::new(hosts, Side::Docker).find(name).await? else {
                return Err(format!(
                    "service {name} was removed from Docker: create it there again, with 0 replicas"
                )
                .into());
            };
            if !service.matches(&stored.spec, &service.docker_digest) {
                warn(&format!(
                    "WARNING: service {name} was changed in Docker, and returns with that change"
                ));
            }
        }

        let exclusive =
            group.services.iter().filter(|service| service.concurrency == Concurrency::Exclusive);
        let names = Vec::from_iter(exclusive.map(|service| service.name.as_str())).join(", ");
        print_line(&format!(
            "{} returns to Docker. Interrupted: {}",
            group.name,
            if names.is_empty() { "no service" } else { &names }
        ))?;
    }

    Ok(changes.new_services)
}

/// Accepts the present state of both swarms as the start of the move.
async fn begin_return(hosts: &SwarmHosts, journal: &mut Journal, index: usize) -> CliResult {
    let mut services = journal.adoption.groups[index].services.clone();
    let mut restarted = Vec::new();
    for service in services.iter_mut().filter(|service| service.concurrency != Concurrency::Idle) {
        let running = Orchestrator::new(hosts, Side::Swarm).count_running(&service.name).await?;
        let spec = Orchestrator::new(hosts, Side::Docker).require(&service.name).await?.spec;
        service.docker_digest = parking::digest_spec(&spec, &service.anonymous_mounts);

        // The service was deployed in Docker again after its move.
        if !parking::is_parked(&spec) {
            service.replicas = parking::replicas(&spec).unwrap_or(0);
            if service.concurrency == Concurrency::Exclusive {
                restarted.push(service.name.clone());
            }
        }

        if service.replicas > 0 {
            service.running_tasks = service.running_tasks.min(service.replicas);
        }
        service.running_tasks = service.running_tasks.min(running);
        service.returning_tasks = service.running_tasks;
    }

    journal.commit(|adoption| {
        adoption.phase = Phase::Moving;
        adoption.groups[index].services = services;
        adoption.mark_unsettled(Side::Docker, restarted);
    })
}
