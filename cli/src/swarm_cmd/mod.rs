//! The cluster commands: `init`, `join`, `join-token`, `leave`, `update`, `ca`, `unlock`,
//! `unlock-key`, `restore` and `reconnect`.

mod autolock_warning;
mod ca;
mod external_ca;
mod flags;
mod proxy_flags;
mod reconnect;
mod restore;
mod stored_spec;
mod unlock;

pub(crate) use flags::on_or_off;

pub(crate) use proxy_flags::parse_subnet;
pub(crate) use reconnect::{ReconnectArgs, reconnect};
pub(crate) use restore::{RestoreArgs, restore};

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, values};
use crate::command_line::{Invocation, PositionalArgs};
use crate::doctor::warn_of_setup_problems;
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line, warn};
use crate::query::escape;
use crate::settings::{Setting, wait_until_applied};
use autolock_warning::{AutolockChange, warn_of_lagging_managers};
use ca::CaArgs;
use flags::{NodeFlags, Pools, SpecFlags};
use stored_spec::stored_spec;
use swarm_types::{
    InitRequest, JoinRequest, Node, NodeId, NodeState, Role, STALE_PROXY_WARNING, Swarm, SwarmSpec,
};
use unlock::{UnlockKeyArgs, print_unlock_instructions};

const API_HINT: &str = "The API port is on. Run 'swarm ui' for the web UI, or 'swarm user \
    create' to give a user access.";
const PROXY_HINT: &str =
    "The proxy is on. Run 'swarm route ls' to see its routes and certificates.";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum SwarmCommand {
    /// Display and rotate the root CA
    #[command(override_usage = "[OPTIONS]")]
    Ca(CaArgs),
    /// Initialize a swarm
    #[command(override_usage = "[OPTIONS]")]
    Init(Box<InitArgs>),
    /// Join a swarm as a node and/or manager
    #[command(override_usage = "[OPTIONS] HOST:PORT")]
    Join(JoinArgs),
    /// Manage join tokens
    #[command(override_usage = "[OPTIONS] (worker|manager)")]
    JoinToken(JoinTokenArgs),
    /// Leave the swarm
    #[command(override_usage = "[OPTIONS]")]
    Leave(LeaveArgs),
    /// Unlock swarm
    #[command(override_usage = "")]
    Unlock(PositionalArgs),
    /// Manage the unlock key
    #[command(override_usage = "[OPTIONS]")]
    UnlockKey(UnlockKeyArgs),
    /// Update the swarm
    #[command(override_usage = "[OPTIONS]")]
    Update(Box<UpdateArgs>),
}

