//! The `alert` commands manage the channels that receive lasting problems.

mod show;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs, values};
use crate::error::CliResult;
use crate::output::print_line;
use crate::prompt::read_hidden_line;
use crate::render::list::ListFormatArgs;
use std::io::{self, IsTerminal as _};
use swarm_client::paths;
use swarm_types::Nanos;
use swarm_types::alerts::{AlertChannelCreate, ChannelUrl, Silence, SilenceRequest};

const ADD_EXAMPLES: &str = "swarm alert add phone https://ntfy.sh/my-secret-topic
swarm alert add shop - --stack shop <slack-url.txt
swarm alert add mail 'smtp://me:password@mail.example.com?from=swarm@example.com&to=ops@example.com'
swarm alert add watcher https://watcher.example.com/ping/token --heartbeat";
const SILENCE_EXAMPLES: &str = "swarm alert silence --for 2h
swarm alert silence shop --for 3d
swarm alert silence shop --for 0";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum AlertCommand {
    /// Add a channel: a webhook, Slack, Discord, Telegram, ntfy or mail
    #[command(override_usage = "[OPTIONS] NAME URL|-", after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// List channels and silences
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListFormatArgs),
    /// Remove one or more channels
    #[command(override_usage = "NAME [NAME...]", alias = "remove")]
    Rm(PositionalArgs),
    /// Hold back all alerts, or those of a stack, a service, a node or a check
    #[command(override_usage = "[OPTIONS] [SUBJECT]", after_help = SILENCE_EXAMPLES)]
    Silence(SilenceArgs),
    /// Send a test message to a channel
    #[command(override_usage = "NAME")]
    Test(PositionalArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct AddArgs {
    /// Time that a problem or its end must last, or the period of a heartbeat (default 60s)
    #[arg(long, value_name = "duration", value_parser = values::duration_with_days)]
    after: Option<Nanos>,
    /// Call the URL regularly and send it no alerts, so that an outside watcher notices a dead
    /// cluster
    #[arg(long, boolean_flag())]
    heartbeat: Option<bool>,
    /// Send only the problems of these stacks
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    stack: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct SilenceArgs {
    /// Length of the silence (s|m|h|d); 0 ends it
    #[arg(long = "for", value_name = "duration", value_parser = values::duration_with_days)]
    duration: Option<Nanos>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(command: AlertCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        AlertCommand::Add(args) => add(args, invocation, cli).await,
        AlertCommand::Ls(ListFormatArgs { format, args }) => {
            invocation.no_args(&args)?;
            show::print_status(&cli.api.get(paths::LIST_ALERTS).await?, format.as_deref())
        }
        AlertCommand::Rm(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;
            cli.api.delete_each(&args, paths::remove_alert_channel).await
        }
        AlertCommand::Silence(args) => silence(&args, invocation, cli).await,
        AlertCommand::Test(PositionalArgs { args }) => {
            let name = invocation.one_arg(&args)?;
            cli.api.post_empty(&paths::test_alert_channel(name), None::<&()>).await?;
            print_line(&format!("The channel {name} has accepted the test."))
        }
    }
}

async fn add(args: AddArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [name, url] = &args.args[..] else {
        return Err(invocation.wrong_args("requires exactly 2 arguments"));
    };

    let url = if url == "-" { read_url()? } else { url.clone() };
    let stacks = args.stack.into_iter().collect();
    let request = AlertChannelCreate {
        url: ChannelUrl(url),
        stacks,
        after: args.after,
        heartbeat: args.heartbeat.unwrap_or_default(),
    };

    cli.api.post_empty(&paths::add_alert_channel(name), Some(&request)).await?;
    print_line(name)
}

/// Keeps the token of the URL out of the shell's history.
fn read_url() -> io::Result<String> {
    let text = if io::stdin().is_terminal() {
        read_hidden_line("URL: ", io::stderr())?
    } else {
        swarm_text::read(io::stdin())?
    };
    Ok(text.trim().to_owned())
}

async fn silence(args: &SilenceArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if args.args.len() > 1 {
        return Err(invocation.wrong_args("requires at most 1 argument"));
    }

    // An unset variable in a script must not silence the whole cluster.
    if args.args.iter().any(String::is_empty) {
        return Err(invocation.flag_error("the subject is empty; omit it to silence all alerts"));
    }

    let duration = args.duration.ok_or_else(|| {
        invocation.flag_error("specify --for DURATION, because a silence always ends")
    })?;

    let request = SilenceRequest { subject: args.args.concat(), duration };
    let silence: Silence = cli.api.post(paths::SILENCE_ALERTS, &request).await?;

    if duration == 0 {
        print_line("The silence has ended.")
    } else {
        print_line(&show::describe_silence(&silence))
    }
}
