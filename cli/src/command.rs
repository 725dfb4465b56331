//! Defines the command tree and dispatches a command line to its command.

use crate::adopt::{self, AdoptArgs};
use crate::alert::{self, AlertCommand};
use crate::audit::{self, AuditArgs};
use crate::backup::{self, BackupArgs};
use crate::cli::{Cli, GlobalFlags};
use crate::command_line::{self, BooleanFlag as _, Invocation, PositionalArgs};
use crate::doctor::{self, DoctorArgs};
use crate::error::{CliError, CliResult};
use crate::host::{self, HostCommand};
use crate::inspect_any::{self, InspectArgs};
use crate::login::{self, LoginArgs};
use crate::network::{self, NetworkCommand};
use crate::node::{self, NodeCommand};
use crate::output::{help_width, print, print_line, print_to_stderr};
use crate::payload::{self, ConfigCommand, SecretCommand};
use crate::registry::{self, RegistryCommand};
use crate::route::{self, RouteCommand};
use crate::service::{self, ServiceCommand};
use crate::sso::{self, SsoCommand};
use crate::stack::{self, StackCommand};
use crate::swarm_cmd::{self, ReconnectArgs, RestoreArgs, SwarmCommand};
use crate::system::{self, EventsArgs, FormatArgs, SystemCommand};
use crate::user::ui::{self, UiArgs};
use crate::user::{self, UserCommand};
use crate::volume::{self, VolumeCommand};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

/// A Docker Swarm compatible orchestrator.
#[derive(clap::Parser, Debug)]
#[command(name = "swarm", override_usage = "[OPTIONS] COMMAND [ARG...]")]
struct CommandLine {
    #[command(flatten)]
    globals: GlobalFlags,
    /// Print version information and quit
    #[arg(short = 'v', long, boolean_flag())]
    version: Option<bool>,
    #[command(subcommand)]
    command: RootCommand,
}

