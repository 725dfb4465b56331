//! `network ls`: lists networks by name.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::query::Filters;
use crate::render::list::{ListFlags, print_rows};
use swarm_template::{Formats, Header, Row, natural};
use swarm_types::Network;

/// Length of a truncated id.
const SHORT_ID: usize = 12;

const FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    raw: Some("network_id: {{.ID}}\nname: {{.Name}}\ndriver: {{.Driver}}\nscope: {{.Scope}}\n"),
    raw_quiet: Some("network_id: {{.ID}}"),
    quiet: "{{.ID}}",
};

#[derive(clap::Args, Debug)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    list: ListFlags,
    /// Do not truncate the output
    #[arg(long, boolean_flag())]
    no_trunc: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn ls(args: &LsArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;

    let flags = &args.list;
    let mut networks: Vec<Network> =
        cli.api.get(&Filters::from_flags(&flags.filter).url("/networks", &[])).await?;
    networks.sort_by(|a, b| natural::compare(&a.name, &b.name));

    let full = args.no_trunc.unwrap_or_default();
    let format = flags.format(&cli.config.networks_format);
    let rows = networks.iter().map(|network| row(network, full));
    print_rows(&FORMATS, format, flags.is_quiet(), &header(), rows)
}

fn header() -> Header {
    Header::new([
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
        ("CreatedAt", "CREATED AT"),
    ])
}

fn row(network: &Network, full: bool) -> Row {
    let id = if full { network.id.clone() } else { network.id.chars().take(SHORT_ID).collect() };
    let created = network.created.to_string().replacen('T', " ", 1);
    let created = created
        .strip_suffix('Z')
        .map_or_else(|| created.clone(), |time| format!("{time} +0000 UTC"));

    Row::new("network.networkContext")
        .column("ID", id.as_str())
        .column("Name", network.name.as_str())
        .column("Driver", network.driver.as_str())
        .column("Scope", network.scope.as_str())
        .column("IPv4", network.enable_ipv4.to_string())
        .column("IPv6", network.enable_ipv6.to_string())
        .column("Internal", network.internal.to_string())
        .column("CreatedAt", created)
        .labels(&network.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_template::render_rows;

    #[test]
    fn table_matches_docker() {
        let network: Network = serde_json::from_value(serde_json::json!({
            "Name": "ingress", "Id": "abcdefghijklmnopqrstuvwxy", "Scope": "swarm", "Driver": "overlay", "Ingress": true,
            "Created": "2024-01-01T00:00:00Z", "Containers": null, "Labels": null, "Options": null,
        }))
        .expect("the fixture is a network");
        let expected = "\
NETWORK ID     NAME      DRIVER    SCOPE
abcdefghijkl   ingress   overlay   swarm
";
        assert_eq!(
            render_rows(FORMATS.table, &header(), [row(&network, false)])
                .expect("the template renders"),
            expected
        );
        let format = "{{.ID}} {{.IPv6}} {{.Internal}} {{.CreatedAt}}";
        let expected = "abcdefghijklmnopqrstuvwxy false false 2024-01-01 00:00:00 +0000 UTC\n";
        assert_eq!(
            render_rows(format, &header(), [row(&network, true)]).expect("the template renders"),
            expected
        );
    }
}