#[derive(clap::Args, Debug)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Port number to use for data path traffic (1024 - 49151). If no value is set or is set to 0,
    /// the default port (4789) is used
    #[arg(long, value_name = "uint32", value_parser = values::uint32)]
    data_path_port: Option<u32>,
    /// Default address pool in CIDR format
    #[arg(long, value_name = "ipNetSlice", value_parser = flags::pools)]
    default_addr_pool: Vec<Pools>,
    /// Default address pool subnet mask length (default 24)
    #[arg(long, value_name = "uint32", value_parser = values::uint32)]
    default_addr_pool_mask_length: Option<u32>,
    /// Force create a new cluster from current state
    #[arg(long, boolean_flag())]
    force_new_cluster: Option<bool>,
    #[command(flatten)]
    spec: SpecFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct JoinArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Token for entry into the swarm
    #[arg(long, value_name = "string")]
    token: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct JoinTokenArgs {
    /// Rotate join token
    #[arg(long, boolean_flag())]
    rotate: Option<bool>,
    /// Only display token
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct LeaveArgs {
    /// Force this node to leave the swarm, ignoring warnings
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct UpdateArgs {
    /// Exit immediately instead of waiting for the nodes to apply the settings
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Remove an imported middleware, transport or TLS option, such as "auth@file"
    #[arg(long, value_name = "list")]
    proxy_import_rm: Vec<String>,
    #[command(flatten)]
    spec: SpecFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(command: SwarmCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        SwarmCommand::Ca(args) => ca::run(&args, invocation, cli).await,
        SwarmCommand::Init(args) => init(&args, invocation, cli).await,
        SwarmCommand::Join(args) => join(args, invocation, cli).await,
        SwarmCommand::JoinToken(args) => join_token(&args, invocation, cli).await,
        SwarmCommand::Leave(args) => leave(&args, invocation, cli).await,
        SwarmCommand::Unlock(args) => unlock::unlock(&args, invocation, cli).await,
        SwarmCommand::UnlockKey(args) => unlock::unlock_key(&args, invocation, cli).await,
        SwarmCommand::Update(args) => update(&args, invocation, cli).await,
    }
}

fn token_for(role: Role, swarm: Swarm) -> String {
    let tokens = swarm.join_tokens.unwrap_or_default();
    match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    }
}

fn init_request(args: &InitArgs) -> CliResult<InitRequest> {
    let mut spec = SwarmSpec::default();
    args.spec.merge(&mut spec, "");

    Ok(InitRequest {
        listen_addr: args.node.listen_addr(),
        advertise_addr: args.node.advertise_addr.clone().unwrap_or_default(),
        data_path_addr: args.node.data_path_addr.clone().unwrap_or_default(),
        data_path_port: args.data_path_port.unwrap_or_default(),
        default_addr_pool: args
            .default_addr_pool
            .iter()
            .flat_map(|pools| pools.0.iter().cloned())
            .collect(),
        subnet_size: args.default_addr_pool_mask_length.unwrap_or(24),
        force_new_cluster: args.force_new_cluster.unwrap_or_default(),
        auto_lock_managers: args.spec.autolock.unwrap_or_default(),
        availability: args.node.availability()?,
        spec,
    })
}

async fn init(args: &InitArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let request = init_request(args)?;

    let has_network_flags = args.data_path_port.is_some()
        || !args.default_addr_pool.is_empty()
        || args.default_addr_pool_mask_length.is_some();
    let has_settings = has_network_flags
        || args.node.availability.is_some()
        || request.spec != SwarmSpec::default();
    if request.force_new_cluster && has_settings {
        crate::output::warn(
            "WARNING: --force-new-cluster keeps the settings of the swarm, and ignores all flags \
             except the addresses of this node",
        );
    }

    let node: NodeId =
        cli.api.post("/swarm/init", &request).await.map_err(suggest_advertise_addr)?;

    print(&format!("Swarm initialized: current node ({node}) is now a manager.\n\n"))?;
    print_first_manager_instructions(cli, &node).await?;
    if !request.force_new_cluster {
        print_hints(&args.spec)?;
    }
    if request.auto_lock_managers {
        print_unlock_instructions(cli).await?;
    }

    warn_of_setup_problems(cli).await;
    if request.force_new_cluster {
        let commands = "`swarm join-token --rotate`, `node rm` and `stack revoke`";
        restore::warn_of_lost_revocations(cli, commands).await
    } else {
        confirm_encryption(&args.spec, cli).await?;
        wait_until_applied(&args.spec.list_node_settings(), cli).await
    }
}

/// A manager of Docker ignores `--encrypt`, and applies the other flags. Call this last, so that
/// the operator still gets a new unlock key.
async fn confirm_encryption(flags: &SpecFlags, cli: &Cli) -> CliResult {
    if flags.encrypt != Some(true) {
        return Ok(());
    }

    let swarm: Swarm = cli.api.get("/swarm").await?;
    if swarm.spec.encrypt_data_path != Some(true) {
        return Err("encryption stays off, because Docker's swarm has no --encrypt".into());
    }
    Ok(())
}

/// Names the next step for each feature that the flags turn on.
fn print_hints(flags: &SpecFlags) -> CliResult {
    if flags.proxy.enables_proxy() {
        print_line(PROXY_HINT)?;
    }
    if flags.api == Some(true) {
        print_line(API_HINT)?;
    }
    Ok(())
}

fn suggest_advertise_addr(error: CliError) -> CliError {
    let text = error.to_string();
    let causes =
        ["could not choose an IP address to advertise", "could not find the system's IP address"];
    if causes.iter().any(|cause| text.contains(cause)) {
        CliError::new(format!("{text} - specify one with --advertise-addr"))
    } else {
        error
    }
}

/// Prints how to add workers and managers to a swarm whose only manager is `node`.
async fn print_first_manager_instructions(cli: &Cli, node: &NodeId) -> CliResult {
    print_join_instructions(cli, node.as_str(), Role::Worker).await?;
    print_line(
        "To add a manager to this swarm, run 'swarm join-token manager' and follow the \
         instructions.",
    )
}

async fn join(args: JoinArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let remote = invocation.one_arg(&args.args)?.to_owned();
    let request = JoinRequest {
        listen_addr: args.node.listen_addr(),
        advertise_addr: args.node.advertise_addr.clone().unwrap_or_default(),
        data_path_addr: args.node.data_path_addr.clone().unwrap_or_default(),
        remote_addrs: vec![remote],
        join_token: args.token.unwrap_or_default(),
        availability: args.node.availability()?,
    };
    cli.api.post_empty("/swarm/join", Some(&request)).await?;

    let info = cli.api.swarm_info().await?;
    let role = if info.control_available { "manager" } else { "worker" };
    print_line(&format!("This node joined a swarm as a {role}."))?;
    warn_of_setup_problems(cli).await;
    Ok(())
}

async fn join_token(args: &JoinTokenArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let role = match invocation.one_arg(&args.args)? {
        "worker" => Role::Worker,
        "manager" => Role::Manager,
        other => return Err(CliError::new(format!("unknown role {other}"))),
    };
    let quiet = args.quiet.unwrap_or_default();

    if args.rotate.unwrap_or_default() {
        let rotate = match role {
            Role::Worker => "rotateWorkerToken",
            Role::Manager => "rotateManagerToken",
        };
        let (version, spec) = stored_spec(cli).await?;
        let path = format!("/swarm/update?version={}&{rotate}=true", version.index);
        cli.api.post_empty(&path, Some(&spec)).await?;
        if !quiet {
            print(&format!("Successfully rotated {} join token.\n\n", role.as_str()))?;
        }
    }

    if quiet {
        let swarm: Swarm = cli.api.get("/swarm").await?;
        return print_line(&token_for(role, swarm));
    }

    let info = cli.api.swarm_info().await?;
    print_join_instructions(cli, &info.node_id, role).await
}

/// Prints the join command if `node` is a manager.
async fn print_join_instructions(cli: &Cli, node: &str, role: Role) -> CliResult {
    let node: Node = cli.api.get(&format!("/nodes/{}", escape(node))).await?;
    let swarm: Swarm = cli.api.get("/swarm").await?;
    let Some(manager) = node.manager_status else {
        return Ok(());
    };
    print(&join_instructions(role, &token_for(role, swarm), &manager.addr))
}

fn join_instructions(role: Role, token: &str, address: &str) -> String {
    format!(
        "To add a {} to this swarm, run the following command:\n\n    swarm join --token {token} \
         {address}\n\n",
        role.as_str()
    )
}

async fn leave(args: &LeaveArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let path = if args.force.unwrap_or_default() { "/swarm/leave?force=1" } else { "/swarm/leave" };
    cli.api.post_empty(path, None::<&()>).await?;
    print_line("Node left the swarm.")
}

async fn update(args: &UpdateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    if !invocation.has_flags {
        return print(&invocation.help);
    }

    let swarm: Swarm = cli.api.get("/swarm").await?;
    let (version, raw) = stored_spec(cli).await?;
    let mut spec = swarm.spec.clone();
    args.spec.merge(&mut spec, &swarm.tls_info.trust_root);
    for name in &args.proxy_import_rm {
        let is_removed = spec
            .proxy
            .as_mut()
            .is_some_and(|proxy| proxy.remove_definition(&name.to_ascii_lowercase()));
        if !is_removed {
            return Err(format!(
                "the proxy has not imported {name}; a name ends with @file or @swarm"
            )
            .into());
        }
    }

    // Docker's response to the update has no field for warnings.
    if spec.proxy != swarm.spec.proxy {
        warn_of_stale_proxy(cli).await?;
    }

    let body = crate::json_patch::apply_changes(raw, &swarm.spec, &spec)?;
    cli.api.post_empty(&format!("/swarm/update?version={}", version.index), Some(&body)).await?;

    print_line("Swarm updated.")?;

    let was_locked = swarm.spec.encryption_config.auto_lock_managers;
    match (was_locked, args.spec.autolock) {
        (false, Some(true)) => {
            print_unlock_instructions(cli).await?;
            warn_of_lagging_managers(AutolockChange::Enable, cli).await;
        }
        (true, Some(false)) => warn_of_lagging_managers(AutolockChange::Disable, cli).await,
        _ => {}
    }

    confirm_encryption(&args.spec, cli).await?;

    if !args.detach.unwrap_or_default() && !loses_address(&swarm.spec, &spec, cli) {
        let mut settings = args.spec.list_node_settings();
        if !args.proxy_import_rm.is_empty() {
            settings.push(Setting::Proxy);
        }
        wait_until_applied(&settings, cli).await?;
    }

    print_hints(&args.spec)
}

/// Whether the change takes away the port or the name through which this client reaches the swarm.
/// The client cannot tell that from an outage.
fn loses_address(old: &SwarmSpec, new: &SwarmSpec, cli: &Cli) -> bool {
    let Some(address) = &cli.tls_address else { return false };
    let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);

    let loses_name = is_ui_host(old, host) && !is_ui_host(new, host);
    loses_name || api_port(old) != api_port(new)
}

fn is_ui_host(spec: &SwarmSpec, host: &str) -> bool {
    spec.api.as_ref().is_some_and(|api| api.ui_host.eq_ignore_ascii_case(host))
}

fn api_port(spec: &SwarmSpec) -> Option<u16> {
    spec.api.as_ref().filter(|api| api.enabled).map(|api| api.port)
}

async fn warn_of_stale_proxy(cli: &Cli) -> CliResult {
    let nodes: Vec<Node> = cli.api.get("/nodes").await?;

    if nodes.iter().any(|node| node.status.state == NodeState::Down) {
        warn(&format!("WARNING: {STALE_PROXY_WARNING}"));
    }
    Ok(())
}
