//! The `route` commands show and configure the built-in reverse proxy.

mod import;
mod zone;

use crate::cli::Cli;
use crate::command_line::{Invocation, PositionalArgs};
use crate::error::CliResult;
use crate::output::{print, warn};
use crate::render::list::{ListFormatArgs, choose_format, print_rows};
use std::collections::BTreeSet;
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::routes::{CertificateSource, CertificateStatus, RouteList, RouteStatus};

const FORMATS: Formats = Formats {
    table: "table {{.Host}}\t{{.Service}}\t{{.Tasks}}\t{{.Certificate}}\t{{.Expires}}\t{{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Host}}",
};
const PROXY_IS_OFF: &str = "The proxy is off. Turn it on with 'swarm update --proxy=on'.";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum RouteCommand {
    /// List routes with their tasks, certificates and problems
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListFormatArgs),
    /// Print the root certificate of the cluster's CA for routes
    #[command(override_usage = "")]
    Ca(PositionalArgs),
    /// Take over Traefik's flags, files and certificates
    #[command(override_usage = "[OPTIONS] [FILE...] [-- TRAEFIK_FLAG...]", after_help = import::EXAMPLES)]
    Import(import::ImportArgs),
    /// Manage the DNS zones for wildcard certificates
    #[command(subcommand, override_usage = "COMMAND")]
    Zone(zone::ZoneCommand),
}

pub(crate) async fn run(command: RouteCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        RouteCommand::Ls(ListFormatArgs { format, args }) => {
            print_routes(&fetch_routes(&args, invocation, cli).await?, format.as_deref())
        }
        RouteCommand::Ca(PositionalArgs { args }) => {
            match fetch_routes(&args, invocation, cli).await? {
                list if !list.ca_cert.is_empty() => print(&list.ca_cert),
                list if list.enabled => Err(
                    "The leader has not created the CA yet. If this lasts, see the leader's log."
                        .into(),
                ),
                _ => Err(PROXY_IS_OFF.into()),
            }
        }
        RouteCommand::Import(args) => import::run(args, invocation, cli).await,
        RouteCommand::Zone(command) => zone::run(command, invocation, cli).await,
    }
}

async fn fetch_routes(args: &[String], invocation: &Invocation, cli: &Cli) -> CliResult<RouteList> {
    invocation.no_args(args)?;
    let list: Option<RouteList> = cli.api.find(paths::LIST_ROUTES).await?;
    Ok(list.ok_or(
        "This daemon is not swarm-agent. Point --host or DOCKER_HOST at the socket of the agent.",
    )?)
}

fn print_routes(list: &RouteList, format: Option<&str>) -> CliResult {
    if !list.enabled {
        warn(PROXY_IS_OFF);
    }

    let header = Header::new([
        ("Name", "NAME"),
        ("Host", "HOST"),
        ("Service", "SERVICE"),
        ("Tasks", "TASKS"),
        ("Certificate", "CERTIFICATE"),
        ("Expires", "EXPIRES"),
        ("Error", "ERROR"),
    ]);
    let rows = list.routes.iter().map(to_row);
    print_rows(&FORMATS, choose_format(format, "", false), false, &header, rows)
}

fn to_row(route: &RouteStatus) -> Row {
    let describe = |certificate: &CertificateStatus| match certificate.source {
        CertificateSource::Secret => format!("secret {}", certificate.secret),
        source => source.to_string(),
    };
    let sources: BTreeSet<_> = route.certificates.iter().map(describe).collect();
    let expiry = route
        .certificates
        .iter()
        .map(|certificate| certificate.expires_at)
        .min()
        .map(|time| time.to_string())
        .unwrap_or_default();
    let problems: Vec<_> = route.problems.iter().map(|problem| problem.message.as_str()).collect();
    // A rule from a Compose file may span several lines.
    let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");

    Row::new("formatter.routeContext")
        .column("Name", route.name.as_str())
        .column("Host", one_line(&route.host))
        .column("Service", route.service.as_str())
        .column("Tasks", format!("{}/{}", route.healthy_tasks, route.desired_tasks))
        .column("Certificate", Vec::from_iter(sources).join(", "))
        .column("Expires", expiry.split_once('T').map_or("", |(date, _)| date))
        .column("Error", one_line(&problems.join("; ")))
}
