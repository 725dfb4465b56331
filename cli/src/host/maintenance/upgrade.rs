//! `host upgrade`: installs a package on one host at a time. A host is finished when its units run
//! exactly the programs of the package.

use super::cluster::{
    collect_checks, ensure_healthy, explain_stop, print_step, read_members, read_unlock_request,
    wait_for_quorum,
};
use super::flags::RunFlags;
use super::login::log_in_all;
use super::programs::{Programs, UnitState};
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::CliResult;
use crate::output::{escape_control, print_line, warn};
use crate::wait::{require, wait_for};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use swarm_hosts::maintenance::{
    HostVersion, Member, check_restart, check_restarts, describe_lost_failovers, introduces_waits,
    plan_upgrade, select_members, sort_members,
};
use swarm_hosts::{Host, Package, StagedPackage, for_each_host, observe_system};
use swarm_types::{Service, Swarm};

#[derive(clap::Args, Debug)]
pub(crate) struct UpgradeArgs {
    /// A .deb, .rpm or .tar.gz, or their folder (default: the programs beside this one)
    #[arg(long, value_name = "path")]
    package: Option<PathBuf>,
    /// Accept a package that is older than the version on a host
    #[arg(long, boolean_flag())]
    allow_downgrade: Option<bool>,
    #[command(flatten)]
    run: RunFlags,
    #[arg(hide = true)]
    hosts: Vec<String>,
}

struct Upgrade {
    host: Host,
    package: StagedPackage,
    previous_version: String,
    is_finished: bool,
}

pub(super) async fn run(args: &UpgradeArgs, cli: &Cli) -> CliResult {
    let members = read_members(cli).await?;
    let mut selected = select_members(&members, &args.hosts)?;

    print_line("Checking the hosts and uploading the package.")?;
    let package = Package::locate(args.package.as_deref())?;
    let hosts = collect_checks(&selected, log_in_all(&selected).await)?;
    let checks = for_each_host(selected.iter().zip(hosts), |(member, host)| {
        check_host(member, host, &package)
    })
    .await;
    let checked = collect_checks(&selected, checks)?;
    let upgrades = BTreeMap::from_iter(selected.iter().map(|member| member.id).zip(checked));

    // Each host reads the version from its copy of the package.
    let version = &upgrades.values().next().ok_or("the swarm has no node")?.package.version;
    require(
        upgrades.values().all(|upgrade| upgrade.package.version == *version),
        "the hosts disagree on the version of the package",
    )?;

    let unselected =
        Vec::from_iter(members.iter().filter(|member| !upgrades.contains_key(&member.id)).cloned());
    let mut versions = observe_versions(&unselected).await;
    for member in &selected {
        versions.push(to_version(member, upgrades[&member.id].previous_version.clone(), true));
    }

    let order = plan_upgrade(&versions, version, args.allow_downgrade == Some(true))
        .map_err(|error| error.to_string())?;
    sort_members(&mut selected, order);
    // An interrupted upgrade comes first, because its manager may restart at any moment.
    selected.sort_by_key(|member| !upgrades[&member.id].package.is_installed);

    if introduces_waits(versions.iter().map(|host| host.version.as_str()), version) {
        print_lost_failovers(members.len(), cli).await?;
    }

    print_line("Plan:")?;
    for member in &selected {
        print_line(&format!("  {}: {}", member.name, describe(&upgrades[&member.id])))?;
    }

    selected.retain(|member| !upgrades[&member.id].is_finished);
    check_restarts(&members, &selected)?;
    let managers = members.iter().filter(|member| member.is_manager()).count();
    if selected.iter().any(Member::is_manager) && managers < 3 {
        print_line("With fewer than three managers, writes pause while one restarts.")?;
    }
    if args.run.dry_run == Some(true) {
        return Ok(());
    }

    for member in &selected {
        upgrade_host(member, &upgrades[&member.id], args.run.timeout(), cli)
            .await
            .map_err(|error| explain_stop(member, &error))?;
    }
    Ok(())
}

