//! `host add`: installs Swarm on hosts and makes them nodes. It keeps no journal: each run plans
//! from the state of the hosts.

mod flags;
mod plan;
mod target;

pub(super) use flags::{AddArgs, EXAMPLES};

use super::context::{ContextState, grant_socket_access, write_context};
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::doctor;
use crate::error::{CliError, CliResult};
use crate::output::{escape_control, print, print_line, warn};
use plan::{ContextPlan, HostPlan, Plan, build_plan};
use swarm_console::progress::hosts::Progress;
use swarm_hosts::{
    Candidate, ensure_ready_with_labels, for_each_host, init_swarm, join_swarm,
    observe_engine_caveats,
};
use swarm_types::Role;
use target::TargetSwarm;

pub(super) async fn run(args: &AddArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.hosts)?;
    let destinations = args.destinations()?;

    print_line("Checking the hosts.")?;
    let plan = build_plan(&destinations, args, cli)
        .await
        .map_err(|error| format!("{error}\nNo host was changed."))?;
    print(&escape_control(&plan.render()))?;

    let Plan { target, hosts, context, is_encrypted } = plan;
    for member in hosts.iter().filter(|host| host.node.is_some()) {
        let Candidate { host, role, .. } = &member.checked.candidate;
        if args.role.is_some_and(|requested| requested != *role) {
            warn(&format!(
                "WARNING: {} stays a {role}. `swarm node update --role` changes the role of a \
                 member.",
                host.name()
            ));
        }
    }
    name_engine_caveats(&hosts).await;
    if args.dry_run == Some(true) {
        return Ok(());
    }

    print_line("")?;
    // The context comes first. After an interruption it keeps a run with other hosts from creating
    // a second swarm.
    if let Some(context) = &context
        && context.state.is_none()
    {
        write_context(&context.name, &context.destination, ContextState::Pending, cli)?;
    }

    let target = add_hosts(&hosts, target, is_encrypted, context.as_ref(), cli)
        .await
        .map_err(|error| format!("{error}\nRun the command again to continue."))?;
    // The hosts remove their copies of the package.
    drop(hosts);

    print_line("")?;
    let health = doctor::check_cluster(&target.api).await;
    if let Some(context) = context.filter(|context| context.name != cli.context) {
        print_line(&format!(
            "\nTo use this swarm with swarm and docker, run:\n\n    export DOCKER_CONTEXT={}",
            context.name
        ))?;
    }

    health.map_err(|error| {
        format!("{error}\nThe hosts are in the swarm, but `swarm doctor` fails.")
            .trim_start()
            .into()
    })
}

/// A file that dockerd has not read yet may be invalid, and does not keep its host out.
async fn name_engine_caveats(hosts: &[HostPlan]) {
    let observed =
        for_each_host(hosts, async |plan| observe_engine_caveats(&plan.checked.candidate).await);

    for (plan, caveats) in hosts.iter().zip(observed.await) {
        let host = plan.checked.candidate.host.name();
        match caveats {
            Ok(caveats) => {
                for caveat in caveats {
                    let level = if caveat.is_harmful { "WARNING" } else { "NOTE" };
                    warn(&format!("{level}: {host}: {caveat}. {}.", caveat.advice));
                }
            }
            Err(error) => warn(&escape_control(&format!("WARNING: {error}"))),
        }
    }
}

/// A host that fails does not stop the others, unless it was to create the swarm.
async fn add_hosts(
    hosts: &[HostPlan],
    target: Option<TargetSwarm>,
    is_encrypted: bool,
    context: Option<&ContextPlan>,
    cli: &Cli,
) -> CliResult<TargetSwarm> {
    let progress = &Progress::new(hosts.iter().map(|plan| plan.checked.candidate.host.name()));
    let record_failure =
        |plan: &HostPlan| progress.set(plan.checked.candidate.host.name(), "failed");

    let installed = for_each_host(hosts, async |plan| {
        install(plan, progress).await.inspect_err(|_| record_failure(plan)).map(|()| plan)
    });
    let mut installed = installed.await;

    let target = match target {
        Some(target) => target,
        None => {
            let created = match installed.remove(0) {
                Ok(first) => create_swarm(first, is_encrypted, progress).await,
                Err(error) => Err(error),
            };
            match created {
                Ok(target) => target,
                Err(error) => {
                    record_failure(&hosts[0]);
                    let errors =
                        [error].into_iter().chain(installed.into_iter().filter_map(Result::err));
                    return Err(
                        CliError::join(errors.collect()).expect_err("the list has an error")
                    );
                }
            }
        }
    };

    if let Some(context) = context
        && context.state != Some(ContextState::Established)
    {
        write_context(&context.name, &context.destination, ContextState::Established, cli)?;
    }

    let joined = for_each_host(installed, async |plan| {
        let plan = plan?;
        join(plan, &target, progress).await.inspect_err(|_| record_failure(plan))
    });
    CliError::join(joined.await.into_iter().filter_map(Result::err).collect())?;
    Ok(target)
}

async fn install(plan: &HostPlan, progress: &Progress) -> CliResult {
    let host = &plan.checked.candidate.host;
    plan.checked.ensure_installed(|text| progress.set(host.name(), text)).await?;
    if plan.context_user.is_some() {
        grant_socket_access(host).await?;
    }
    Ok(())
}

async fn create_swarm(
    plan: &HostPlan,
    is_encrypted: bool,
    progress: &Progress,
) -> CliResult<TargetSwarm> {
    let Candidate { host, address, .. } = &plan.checked.candidate;
    progress.set(host.name(), "creating the swarm");
    let node_id = init_swarm(host, *address, is_encrypted).await?;
    ensure_ready_with_labels(host.agent(), node_id, &plan.missing_labels).await?;
    progress.set(host.name(), "ready as a manager");

    TargetSwarm::of_manager(host).await
}

async fn join(plan: &HostPlan, target: &TargetSwarm, progress: &Progress) -> CliResult {
    let Candidate { host, address, role, .. } = &plan.checked.candidate;
    let node_id = if let Some(node) = &plan.node {
        node.id
    } else {
        progress.set(host.name(), "joining");
        let token =
            if *role == Role::Manager { &target.tokens.manager } else { &target.tokens.worker };
        let id = join_swarm(host, *address, &target.manager_addresses(), token).await?;
        if target.nodes.iter().any(|node| node.id == id) {
            return Err(host.error(format!("it reports the id of the existing node {id}")).into());
        }
        id
    };

    let ready = ensure_ready_with_labels(target.api.client(), node_id, &plan.missing_labels).await;
    ready.map_err(|error| host.error(error))?;
    progress.set(host.name(), &format!("ready as a {role}"));
    Ok(())
}
