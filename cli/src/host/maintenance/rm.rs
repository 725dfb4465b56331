//! `host rm`: drains, demotes, leaves and removes. The state of the node and of its host shows
//! where an interrupted run continues.

use super::cluster::{
    ELECTION_TIMEOUT, collect_checks, explain_stop, print_step, read_member, read_members,
    update_node, wait_for_quorum,
};
use super::drain::{check_drain, drain, prepare_drain, wait_for_replacements};
use super::flags::{DrainFlags, RunFlags};
use super::leave::{ENGINE_TIMEOUT, leave_swarm, require_no_running_task};
use super::login::{connect_all, is_member, log_in, read_info};
use super::quorum::{check_services, sort_primaries_last, take_next_host, wait_for_services};
use crate::cli::{Api, Cli};
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::host::context::repoint_context;
use crate::output::{print_line, warn};
use crate::wait::{require, wait_for, within};
use serde_json::Value;
use std::collections::BTreeMap;
use swarm_hosts::maintenance::{
    DrainPolicy, Member, RoleOrder, check_removal, select_members, sort_members,
};
use swarm_hosts::{Host, for_each_host};
use swarm_types::{NodeId, NodeState, REBOOT_LABEL, Role};

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Remove the node even if its host or its agent does not respond
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[command(flatten)]
    drain: DrainFlags,
    #[command(flatten)]
    run: RunFlags,
    #[arg(hide = true)]
    hosts: Vec<String>,
}

impl RmArgs {
    fn policy(&self) -> DrainPolicy {
        DrainPolicy { is_removal: true, ..self.drain.policy() }
    }
}

struct Removal {
    /// `None` if the host has left already, or if `--force` skips it.
    host: Option<Host>,
    notes: Vec<String>,
}

pub(super) async fn run(args: &RmArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.hosts)?;

    let members = read_members(cli).await?;
    let mut selected = select_members(&members, &args.hosts)?;
    sort_members(&mut selected, RoleOrder::WorkersFirst);
    let ids = Vec::from_iter(selected.iter().map(|member| member.id));
    check_removal(&members, &ids)?;

    let mut selected = sort_primaries_last(selected, cli).await?;
    if let Some((last, others)) = selected.split_last() {
        check_services(last, others, args.policy(), cli).await?;
    }

    let hosts = selected.iter().zip(connect_all(&selected).await);
    let checks = for_each_host(hosts, |(member, host)| check_host(member, host, args, cli)).await;
    let removals = collect_checks(&selected, checks)?;
    let successor = find_successor(&members, &ids, cli).await?;

    print_line("Plan:")?;
    for (member, removal) in selected.iter().zip(&removals) {
        let demote = if member.is_manager() { "demote, " } else { "" };
        let leave = if removal.host.is_some() { "leave, " } else { "" };
        print_line(&format!("  {}: drain, {demote}{leave}remove", member.name))?;
        removal.notes.iter().try_for_each(|note| print_line(&format!("    {note}")))?;
    }
    if let Some(successor) = &successor {
        print_line(&format!(
            "A context from `host add` changes to {}, whose user joins the group docker.",
            successor.name()
        ))?;
    }

    let remaining_managers =
        members.iter().filter(|other| other.is_manager() && !ids.contains(&other.id)).count();
    if selected.iter().any(Member::is_manager) && remaining_managers == 2 {
        warn("WARNING: two managers remain, and the swarm needs both. Promote or add a third one.");
    }
    if args.run.dry_run == Some(true) {
        return Ok(());
    }

    if let Some(successor) = &successor {
        repoint_context(successor, cli).await?;
    }
    let through_successor = successor.map(|host| cli.with_client(host.agent().clone()));
    let cli = through_successor.as_ref().unwrap_or(cli);

    let removals = BTreeMap::from_iter(selected.iter().map(|member| member.id).zip(removals));
    while let Some(member) = take_next_host(&mut selected, cli).await? {
        remove_host(member.id, removals[&member.id].host.as_ref(), args, cli)
            .await
            .map_err(|error| explain_stop(&member, &error))?;
    }
    Ok(())
}

