//! Defines the command tree and dispatches a command line to its command.

use crate::cli::{Connection, Session};
use crate::command_line::{self, Invocation};
use crate::error::{Failure, Outcome};
use crate::network::{self, NetworkCommand};
use crate::node::{self, NodeCommand};
use crate::output::{help_width, print, print_line, warn};
use crate::payload::{self, ConfigCommand, SecretCommand};
use crate::service::{self, ServiceCommand};
use crate::stack::{self, StackCommand};
use crate::swarm_cmd::{self, SwarmCommand};
use crate::system::{self, CompletionArgs, EventsArgs, FormatArgs, ManArgs, SystemCommand};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

/// A Docker Swarm compatible orchestrator.
#[derive(clap::Parser, Debug)]
#[command(name = "swarm", override_usage = "[OPTIONS] COMMAND [ARG...]")]
struct Line {
    #[command(flatten)]
    connection: Connection,
    /// Print version information and quit
    #[arg(short = 'v', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = command_line::values::switch)]
    version: Option<bool>,
    #[command(subcommand)]
    command: Root,
}

#[derive(clap::Subcommand, Debug)]
enum Root {
    /// Manage Swarm
    #[command(subcommand, override_usage = "COMMAND")]
    Swarm(SwarmCommand),
    /// Manage Swarm nodes
    #[command(subcommand, override_usage = "COMMAND")]
    Node(NodeCommand),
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
    /// Manage the connection to the daemon
    #[command(subcommand, override_usage = "COMMAND")]
    System(SystemCommand),
    #[command(flatten)]
    Shortcut(SwarmCommand),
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
    Completion(CompletionArgs),
    /// Write the manual pages of all commands into a folder
    #[command(hide = true, override_usage = "FOLDER")]
    Man(ManArgs),
    /// Help about the command
    #[command(hide = true, override_usage = "[COMMAND]")]
    Help(HelpArgs),
}

#[derive(clap::Args, Debug)]
struct HelpArgs {
    #[arg(hide = true)]
    command: Vec<String>,
}

pub(crate) fn tree() -> clap::Command {
    let tree = command_line::docker_rules(Line::command());
    tree.mut_subcommand("service", |service| service.mut_subcommand("update", |update| update.mut_args(without_default)))
}

/// Removes the default from a flag's help, because `service update` leaves a value unchanged if its flag is absent.
fn without_default(arg: clap::Arg) -> clap::Arg {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    match help.rsplit_once(" (default ") {
        Some((rest, default)) if !default.contains(' ') => arg.help(rest.to_owned()),
        _ => arg,
    }
}

/// Runs a command line. `words` excludes the binary's name.
pub(crate) fn run(mut words: Vec<String>) -> Outcome {
    let mut tree = tree();
    command_line::stop_flags_at_first_argument(&tree, &mut words);
    let program = [tree.get_name().to_owned()];
    let parsed = tree.try_get_matches_from_mut(program.iter().chain(&words));
    let matches = parsed.map_err(|error| command_line::explain(&tree, &words, &error))?;

    let deepest = deepest(&matches);
    let found = command_line::locate(&tree, &words);
    let help = command_line::render_help(&found.path, found.command, help_width());
    if deepest.get_flag(command_line::HELP) {
        return print(&help);
    }
    if matches.get_one::<bool>("version") == Some(&true) {
        return print_line(&format!("Swarm version {}", system::VERSION));
    }
    if found.command.has_subcommands() {
        // A group without a subcommand prints its help to standard error, so that scripts do not read it as output.
        warn(help.trim_end());
        return Ok(());
    }
    let invocation = Invocation::new(&found.path, found.command, deepest, help);
    let parsed = Line::from_arg_matches(&matches).map_err(|error| command_line::explain(&tree, &words, &error))?;
    start(parsed, &invocation)
}

/// Returns the matches of the innermost subcommand.
fn deepest(matches: &ArgMatches) -> &ArgMatches {
    let mut deepest = matches;
    while let Some((_, inner)) = deepest.subcommand() {
        deepest = inner;
    }
    deepest
}

fn start(line: Line, invocation: &Invocation) -> Outcome {
    let command = match line.command {
        Root::Help(args) => return help(&args.command),
        Root::Completion(args) => return system::completion(&args, invocation, &mut tree()),
        Root::Man(args) => return system::man(&args, invocation, tree()),
        command => command,
    };
    // Commands are I/O-bound, and a thread pool takes longer to start than most commands take to run.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let session = Session::open(&line.connection)?;
        match command {
            Root::Swarm(command) | Root::Shortcut(command) => swarm_cmd::run(command, invocation, &session).await,
            Root::Node(command) => node::run(command, invocation, &session).await,
            Root::Service(command) => service::run(command, invocation, &session).await,
            Root::Stack(command) => stack::run(command, invocation, &session).await,
            Root::Secret(command) => payload::run_secret(command, invocation, &session).await,
            Root::Config(command) => payload::run_config(command, invocation, &session).await,
            Root::Network(command) => network::run(command, invocation, &session).await,
            Root::System(command) => system::run(command, invocation, &session).await,
            Root::Version(args) => system::version(&args, invocation, &session).await,
            Root::Info(args) => system::info(&args, invocation, &session).await,
            Root::Events(args) => system::events(&args, invocation, &session).await,
            Root::Help(_) | Root::Completion(_) | Root::Man(_) => Ok(()),
        }
    });
    // A pending read of standard input cannot be cancelled, so the shutdown must not wait for it.
    runtime.shutdown_background();
    outcome
}

fn help(words: &[String]) -> Outcome {
    let tree = tree();
    let found = command_line::locate(&tree, words);
    if found.start < words.len() {
        return Err(Failure::new(format!("unknown help topic: {}", words.join(" "))));
    }
    print(&command_line::render_help(&found.path, found.command, help_width()))
}