#[derive(clap::Subcommand, Debug)]
enum RootCommand {
    /// Manage Swarm
    #[command(subcommand, override_usage = "COMMAND")]
    Swarm(SwarmCommand),
    /// Manage Swarm nodes
    #[command(subcommand, override_usage = "COMMAND")]
    Node(NodeCommand),
    /// Manage hosts over SSH
    #[command(subcommand, override_usage = "COMMAND")]
    Host(HostCommand),
    /// Manage Swarm services
    #[command(subcommand, override_usage = "COMMAND")]
    Service(ServiceCommand),
    /// Manage Swarm stacks
    #[command(subcommand, override_usage = "COMMAND")]
    Stack(StackCommand),
    /// Manage Swarm secrets
    #[command(subcommand, override_usage = "COMMAND")]
    Secret(SecretCommand),
    /// Manage Swarm configs
    #[command(subcommand, override_usage = "COMMAND")]
    Config(ConfigCommand),
    /// Manage networks
    #[command(subcommand, override_usage = "COMMAND")]
    Network(NetworkCommand),
    /// Manage the logins to registries
    #[command(subcommand, override_usage = "COMMAND")]
    Registry(RegistryCommand),
    /// Show the routes of the reverse proxy
    #[command(subcommand, override_usage = "COMMAND")]
    Route(RouteCommand),
    /// Manage the users of the API port
    #[command(subcommand, override_usage = "COMMAND")]
    User(UserCommand),
    /// Manage single sign-on for people and CI jobs
    #[command(subcommand, override_usage = "COMMAND")]
    Sso(SsoCommand),
    /// Log in to a cluster by single sign-on, and create a context for it
    #[command(override_usage = "[OPTIONS] [URL]", after_help = login::EXAMPLES)]
    Login(LoginArgs),
    /// Manage the channels of alerts
    #[command(subcommand, override_usage = "COMMAND")]
    Alert(AlertCommand),
    /// Show the log of writes, execs, logins and refusals
    #[command(override_usage = "[OPTIONS]", after_help = audit::EXAMPLES)]
    Audit(AuditArgs),
    /// Print a link that logs a browser in to the web UI
    #[command(override_usage = "[OPTIONS]", after_help = ui::EXAMPLES)]
    Ui(UiArgs),
    /// Manage the volumes of all nodes
    #[command(subcommand, override_usage = "COMMAND")]
    Volume(VolumeCommand),
    /// Return low-level information on objects of any type
    #[command(override_usage = "[OPTIONS] NAME|ID [NAME|ID...]")]
    Inspect(InspectArgs),
    /// Manage this host
    #[command(subcommand, override_usage = "COMMAND")]
    System(SystemCommand),
    #[command(flatten)]
    Shortcut(SwarmCommand),
    /// Move a running Docker swarm to Swarm, on the same hosts
    #[command(override_usage = "[OPTIONS]")]
    Adopt(AdoptArgs),
    /// Manage backups, or save the state of the swarm to an encrypted file
    #[command(override_usage = "[OPTIONS] FILE|DIRECTORY")]
    Backup(BackupArgs),
    /// Start a swarm from a backup
    #[command(override_usage = "[OPTIONS] FILE|URL")]
    Restore(RestoreArgs),
    /// Change the addresses of this node, or point it to a manager that moved
    #[command(override_usage = "[OPTIONS] [MANAGER]")]
    Reconnect(ReconnectArgs),
    /// Check the hosts, the cluster and the network paths between the nodes
    #[command(override_usage = "[OPTIONS]")]
    Doctor(DoctorArgs),
    /// Show the Swarm version information
    #[command(override_usage = "[OPTIONS]")]
    Version(FormatArgs),
    /// Display system-wide information
    #[command(override_usage = "[OPTIONS]")]
    Info(FormatArgs),
    /// Get real time events from the server
    #[command(override_usage = "[OPTIONS]")]
    Events(EventsArgs),
    /// Generate the autocompletion script for the specified shell
    #[command(override_usage = "bash|zsh|fish")]
    Completion(PositionalArgs),
    /// Write the manual pages of all commands into a directory
    #[command(hide = true, override_usage = "DIRECTORY")]
    Man(PositionalArgs),
    /// Print the reference of all commands as Markdown
    #[command(hide = true, override_usage = "")]
    Reference,
    /// Help about the command
    #[command(hide = true, override_usage = "[COMMAND]")]
    Help(PositionalArgs),
}

pub(crate) fn tree() -> clap::Command {
    let tree = command_line::with_docker_conventions(CommandLine::command());
    tree.mut_subcommand("service", |service| {
        service.mut_subcommand("update", |update| update.mut_args(without_default))
    })
}

/// Removes the default from a flag's help, because `service update` leaves a value unchanged if its
/// flag is absent.
fn without_default(arg: clap::Arg) -> clap::Arg {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    match help.rsplit_once(" (default ") {
        Some((rest, default)) if !default.contains(' ') => arg.help(rest.to_owned()),
        _ => arg,
    }
}

/// Runs a command line. `words` excludes the binary's name.
pub(crate) fn run(mut words: Vec<String>) -> CliResult {
    let mut tree = tree();
    command_line::stop_flags_at_first_argument(&tree, &mut words);
    let program = [tree.get_name().to_owned()];
    let parsed = tree.try_get_matches_from_mut(program.iter().chain(&words));
    let matches = parsed.map_err(|error| command_line::translate_error(&tree, &words, &error))?;

    let leaf = leaf_matches(&matches);
    let found = command_line::locate(&tree, &words);
    let help = command_line::render_help(&found.path, found.command, help_width());

    if leaf.get_flag(command_line::HELP) {
        return print(&help);
    }
    if matches.get_one::<bool>("version") == Some(&true) {
        return print_line(&format!("Swarm version {}", system::VERSION));
    }
    if command_line::is_group(found.command) {
        // A group without a subcommand prints its help to standard error, so that scripts do not
        // read it as output.
        print_to_stderr(anstyle::Style::new(), help.trim_end());
        return Ok(());
    }

    let invocation = Invocation::new(&found.path, found.command, leaf, help);
    let parsed = CommandLine::from_arg_matches(&matches)
        .map_err(|error| command_line::translate_error(&tree, &words, &error))?;
    dispatch(parsed, &invocation)
}

