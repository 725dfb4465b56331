//! `adopt` and `adopt plan`. Each run plans anew, so the groups that have not moved follow the
//! changes in Docker.

use super::{changes, undo};
use crate::adoption_journal::{Adoption, GroupState, Journal, Phase};
use crate::hosts::SwarmHosts;
use crate::options::{MoveOptions, PlanOptions};
use crate::transfer::{Mover, SignalGuard, announce, pause_docker, prepare_group, recover};
use crate::{claim, cluster, copy, inventory, report};
use swarm_adopt::{Group, Plan, transfer::Side};
use swarm_console::error::CliResult;
use swarm_console::output::warn;

pub(super) async fn plan(options: PlanOptions<'_>) -> CliResult {
    let adoption = Adoption::read()?;
    let hosts = connect(options, &adoption).await?;
    review_plan(options, &hosts, &adoption).await.map(drop)
}

pub(super) async fn adopt(options: PlanOptions<'_>, moves: MoveOptions) -> CliResult {
    let mut journal = Journal::open()?;
    let hosts = connect(options, &journal.adoption).await?;
    journal.adoption.set_hosts(hosts.records());

    let signals = SignalGuard::default();
    let mover = Mover { hosts: &hosts, signals: &signals, timeout: moves.timeout };
    let work = async {
        continue_interrupted_run(mover, &mut journal).await?;
        let plan = review_plan(options, &hosts, &journal.adoption).await?;
        moves.consent.require("Adopt this swarm?").await?;

        begin(&hosts, &plan, &mut journal).await?;
        let ids = ensure_cluster(options, &hosts, &plan, &mut journal).await?;
        for group in &plan.groups {
            if !has_moved(group, &journal.adoption) {
                let index = prepare_group(mover, &mut journal, group, &ids, options.find_login)
                    .await
                    .map_err(|error| error.context(&group.name))?;
                mover.move_or_return(&mut journal, index, Side::Swarm).await?;
            }
        }

        pause_docker(&hosts, &mut journal).await?;
        journal.commit(|adoption| adoption.phase = Phase::Moved)
    };
    signals.run(Box::pin(work)).await?;

    announce(
        "Everything runs in Swarm. Check your services, and then run `swarm adopt finish` or \
         `swarm adopt undo`.",
    );
    Ok(())
}

async fn connect(options: PlanOptions<'_>, adoption: &Adoption) -> CliResult<SwarmHosts> {
    match adoption.phase {
        Phase::NotStarted => claim::require_unclaimed().await?,
        Phase::Finishing(_) => return Err(undo::FINISHING.into()),
        Phase::Moving | Phase::Moved | Phase::Dissolving => {}
    }

    SwarmHosts::connect(options.ssh, &adoption.hosts).await
}

/// Precedes the plan and its question, because a service may be down.
async fn continue_interrupted_run(mover: Mover<'_>, journal: &mut Journal) -> CliResult {
    if matches!(journal.adoption.phase, Phase::Dissolving) {
        return undo::dissolve(mover.hosts, journal).await;
    }

    for index in (0..journal.adoption.groups.len()).rev() {
        match journal.adoption.groups[index].state {
            GroupState::In(Side::Swarm) => {}
            GroupState::In(Side::Docker) => mover.discard(journal, index).await?,
            GroupState::MovingTo(_) => mover.move_or_return(journal, index, Side::Swarm).await?,
        }
    }
    Ok(())
}

/// Prints the plan, and fails if it needs the operator.
async fn review_plan(
    options: PlanOptions<'_>,
    hosts: &SwarmHosts,
    adoption: &Adoption,
) -> CliResult<Plan> {
    changes::check_parked_services(hosts, adoption).await?;

    let moved = adoption.moved_services();
    let mut plan =
        inventory::read_plan(options.find_login, hosts, options.choices, adoption).await?;
    let checked = cluster::check(hosts, options.cluster).await?;
    plan.remarks.blockers.extend(checked.problems);

    for group in plan.groups.iter().filter(|group| has_moved(group, adoption)) {
        for service in group.services.iter().filter(|service| !moved.contains(&service.docker_id)) {
            plan.remarks.blockers.insert(format!(
                "service {}: it is new in Docker, and belongs to services that have moved: remove \
                 it, or run `swarm adopt undo`",
                service.spec.name
            ));
        }
    }

    report::print_plan(&plan, &checked.actions)?;
    for group in
        adoption.groups.iter().filter(|group| matches!(group.state, GroupState::MovingTo(_)))
    {
        warn(&format!(
            "WARNING: the move of {} is unfinished: run `swarm adopt` or `swarm adopt undo`",
            group.name
        ));
    }

    report::refuse_blockers(&plan)?;
    Ok(plan)
}

fn has_moved(group: &Group, adoption: &Adoption) -> bool {
    let moved = adoption.moved_services();
    group.services.iter().any(|service| moved.contains(&service.docker_id))
}

async fn begin(hosts: &SwarmHosts, plan: &Plan, journal: &mut Journal) -> CliResult {
    if matches!(journal.adoption.phase, Phase::NotStarted) {
        // Another manager may have begun while the question was open.
        claim::require_unclaimed().await?;
    }

    journal.commit(|adoption| {
        adoption.phase = Phase::Moving;
        adoption.file_changes.extend(plan.remarks.file_changes().map(str::to_owned));
    })?;
    claim::ensure(hosts.local()).await?;
    recover(hosts, journal).await
}

/// Creates all but the services. Only what this call creates joins the baseline.
async fn ensure_cluster(
    options: PlanOptions<'_>,
    hosts: &SwarmHosts,
    plan: &Plan,
    journal: &mut Journal,
) -> CliResult<swarm_adopt::IdMap> {
    let earlier = if journal.adoption.baseline.is_empty() {
        [].into()
    } else {
        changes::digest_objects(hosts, &journal.adoption).await?
    };

    cluster::ensure(hosts, options.cluster).await?;
    announce("Copying the networks, secrets and configs");
    let ids = copy::copy_objects(hosts, plan).await?;

    let mut created = changes::digest_objects(hosts, &journal.adoption).await?;
    created.retain(|object, digest| earlier.get(object) != Some(digest));
    journal.commit(|adoption| adoption.baseline.extend(created))?;
    Ok(ids)
}
