//! The `registry` commands manage the logins with which the cluster pulls images.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::print_line;
use crate::prompt::read_hidden_line;
use crate::render::list::{ListFormatArgs, ago, choose_format, print_rows};
use std::io::{self, IsTerminal as _};
use swarm_client::paths;
use swarm_engine_api::percent_encode;
use swarm_template::{Formats, Header, Row};
use swarm_types::{RegistryLoginRequest, RegistryLoginStatus, Timestamp, parse_registry};

const FORMATS: Formats = Formats {
    table: "table {{.Registry}}\t{{.Stack}}\t{{.Username}}\t{{.Helper}}\t{{.UpdatedAt}}\t\
            {{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Registry}}",
};
const LOGIN_EXAMPLES: &str = "swarm registry login --username deploy registry.example
swarm registry login --stack shop --username shop --password-stdin ghcr.io <token.txt
swarm registry login --helper ecr-login 123456789012.dkr.ecr.eu-west-1.amazonaws.com";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum RegistryCommand {
    /// Store a login with which the nodes pull images
    #[command(override_usage = "[OPTIONS] REGISTRY", after_help = LOGIN_EXAMPLES)]
    Login(LoginArgs),
    /// Remove a stored login
    #[command(override_usage = "[OPTIONS] REGISTRY")]
    Logout(ScopeArgs),
    /// List the stored logins
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListFormatArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct LoginArgs {
    /// Credential helper that the managers run, such as "ecr-login"
    #[arg(long, value_name = "string")]
    helper: Option<String>,
    /// Take the password from stdin
    #[arg(long, boolean_flag())]
    password_stdin: Option<bool>,
    /// Username
    #[arg(short = 'u', long, value_name = "string")]
    username: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ScopeArgs {
    /// Stack that the login belongs to (default: the whole cluster)
    #[arg(long, value_name = "string")]
    stack: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl ScopeArgs {
    /// Returns the registry and the query.
    fn read(&self, invocation: &Invocation) -> CliResult<(String, String)> {
        let registry = parse_registry(invocation.one_arg(&self.args)?);
        let registry = registry
            .ok_or("a registry needs a host name with a dot or a port, such as docker.io")?;

        match self.stack.as_deref() {
            // An unset variable in a script must not widen the login to the cluster.
            Some("") => Err("--stack needs the name of a stack".into()),
            Some(stack) => Ok((registry, format!("?stack={}", percent_encode(stack)))),
            None => Ok((registry, String::new())),
        }
    }
}

pub(crate) async fn run(command: RegistryCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        RegistryCommand::Login(args) => {
            let (registry, query) = args.scope.read(invocation)?;
            let path = paths::store_registry_login(&registry) + &query;
            cli.api.post_and_warn(&path, &read_login(args)?).await?;
            print_line(&registry)
        }
        RegistryCommand::Logout(scope) => {
            let (registry, query) = scope.read(invocation)?;
            cli.api.delete(&(paths::remove_registry_login(&registry) + &query)).await?;
            print_line(&registry)
        }
        RegistryCommand::Ls(ListFormatArgs { format, args }) => {
            invocation.no_args(&args)?;
            print_logins(cli.api.get(paths::LIST_REGISTRY_LOGINS).await?, format.as_deref())
        }
    }
}

fn read_login(
    LoginArgs { helper, password_stdin, username, .. }: LoginArgs,
) -> CliResult<RegistryLoginRequest> {
    let (username, password) = match (username, helper, password_stdin.unwrap_or_default()) {
        (None, Some(helper), false) => {
            return Ok(RegistryLoginRequest { helper, ..RegistryLoginRequest::default() });
        }
        (Some(username), None, true) => (username, swarm_text::read(io::stdin())?),
        (Some(username), None, false) if io::stdin().is_terminal() => {
            (username, read_hidden_line("Password: ", io::stderr())?)
        }
        (Some(_), None, false) => {
            return Err("without a terminal, give the password with --password-stdin".into());
        }
        _ => return Err("a login needs either --username and a password, or --helper".into()),
    };

    Ok(RegistryLoginRequest {
        username,
        password: password.trim_end_matches(['\r', '\n']).to_owned(),
        helper: String::new(),
    })
}

fn print_logins(logins: Vec<RegistryLoginStatus>, format: Option<&str>) -> CliResult {
    let now = Timestamp::from_system(std::time::SystemTime::now());
    let header = Header::new([
        ("Registry", "REGISTRY"),
        ("Stack", "STACK"),
        ("Username", "USERNAME"),
        ("Helper", "HELPER"),
        ("UpdatedAt", "UPDATED"),
        ("Error", "ERROR"),
    ]);
    let to_row = |login: RegistryLoginStatus| {
        Row::new("formatter.registryContext")
            .column("Registry", login.registry)
            .column("Stack", login.stack)
            .column("Username", login.username)
            .column("Helper", login.helper)
            .column("UpdatedAt", ago(login.updated_at, now))
            .column("Error", login.error)
    };

    let rows = logins.into_iter().map(to_row);
    print_rows(&FORMATS, choose_format(format, "", false), false, &header, rows)
}