async fn print_lost_failovers(node_count: usize, cli: &Cli) -> CliResult {
    // With this default, each service without a label waits already.
    let swarm: Swarm = cli.api.get("/swarm").await?;
    if swarm.spec.sticky_volumes == Some(true) {
        return Ok(());
    }

    let services: Vec<Service> = cli.api.get("/services").await?;
    let specs = Vec::from_iter(services.iter().map(|service| &service.spec));
    // A deployer chooses the sources of its mounts, and must not add a line.
    describe_lost_failovers(&specs, node_count)
        .iter()
        .try_for_each(|line| print_line(&escape_control(&line.replace('\n', " "))))
}

async fn check_host(member: &Member, host: Host, package: &Package) -> CliResult<Upgrade> {
    let facts = observe_system(&host).await?;
    require(
        facts.has_systemd && facts.installation.is_some(),
        "Swarm does not run from a package under systemd; upgrade it by hand",
    )?;

    let programs = Programs::observe(&host).await?;
    let package = package.stage(&host, &facts).await?;
    let is_finished =
        package.is_installed && member.is_healthy() && check_units(member, &programs).is_ok();
    Ok(Upgrade { host, package, previous_version: programs.version, is_finished })
}

/// Reads the versions of the hosts that are not upgraded. A lost host must not prevent the upgrade
/// of the others.
async fn observe_versions(members: &[Member]) -> Vec<HostVersion> {
    let observed =
        for_each_host(log_in_all(members).await, async |host| Programs::observe(&host?).await)
            .await;

    let mut versions = Vec::new();
    for (member, programs) in members.iter().zip(observed) {
        match programs {
            Ok(programs) => versions.push(to_version(member, programs.version, false)),
            Err(error) => {
                warn(&format!("WARNING: the version of {} is not checked: {error}", member.name))
            }
        }
    }
    versions
}

fn to_version(member: &Member, version: String, is_selected: bool) -> HostVersion {
    HostVersion { name: member.name.clone(), version, is_manager: member.is_manager(), is_selected }
}

fn describe(Upgrade { package, previous_version, is_finished, .. }: &Upgrade) -> String {
    let version = &package.version;
    match (is_finished, package.is_installed) {
        (true, _) => format!("already runs this build of {version}"),
        (false, true) => format!("finish the upgrade to {version}"),
        (false, false) if version == previous_version => {
            format!("install another build of {version}")
        }
        (false, false) => format!("replace {previous_version} with {version}"),
    }
}

async fn upgrade_host(
    member: &Member,
    Upgrade { host, package, .. }: &Upgrade,
    timeout: Duration,
    cli: &Cli,
) -> CliResult {
    wait_for_quorum(member.id, check_restart, cli).await?;
    let unlock_request = read_unlock_request(member, cli).await?;

    print_step(member, "installing")?;
    package.install().await?;
    let programs = Programs::observe(host).await?;
    // A host may forbid packages to restart services.
    if programs.agent != UnitState::RunsInstalledProgram {
        host.run("systemctl restart swarm-agent.service").await?;
    }

    // The agent restarts its manager, except under autolock.
    if unlock_request.is_some() && programs.manager == UnitState::RunsReplacedProgram {
        wait_for("the agent", timeout, async || {
            ensure_healthy(member, host, unlock_request.as_ref(), cli).await
        })
        .await?;
        wait_for_quorum(member.id, check_restart, cli).await?;
        print_step(member, "restarting and unlocking the manager")?;
        host.run("systemctl restart swarm-manager.service").await?;
    }

    wait_for("the new programs", timeout, async || {
        let units = check_units(member, &Programs::observe(host).await?);
        ensure_healthy(member, host, unlock_request.as_ref(), cli).await.and(units)
    })
    .await?;
    print_step(member, &format!("runs {}", package.version))
}

fn check_units(member: &Member, programs: &Programs) -> CliResult {
    require(
        programs.agent == UnitState::RunsInstalledProgram,
        "the new agent does not run; see `journalctl -u swarm-agent`",
    )?;
    require(
        !member.is_manager() || programs.manager == UnitState::RunsInstalledProgram,
        "the new manager does not run; see `swarm doctor`",
    )
}
