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
                .and_then(|word| DnsProvider::from_traefik(&word))
                .ok_or(format!("--provider must be one of {known}"))?;

            // No flag takes a value, because `ps` would show it.
            let variables = read_variables(
                provider,
                &|name| std::env::var(name).ok().filter(|value| !value.is_empty()),
                &|path| {
                    read_input_text(path).map_err(|error| format!("cannot read the file: {error}"))
                },
            )?;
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

/// Reads the variables of a provider as Traefik does: `NAME_FILE` names a file with the value of
/// `NAME`. `lookup` returns no empty value.
pub(super) fn read_variables(
    provider: DnsProvider,
    lookup: &dyn Fn(&str) -> Option<String>,
    read_file: &dyn Fn(&str) -> Result<String, String>,
) -> Result<DnsVariables, String> {
    let profile = provider.profile();
    if let Some(setting) = profile.unsupported.iter().find(|setting| is_set(setting, lookup)) {
        return Err(format!("the provider {provider} is not supported with {setting}"));
    }

    let mut variables = DnsVariables::default();
    for variable in profile.variables {
        for name in variable.list_names() {
            let path = lookup(&format!("{name}_FILE"));
            let value = match (lookup(name), path) {
                (Some(value), _) => value,
                (None, Some(path)) => {
                    read_file(&path).map_err(|reason| format!("{name}_FILE: {reason}"))?
                }
                (None, None) => continue,
            };
            variables.0.insert(name.to_owned(), value.trim().to_owned());
        }

        let has_value = variable.list_names().any(|name| variables.0.contains_key(name));
        if !has_value
            && let Some(path_name) = variable.path_name
            && let Some(path) = lookup(path_name)
        {
            let name = variable.list_names().next().expect("a variable has a name");
            let value = read_file(&path).map_err(|reason| format!("{path_name}: {reason}"))?;
            variables.0.insert(name.to_owned(), value.trim().to_owned());
        }
    }
    Ok(variables)
}

/// `setting` is `NAME` or `NAME=VALUE`.
fn is_set(setting: &str, lookup: &dyn Fn(&str) -> Option<String>) -> bool {
    match setting.split_once('=') {
        Some((name, value)) => {
            lookup(name).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
        }
        None => lookup(setting).is_some() || lookup(&format!("{setting}_FILE")).is_some(),
    }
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