async fn check_host(
    member: &Member,
    host: CliResult<Host>,
    args: &RmArgs,
    cli: &Cli,
) -> CliResult<Removal> {
    let mut removal = match observe_host(member, host).await {
        Ok(removal) => removal,
        Err(error) if args.force == Some(true) => Removal {
            host: None,
            notes: vec![
                error.to_string(),
                "run `swarm leave --force` on the host if it still exists".to_owned(),
            ],
        },
        Err(error) => {
            return Err(format!("{error}\n--force removes the node without its host").into());
        }
    };

    removal.notes.extend(check_drain(member, args.policy(), cli).await?);
    Ok(removal)
}

async fn observe_host(member: &Member, host: CliResult<Host>) -> CliResult<Removal> {
    let host = host?;
    read_info(host.agent().clone())
        .await
        .map_err(|error| error.context("the host cannot leave without its agent"))?;
    if !is_member(member, &host).await? {
        require(
            member.state != NodeState::Ready,
            format!("the node is ready, but {} is in no swarm", host.name()),
        )?;
        require_no_running_task(host.engine(), member.id).await?;
        return Ok(Removal { host: None, notes: Vec::new() });
    }

    // The check of the drain does not see the volumes of global services, of services without
    // replicas, and of removed stacks.
    let list: Value =
        within(ENGINE_TIMEOUT, Api::new(host.engine().clone()).get("/volumes")).await?;
    let names = list["Volumes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|volume| volume["Name"].as_str());
    let mut names = Vec::from_iter(names.filter(|name| !is_generated_name(name)));
    names.sort_unstable();

    let mut notes = Vec::new();
    if !names.is_empty() {
        notes.push(format!("these volumes stay on its disk: {}", names.join(", ")));
    }
    Ok(Removal { host: Some(host), notes })
}

/// Engines before 23 have no label for anonymous volumes.
fn is_generated_name(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns a remaining manager if the client is connected to a removed one.
async fn find_successor(
    members: &[Member],
    removed: &[NodeId],
    cli: &Cli,
) -> CliResult<Option<Host>> {
    let connected = cli.api.swarm_info().await?.node_id;
    if !removed.iter().any(|id| id.as_str() == connected) {
        return Ok(None);
    }

    let mut problems = vec![
        "the client is connected to a manager that is to be removed, and can log in to no other \
         one"
        .to_owned(),
    ];
    for member in
        members.iter().filter(|member| member.supports_quorum() && !removed.contains(&member.id))
    {
        match log_in(member).await {
            Ok(host) => return Ok(Some(host)),
            Err(error) => problems.push(format!("{}: {error}", member.name)),
        }
    }
    Err(problems.join("\n").into())
}

async fn remove_host(id: NodeId, host: Option<&Host>, args: &RmArgs, cli: &Cli) -> CliResult {
    let timeout = args.run.timeout();
    wait_for_quorum(id, |members, id| check_removal(members, &[id]), cli).await?;
    let member = &read_member(id, cli).await?;

    wait_for_services(member, args.policy(), timeout, cli).await?;
    let replicas = prepare_drain(member, args.policy(), cli).await?;
    // The record of an interrupted reboot would keep tasks on the node.
    drain(member, &[(REBOOT_LABEL, None)], args.policy(), timeout, cli).await?;
    wait_for_replacements(&replicas, args.policy(), timeout, cli).await?;

    if member.role == Role::Manager || member.is_manager() {
        print_step(member, "demoting")?;
        // The leader checks the quorum again.
        update_node(id, &[("Role", Role::Worker.as_str())], &[], cli).await?;
        wait_for("the demotion", timeout, async || {
            require(!read_member(id, cli).await?.is_manager(), "it is still a manager")
        })
        .await?;
    }

    if let Some(host) = host {
        print_step(member, "leaving")?;
        leave_swarm(member, host, timeout).await?;
    }

    wait_for("the removal", ELECTION_TIMEOUT, async || {
        match cli.api.client().delete(&format!("/nodes/{id}?force=1")).finish().await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    })
    .await?;
    print_step(member, "removed")
}
