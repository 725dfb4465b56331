//! `restore`: starts a swarm from a backup file, or from the target of its backups.

use super::flags::NodeFlags;
use super::unlock::print_unlock_instructions;
use super::{print_first_manager_instructions, suggest_advertise_addr};
use crate::backup::{self, DecryptionFlags};
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::{print, warn};
use swarm_client::paths;
use swarm_types::access::{SsoListing, User};
use swarm_types::{Node, NodeId, Swarm, backups::ClusterRestore};

const CUT_OFF_HOST: &str = "A host that is only cut off keeps its tasks, and a database there may \
    still accept writes: switch it off.";

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    decryption: DecryptionFlags,
    /// Use the newest state until this time (e.g. "2026-01-02T13:23:37Z", or "24h" for a day ago)
    #[arg(long, value_name = "time")]
    at: Option<String>,
    /// Open the backups at the URL with the key in this file
    #[arg(long, value_name = "file", conflicts_with_all = ["passphrase_file", "identity"])]
    key_file: Option<String>,
    /// Start a separate copy that contacts no original node and changes no backup
    #[arg(long)]
    rehearsal: bool,
    /// The former nodes are lost: restore their data at once, and take over the target of the backups
    #[arg(long)]
    hosts_gone: bool,
    /// Start this stack in the rehearsal
    #[arg(long, value_name = "list")]
    stack: Vec<String>,
    #[command(flatten)]
    node: NodeFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn restore(args: &RestoreArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let path = invocation.one_arg(&args.args)?;
    let listen_addr = args.node.listen_addr();
    let mut query = vec![
        ("ListenAddr", listen_addr.as_str()),
        ("AdvertiseAddr", args.node.advertise_addr.as_deref().unwrap_or_default()),
        ("DataPathAddr", args.node.data_path_addr.as_deref().unwrap_or_default()),
        ("Availability", args.node.availability()?.as_str()),
    ];
    if args.hosts_gone {
        query.push(("HostsGone", "true"));
    }

    let request = target_request(args, path)?;
    let node = match &request {
        Some(request) => cli.api.post_with_query(paths::RESTORE_FROM_TARGET, &query, request).await,
        None => {
            // The request starts after the whole file is verified, so a damaged file changes
            // nothing on the host.
            let stream =
                backup::load_file(path, &args.decryption).map_err(|error| error.context(path))?;
            cli.api.post_bytes(paths::RESTORE, &query, stream).await
        }
    };
    let node: NodeId = node.map_err(suggest_advertise_addr)?;

    print(&format!("Swarm restored: current node ({node}) is now a manager.\n\n"))?;
    print_first_manager_instructions(cli, &node).await?;
    let swarm: Swarm = cli.api.get("/swarm").await?;
    if swarm.spec.encryption_config.auto_lock_managers {
        print_unlock_instructions(cli).await?;
    }

    print("The join tokens are new. Those of the backup admit no host.\n")?;

    if let Some(request) = &request {
        backup::report_restored_state(cli, request).await?;
    } else {
        backup::warn_of_awaited_managers(cli).await?;
    }

    if args.rehearsal {
        let stacks = if args.stack.is_empty() {
            "no stack, because --stack names none".to_owned()
        } else {
            args.stack.join(", ")
        };
        print(&format!(
            "This swarm is a rehearsal, and starts {stacks}. `swarm doctor` shows what waits or \
             is left out.\n"
        ))?;
        return backup::wait_for_data(cli).await;
    }

    if args.hosts_gone {
        warn(&format!("WARNING: the former nodes count as down. {CUT_OFF_HOST}"));
    } else if request.is_some() {
        print_recovery_instructions(cli, node).await?;
        warn(&format!("WARNING: the data of a silent node returns elsewhere. {CUT_OFF_HOST}"));
    }
    warn_of_lost_revocations(cli, "`swarm node rm` and `stack revoke`").await?;

    // A file has no data.
    if request.is_some() { backup::wait_for_data(cli).await } else { Ok(()) }
}

/// Returns `None` for a file.
fn target_request(args: &RestoreArgs, source: &str) -> CliResult<Option<ClusterRestore>> {
    if !args.stack.is_empty() && !args.rehearsal {
        return Err("--stack needs --rehearsal; a restore starts all stacks".into());
    }
    if !backup::is_target_url(source) {
        let needs_url = args.rehearsal || args.key_file.is_some();
        if needs_url {
            return Err("--key-file and --rehearsal need an s3:// or file:// URL".into());
        }
        if args.at.is_some() {
            return Err("--at needs an s3:// or file:// URL; a file has only one state".into());
        }
        return Ok(None);
    }

    let at = args.at.as_deref().map(backup::parse_restore_time).transpose()?;
    let key_file = args.key_file.as_deref().ok_or("a restore from a URL needs --key-file")?;
    let key = backup::read_key(key_file)?;
    let rehearsal = if args.rehearsal { Some(args.stack.iter().cloned().collect()) } else { None };
    Ok(Some(ClusterRestore { target: backup::resolve_target(source)?, key, at, rehearsal }))
}

/// Names the nodes by their ids, because a new host may have the name of a former one.
async fn print_recovery_instructions(cli: &Cli, own: NodeId) -> CliResult {
    let nodes: Vec<Node> = cli.api.get("/nodes").await?;
    let former =
        Vec::from_iter(nodes.iter().filter(|node| node.id != own).map(|node| node.id.as_str()))
            .join(" ");

    print(&format!(
        "The former nodes have at least two minutes to return with their data.\n\
         The other volumes then come from the backup, and their tasks start.\n\
         That continues if you interrupt this command.\n\
         If all former nodes are lost, join the new hosts and skip the wait:\n\n    \
         swarm node rm --force {former}\n\n"
    ))
}

/// A restored or forced state may lack the latest writes. Docker Swarm has no users, and gets no
/// warning. `commands` names the revocations that the operator must repeat.
pub(super) async fn warn_of_lost_revocations(cli: &Cli, commands: &str) -> CliResult {
    let Some(users) = cli.api.find::<Vec<User>>(paths::LIST_USERS).await? else { return Ok(()) };
    warn(&format!("WARNING: this state may lack later revocations. Repeat each {commands} since."));

    let names: Vec<_> =
        users.iter().filter(|user| needs_resume(user)).map(|user| user.name.as_str()).collect();
    if !names.is_empty() {
        warn(
            "WARNING: the credentials of all users are suspended. Repeat each `swarm user rm`, \
             `rotate` and `update` since, and then run:",
        );
        warn(&format!("    swarm user resume {}", names.join(" ")));
    }

    warn_of_suspended_providers(cli).await
}

/// The next CI job logs in as a new user, and the leader may delete an old one at any time.
fn needs_resume(user: &User) -> bool {
    let is_job = user.sso.as_ref().is_some_and(|identity| identity.is_job);
    !is_job && user.credentials.iter().any(|credential| credential.suspended)
}

async fn warn_of_suspended_providers(cli: &Cli) -> CliResult {
    let listing: SsoListing = cli.api.get(paths::LIST_SSO).await?;
    let suspended: Vec<_> =
        listing.providers.iter().filter(|provider| provider.suspended).collect();
    if suspended.is_empty() {
        return Ok(());
    }

    warn(
        "WARNING: single sign-on admits no login. Repeat each `swarm sso revoke` and `sso rm` \
         since, and then run:",
    );
    for provider in suspended {
        warn(&format!("    swarm sso resume {}", provider.name));
    }
    Ok(())
}
