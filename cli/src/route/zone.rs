//! The `route zone` commands manage the DNS zones in which the leader answers ACME challenges.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::print_line;
use crate::render::list::{ListFormatArgs, choose_format, print_rows};
use std::net::SocketAddr;
use swarm_client::paths;
use swarm_files::beneath::read_input_text;
use swarm_template::{Formats, Header, Row};
use swarm_types::{DnsProvider, DnsVariables, DnsZoneSpec, DnsZoneStatus, routes::RouteList};

const FORMATS: Formats = Formats {
    table: "table {{.Zone}}\t{{.Provider}}\t{{.Domains}}\t{{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Zone}}",
};
const SET_EXAMPLES: &str = "CF_DNS_API_TOKEN_FILE=token.txt swarm route zone set --provider \
    cloudflare --domain '*.example.com' example.com";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum ZoneCommand {
    /// Store or replace a DNS zone, with the provider's credentials from the environment
    #[command(override_usage = "[OPTIONS] ZONE", after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// List the DNS zones with their problems
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListFormatArgs),
    /// Remove a DNS zone and its credentials
    #[command(override_usage = "[OPTIONS] ZONE", alias = "remove")]
    Rm(RemoveArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct SetArgs {
    /// Name or wildcard that gets a certificate even without a route
    #[arg(long, value_name = "list")]
    domain: Vec<String>,
    /// Provider of the zone, such as "cloudflare", "route53" or "rfc2136"
    #[arg(long, value_name = "string")]
    provider: Option<String>,
    /// Server that looks up the public records, as IP or IP:PORT (default: those of the leader's
    /// host)
    #[arg(long, value_name = "list", value_parser = parse_resolver)]
    resolver: Vec<SocketAddr>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RemoveArgs {
    /// Remove the zone even if the record of a challenge may remain in it
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(command: ZoneCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        ZoneCommand::Set(SetArgs { domain, provider, resolver, args }) => {
            let zone = invocation.one_arg(&args)?;
            let known = Vec::from_iter(DnsProvider::ALL.iter().map(|provider| provider.as_str()))
                .join(", ");
            let provider = provider
                .and_then(|word| word.parse().ok())
                .ok_or(format!("--provider must be one of {known}"))?;

            let variables = read_variables(provider)?;
            let spec = DnsZoneSpec {
                provider,
                variables,
                domains: domain.into_iter().collect(),
                resolvers: resolver,
            };
            cli.api.post_and_warn(&paths::store_dns_zone(zone), &spec).await?;
            print_line(zone)
        }
        ZoneCommand::Ls(ListFormatArgs { format, args }) => {
            invocation.no_args(&args)?;
            let list: RouteList = cli.api.get(paths::LIST_ROUTES).await?;

            let header = Header::new([
                ("Zone", "ZONE"),
                ("Provider", "PROVIDER"),
                ("Domains", "DOMAINS"),
                ("Resolvers", "RESOLVERS"),
                ("Error", "ERROR"),
            ]);
            let rows = list.dns_zones.into_iter().map(to_row);
            print_rows(&FORMATS, choose_format(format.as_deref(), "", false), false, &header, rows)
        }
        ZoneCommand::Rm(RemoveArgs { force, args }) => {
            let zone = invocation.one_arg(&args)?;
            let force = force.unwrap_or_default();
            cli.api.delete(&format!("{}?force={force}", paths::remove_dns_zone(zone))).await?;
            print_line(zone)
        }
    }
}

/// As in Traefik, `NAME_FILE` names a file with the value of `NAME`. No flag takes a value, because
/// `ps` would show it.
fn read_variables(provider: DnsProvider) -> Result<DnsVariables, String> {
    let read_env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let mut variables = DnsVariables::default();
    for name in provider.variable_names() {
        let value = match (read_env(name), read_env(&format!("{name}_FILE"))) {
            (Some(value), _) => value,
            (None, Some(path)) => read_input_text(path)
                .map_err(|error| format!("cannot read the file in {name}_FILE: {error}"))?,
            (None, None) => continue,
        };
        variables.0.insert(name.to_owned(), value.trim().to_owned());
    }
    Ok(variables)
}

fn parse_resolver(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map(|address| SocketAddr::new(address, 53))
        .or_else(|_| text.parse())
        .map_err(|_| "expected IP or IP:PORT".to_owned())
}

fn to_row(zone: DnsZoneStatus) -> Row {
    let resolvers = Vec::from_iter(zone.resolvers.iter().map(SocketAddr::to_string));
    let problems = Vec::from_iter(zone.problems.into_iter().map(|problem| problem.message));

    Row::new("formatter.zoneContext")
        .column("Zone", zone.name)
        .column("Provider", zone.provider.as_str())
        .column("Domains", Vec::from_iter(zone.domains).join(", "))
        .column("Resolvers", resolvers.join(", "))
        .column("Error", problems.join("; "))
}