/// Returns the matches of the innermost subcommand.
fn leaf_matches(matches: &ArgMatches) -> &ArgMatches {
    let mut leaf = matches;
    while let Some((_, inner)) = leaf.subcommand() {
        leaf = inner;
    }
    leaf
}

fn dispatch(line: CommandLine, invocation: &Invocation) -> CliResult {
    let command = match line.command {
        RootCommand::Help(args) => return help(&args.args),
        RootCommand::Completion(args) => return system::completion(&args, invocation, &mut tree()),
        RootCommand::Man(args) => return system::man(&args, invocation, tree()),
        RootCommand::Reference => return print(&system::render_reference(&tree())),
        command => command,
    };

    // Commands are I/O-bound, and a thread pool takes longer to start than most commands take to
    // run.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        // The selected context may not exist before the login.
        if let RootCommand::Login(args) = &command {
            return login::run(args, invocation, &line.globals).await;
        }

        let cli = Cli::open(&line.globals)?;
        match command {
            RootCommand::Swarm(command) | RootCommand::Shortcut(command) => {
                swarm_cmd::run(command, invocation, &cli).await
            }
            RootCommand::Backup(args) => backup::run(&args, invocation, &cli).await,
            RootCommand::Adopt(args) => adopt::run(&args, invocation, &cli).await,
            RootCommand::Restore(args) => swarm_cmd::restore(&args, invocation, &cli).await,
            RootCommand::Reconnect(args) => swarm_cmd::reconnect(args, invocation, &cli).await,
            RootCommand::Doctor(args) => doctor::run(&args, invocation, &cli).await,
            RootCommand::Node(command) => node::run(command, invocation, &cli).await,
            RootCommand::Host(command) => host::run(command, invocation, &cli).await,
            RootCommand::Service(command) => service::run(command, invocation, &cli).await,
            RootCommand::Stack(command) => stack::run(command, invocation, &cli).await,
            RootCommand::Secret(command) => payload::run_secret(command, invocation, &cli).await,
            RootCommand::Config(command) => payload::run_config(command, invocation, &cli).await,
            RootCommand::Network(command) => network::run(command, invocation, &cli).await,
            RootCommand::Registry(command) => registry::run(command, invocation, &cli).await,
            RootCommand::Alert(command) => alert::run(command, invocation, &cli).await,
            RootCommand::Route(command) => route::run(command, invocation, &cli).await,
            RootCommand::User(command) => user::run(command, invocation, &cli).await,
            RootCommand::Sso(command) => sso::run(command, invocation, &cli).await,
            RootCommand::Ui(args) => ui::run(&args, invocation, &cli).await,
            RootCommand::Audit(args) => audit::run(&args, invocation, &cli).await,
            RootCommand::Volume(command) => volume::run(command, invocation, &cli).await,
            RootCommand::Inspect(args) => inspect_any::inspect(&args, invocation, &cli).await,
            RootCommand::System(command) => system::run(command, invocation, &cli).await,
            RootCommand::Version(args) => system::version(&args, invocation, &cli).await,
            RootCommand::Info(args) => system::info(&args, invocation, &cli).await,
            RootCommand::Events(args) => system::events(&args, invocation, &cli).await,
            RootCommand::Help(_)
            | RootCommand::Completion(_)
            | RootCommand::Login(_)
            | RootCommand::Man(_)
            | RootCommand::Reference => Ok(()),
        }
    });

    // A pending read of standard input cannot be cancelled, so the shutdown must not wait for it.
    runtime.shutdown_background();
    outcome
}

fn help(words: &[String]) -> CliResult {
    let tree = tree();
    let found = command_line::locate(&tree, words);
    if found.start < words.len() {
        return Err(CliError::new(format!("unknown help topic: {}", words.join(" "))));
    }

    print(&command_line::render_help(&found.path, found.command, help_width()))
}
