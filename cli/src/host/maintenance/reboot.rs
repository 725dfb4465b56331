//! `host reboot`: drains and reboots one host at a time. The node's [`RebootRecord`] shows where an
//! interrupted run continues.

use super::cluster::{
    collect_checks, ensure_healthy, explain_stop, print_step, read_member, read_members,
    read_unlock_request, update_node, wait_for_quorum,
};
use super::drain::{
    check_drain, drain, prepare_drain, read_former_replicas, wait_for_kept_containers,
    wait_for_replacements,
};
use super::flags::{DrainFlags, RunFlags};
use super::login::{log_in, log_in_all};
use super::programs::{BOOT_ID_FILE, Programs};
use super::quorum::{check_services, sort_primaries_last, take_next_host, wait_for_services};
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::wait::{require, wait_for};
use std::time::Duration;
use swarm_files::beneath::read_input_text;
use swarm_hosts::maintenance::{
    DrainPolicy, Member, RebootRecord, RoleOrder, check_restart, check_restarts, select_members,
    sort_members,
};
use swarm_hosts::{Host, for_each_host};
use swarm_types::{Availability, NodeId, REBOOT_LABEL};

/// The timer lets the script report its result before sshd stops. A repeated run may find the host
/// already shutting down.
const REBOOT_SCRIPT: &str = r#"systemd-run --quiet --on-active=2 --timer-property=AccuracySec=100ms systemctl reboot ||
    [ "$(systemctl is-system-running)" = stopping ]"#;
/// At its shutdown, dockerd gives each kept container its stop grace period, and bounds its own
/// wait. systemd would kill it after 90 s. The reboot removes this file.
const ENGINE_TIMEOUT_SCRIPT: &str = r"directory=/run/systemd/system/docker.service.d
mkdir -p $directory
printf '[Service]\nTimeoutStopSec=infinity\n' >$directory/swarm-reboot.conf
systemctl daemon-reload";
/// `ufw limit` blocks a client after six connections in 30 seconds.
const LOGIN_INTERVAL: Duration = Duration::from_secs(7);

#[derive(clap::Args, Debug)]
pub(crate) struct RebootArgs {
    /// Reboot all hosts
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    #[command(flatten)]
    drain: DrainFlags,
    #[command(flatten)]
    run: RunFlags,
    #[arg(hide = true)]
    hosts: Vec<String>,
}

impl RebootArgs {
    fn policy(&self, member: &Member) -> DrainPolicy {
        DrainPolicy {
            is_temporary: final_availability(member) != Availability::Drain,
            is_reactivated: final_availability(member) == Availability::Active,
            ..self.drain.policy()
        }
    }
}

pub(super) async fn run(args: &RebootArgs, cli: &Cli) -> CliResult {
    if args.hosts.is_empty() != (args.all == Some(true)) {
        return Err(CliError::flags("either name the hosts to reboot, or use --all"));
    }

    let members = read_members(cli).await?;
    let selected = select_members(&members, &args.hosts)?;
    let is_resumed = selected.iter().any(RebootRecord::is_started);
    let is_done =
        |member: &Member| is_resumed && RebootRecord::of(member) == Some(RebootRecord::Done);
    let (done, mut pending): (Vec<_>, Vec<_>) = selected.iter().cloned().partition(is_done);

    sort_members(&mut pending, RoleOrder::WorkersFirst);
    // Unfinished reboots come first, in the order that `check_other_reboots` allows.
    pending.sort_by_key(|member| {
        if !RebootRecord::is_started(member) {
            return (true, None);
        }
        let is_undrained = member.availability != Availability::Drain;
        (false, Some((member.supports_quorum(), is_undrained, member.id)))
    });
    let mut pending = sort_primaries_last(pending, cli).await?;
    check_restarts(&members, &pending)?;

    let hosts = log_in_all(&pending).await;
    let checks = for_each_host(pending.iter().zip(&hosts), |(member, host)| {
        check_host(member, host, &members, is_resumed, args, cli)
    })
    .await;
    let notes = collect_checks(&pending, checks)?;

    print_line("Plan:")?;
    for member in &done {
        print_line(&format!("  {}: already rebooted by the unfinished run", member.name))?;
    }
    for (member, notes) in pending.iter().zip(notes) {
        let steps =
            if RebootRecord::is_started(member) { "finish the reboot" } else { "drain, reboot" };
        print_line(&format!(
            "  {}: {steps}, set the availability to {}",
            member.name,
            final_availability(member)
        ))?;
        notes.iter().try_for_each(|note| print_line(&format!("    {note}")))?;
    }
    if args.run.dry_run == Some(true) {
        return Ok(());
    }

    // After an interruption, the record of an earlier run would make this run skip a host.
    let stale =
        pending.iter().filter(|member| RebootRecord::of(member) == Some(RebootRecord::Done));
    remove_records(stale, cli).await?;

    while let Some(member) = take_next_host(&mut pending, cli).await? {
        reboot_host(member.id, args, cli).await.map_err(|error| explain_stop(&member, &error))?;
    }
    remove_records(selected.iter(), cli).await
}

/// An operator who has ended the drain of an unfinished reboot overrides its record.
fn final_availability(member: &Member) -> Availability {
    match RebootRecord::of(member) {
        Some(RebootRecord::Started { availability, .. })
            if member.availability == Availability::Drain =>
        {
            availability
        }
        _ => member.availability,
    }
}

