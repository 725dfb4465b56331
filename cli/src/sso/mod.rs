//! The `sso` commands manage the providers at which people and CI jobs log in, and their rules.

mod show;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::CliResult;
use crate::login::read_ca_file;
use crate::output::{print, print_line, print_to_stderr, warn};
use crate::render::list::ListFormatArgs;
use crate::user::{RightsFlags, credential::parse_expiry};
use std::io;
use swarm_client::paths;
use swarm_types::Nanos;
use swarm_types::access::{
    ClaimCondition, SsoListing, SsoProviderRequest, SsoProviderSpec, SsoProviderStatus,
    SsoRuleCreated, SsoRuleSpec,
};

const ADD_EXAMPLES: &str =
    "swarm sso add company https://id.example.com --client-id swarm --client-secret-stdin
swarm sso add github https://token.actions.githubusercontent.com";
const ALLOW_EXAMPLES: &str = "swarm sso allow company --group platform --role admin --stack shop
swarm sso allow github --claim repository_id=4711 --claim ref=refs/heads/main --role deployer \
--stack shop";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum SsoCommand {
    /// Add a provider of OpenID Connect, or change its settings
    #[command(override_usage = "[OPTIONS] PROVIDER ISSUER", after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Give a role to the logins that meet all conditions
    #[command(override_usage = "[OPTIONS] PROVIDER", after_help = ALLOW_EXAMPLES)]
    Allow(AllowArgs),
    /// Print the certificate with which "swarm login --ca-file" verifies the API port
    #[command(override_usage = "")]
    Ca(PositionalArgs),
    /// List providers
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListFormatArgs),
    /// Accept logins again after a restore or a forced cluster
    #[command(override_usage = "PROVIDER")]
    Resume(PositionalArgs),
    /// Remove one or more rules, and end their logins
    #[command(override_usage = "RULE [RULE...]")]
    Revoke(PositionalArgs),
    /// Remove one or more providers with their rules, and end their logins
    #[command(override_usage = "PROVIDER [PROVIDER...]", alias = "remove")]
    Rm(PositionalArgs),
    /// List rules
    #[command(override_usage = "[OPTIONS]")]
    Rules(ListFormatArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct AddArgs {
    /// Client ID of this cluster at the provider; without one, the provider serves CI jobs
    #[arg(long, value_name = "string")]
    client_id: Option<String>,
    /// Take the client secret from stdin
    #[arg(long, boolean_flag())]
    client_secret_stdin: Option<bool>,
    /// Scopes to request (default: openid, and those of profile, email and groups that exist)
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    scope: Vec<String>,
    /// Trust only these certificates for the provider (default: the roots of each manager)
    #[arg(long, value_name = "string")]
    ca_file: Option<String>,
    /// Validity period of a login (s|m|h) (default: 8h, and 15m for a job)
    #[arg(long, value_name = "duration", value_parser = parse_expiry)]
    expiry: Option<Nanos>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct AllowArgs {
    /// Require this entry in the claim "groups"
    #[arg(long, value_name = "list")]
    group: Vec<String>,
    /// Require a claim with this value (NAME=VALUE)
    #[arg(long, value_name = "list", value_parser = parse_condition)]
    claim: Vec<ClaimCondition>,
    #[command(flatten)]
    rights: RightsFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

fn parse_condition(text: &str) -> Result<ClaimCondition, &'static str> {
    let (claim, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(ClaimCondition { claim: claim.to_owned(), value: value.to_owned() })
}

pub(crate) async fn run(command: SsoCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    let list = async |args: &[String]| {
        invocation.no_args(args)?;
        cli.api.get::<SsoListing>(paths::LIST_SSO).await
    };

    match command {
        SsoCommand::Add(args) => add(args, invocation, cli).await,
        SsoCommand::Allow(args) => allow(args, invocation, cli).await,
        SsoCommand::Ca(PositionalArgs { args }) => match &*list(&args).await?.ca_certificate {
            "" => Err("the API port is off; open it with `swarm update --api=on`".into()),
            certificate => print(certificate),
        },
        SsoCommand::Ls(ListFormatArgs { format, args }) => {
            show::print_providers(list(&args).await?, format.as_deref())
        }
        SsoCommand::Rules(ListFormatArgs { format, args }) => {
            show::print_rules(list(&args).await?, format.as_deref())
        }
        SsoCommand::Resume(PositionalArgs { args }) => {
            let name = invocation.one_arg(&args)?;
            cli.api.post_empty(&paths::resume_sso_provider(name), None::<&()>).await?;
            print_line(name)
        }
        SsoCommand::Revoke(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;
            cli.api.delete_each(&args, paths::remove_sso_rule).await
        }
        SsoCommand::Rm(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;
            cli.api.delete_each(&args, paths::remove_sso_provider).await
        }
    }
}

async fn add(args: AddArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [name, issuer] = &args.args[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };
    // An unset variable in a script must not turn a provider for people into one for jobs.
    if args.client_id.as_deref() == Some("") {
        return Err(invocation.flag_error("--client-id must not be empty"));
    }

    let mut client_secret = String::new();
    if args.client_secret_stdin.unwrap_or_default() {
        client_secret = swarm_text::read(io::stdin())?.trim().to_owned();
        if client_secret.is_empty() {
            return Err("standard input has no client secret".into());
        }
    }

    let spec = SsoProviderSpec {
        issuer: issuer.clone(),
        client_id: args.client_id.unwrap_or_default(),
        scope: args.scope.join(" "),
        ca_certificate: args.ca_file.as_deref().map(read_ca_file).transpose()?.unwrap_or_default(),
        expiry: args.expiry.unwrap_or_default(),
    };
    let request = SsoProviderRequest { spec, client_secret };
    let stored: SsoProviderStatus =
        cli.api.post(&paths::store_sso_provider(name), &request).await?;

    print_line(name)?;
    if !stored.redirect_uris.is_empty() {
        let uris = stored.redirect_uris.join("\n  ");
        let advice = format!("The provider must allow these redirect URIs:\n  {uris}");
        print_to_stderr(anstyle::Style::new(), &advice);
    }
    Ok(())
}

async fn allow(args: AllowArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let provider = invocation.one_arg(&args.args)?;
    let rights = args.rights.to_rights(invocation)?;
    let groups =
        args.group.into_iter().map(|value| ClaimCondition { claim: "groups".to_owned(), value });
    let spec = SsoRuleSpec { conditions: groups.chain(args.claim).collect(), rights };

    let path = args.rights.add_query(&paths::create_sso_rule(provider));
    let created: SsoRuleCreated = cli.api.post(&path, &spec).await?;

    created.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    print_line(created.id.as_str())
}