/// Returns the notes for the plan.
async fn check_host(
    member: &Member,
    host: &CliResult<Host>,
    members: &[Member],
    is_resumed: bool,
    args: &RebootArgs,
    cli: &Cli,
) -> CliResult<Vec<String>> {
    let host = match host {
        Ok(host) => host,
        // The wait for the host reports the error if it lasts.
        Err(_) if RebootRecord::is_started(member) => {
            return Ok(vec!["the host is not back yet".to_owned()]);
        }
        Err(error) => return Err(error.clone()),
    };

    let programs = Programs::observe(host).await?;
    if has_rebooted(member, &programs.boot_id) {
        return Ok(Vec::new());
    }

    let is_this_machine =
        read_input_text(BOOT_ID_FILE).is_ok_and(|id| id.trim() == programs.boot_id);
    require(!is_this_machine, "the reboot would end this command; run it on another machine")?;
    require(
        programs.starts_at_boot,
        "the agent would not start after the reboot; run `systemctl enable swarm-agent` on the \
         host",
    )?;

    let policy = args.policy(member);
    // The unfinished reboot comes first, and brings its members back.
    if !is_resumed {
        check_services(member, &[], policy, cli).await?;
    }

    let mut notes = check_drain(member, policy, cli).await?;
    let managers = members.iter().filter(|other| other.is_manager()).count();
    if member.is_manager() && managers < 3 {
        let effect =
            "with fewer than three managers, the swarm has no leader until the host is back";
        require(policy.allow_downtime, format!("{effect}; use --allow-downtime"))?;
        notes.push(effect.to_owned());
    }
    Ok(notes)
}

/// Whether the host has booted since an unfinished run wrote its record.
fn has_rebooted(member: &Member, current_boot: &str) -> bool {
    match RebootRecord::of(member) {
        Some(RebootRecord::Started { boot_id, .. }) => boot_id != current_boot,
        _ => false,
    }
}

async fn reboot_host(id: NodeId, args: &RebootArgs, cli: &Cli) -> CliResult {
    let timeout = args.run.timeout();
    wait_for_quorum(id, check_restart, cli).await?;
    let member = &read_member(id, cli).await?;
    let policy = args.policy(member);
    let unlock_request = read_unlock_request(member, cli).await?;
    let (mut host, current_boot) = wait_for_login(member, None, timeout).await?;

    let mut replicas = Vec::new();
    if !has_rebooted(member, &current_boot) {
        wait_for_services(member, policy, timeout, cli).await?;
        replicas = prepare_drain(member, policy, cli).await?;
        let record = RebootRecord::Started {
            availability: final_availability(member),
            boot_id: current_boot.clone(),
        };
        wait_for_quorum(id, check_restart, cli).await?;
        if RebootRecord::is_started(member) && member.availability != Availability::Drain {
            // The manager takes a drain that brings no new record for the operator's.
            remove_records(std::iter::once(member), cli).await?;
        }
        drain(member, &[(REBOOT_LABEL, Some(record.to_string()))], policy, timeout, cli).await?;

        // A member that keeps its container stops only now, and the managers cannot hold that.
        let unmoved = DrainPolicy { move_volumes: false, ..policy };
        wait_for_services(member, unmoved, timeout, cli).await?;
        wait_for_quorum(id, check_restart, cli).await?;
        let requested = host.run(&format!("{ENGINE_TIMEOUT_SCRIPT}\n{REBOOT_SCRIPT}")).await;
        // The interrupted run may have requested the reboot, which then closes this connection.
        match requested {
            Ok(_) => print_step(member, "rebooting")?,
            Err(error) if RebootRecord::is_started(member) => {
                print_step(member, &format!("may be rebooting already: {error}"))?
            }
            Err(error) => return Err(error.into()),
        }

        drop(host);
        (host, _) = wait_for_login(member, Some(&current_boot), timeout).await?;
    }

    wait_for("the node", timeout, async || {
        ensure_healthy(member, &host, unlock_request.as_ref(), cli).await
    })
    .await?;
    update_node(id, &[("Availability", final_availability(member).as_str())], &[], cli).await?;

    if RebootRecord::is_started(member) {
        replicas.extend(read_former_replicas(member, cli).await?);
    }
    wait_for_kept_containers(member, &host, timeout, cli).await?;
    wait_for_replacements(&replicas, policy, timeout, cli).await?;

    update_node(id, &[], &[(REBOOT_LABEL, Some(RebootRecord::Done.to_string()))], cli).await?;
    print_step(member, "rebooted")
}

/// Returns the host and its boot id, which differs from `old_boot`.
async fn wait_for_login(
    member: &Member,
    old_boot: Option<&str>,
    timeout: Duration,
) -> CliResult<(Host, String)> {
    let mut has_logged_in = old_boot.is_some();
    wait_for("the host", timeout, async || {
        if std::mem::replace(&mut has_logged_in, true) {
            tokio::time::sleep(LOGIN_INTERVAL).await;
        }

        let host = log_in(member).await?;
        let boot_id = Programs::observe(&host).await?.boot_id;
        require(old_boot != Some(&boot_id), "it has not shut down")?;
        Ok((host, boot_id))
    })
    .await
}

async fn remove_records(members: impl Iterator<Item = &Member>, cli: &Cli) -> CliResult {
    for member in members {
        update_node(member.id, &[], &[(REBOOT_LABEL, None)], cli).await?;
    }
    Ok(())
}
