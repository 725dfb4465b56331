//! `network diagnose`: compares the observed and the desired network state of each node.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::{print, print_line};
use crate::query::escape;
use crate::render::list::{choose_format, print_rows};
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::{NetworkDiagnosis, NodeDiagnosis};

const FORMATS: Formats = Formats {
    table: "table {{.Node}}\t{{.Network}}\t{{.Status}}\t{{.Devices}}\t{{.Addresses}}\t\
            {{.Routes}}\t{{.Forwarding}}\t{{.Neighbours}}\t{{.Marks}}\t{{.Nftables}}\t\
            {{.Names}}\t{{.Repaired}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Node}}",
};
/// Maps the API's entry kinds to column names and headings.
const KINDS: [(&str, &str, &str); 8] = [
    ("devices", "Devices", "DEVICES"),
    ("addresses", "Addresses", "ADDRESSES"),
    ("routes", "Routes", "ROUTES"),
    ("forwarding", "Forwarding", "FORWARDING"),
    ("neighbours", "Neighbours", "NEIGHBOURS"),
    ("marks", "Marks", "MARKS"),
    ("nftables", "Nftables", "NFTABLES"),
    ("names", "Names", "NAMES"),
];

#[derive(clap::Args, Debug)]
pub(crate) struct DiagnoseArgs {
    /// Format output: 'table', 'json' (all details, one node per line), or a Go template for each
    /// row
    #[arg(long, value_name = "string")]
    format: Option<String>,
    #[arg(hide = true)]
    networks: Vec<String>,
}

/// Prints the observed and desired entry counts of all nodes, followed by the entries that differ.
pub(super) async fn diagnose(args: &DiagnoseArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let query = match args.networks.as_slice() {
        [] => String::new(),
        [network] => format!("?network={}", escape(network)),
        _ => return Err(invocation.wrong_args("requires at most 1 argument")),
    };
    let nodes: Vec<NodeDiagnosis> =
        cli.api.get(&format!("{}{query}", paths::DIAGNOSE_NETWORKS)).await?;

    match choose_format(args.format.as_deref(), "", false) {
        "json" => nodes.iter().try_for_each(|node| {
            print_line(&serde_json::to_string(node).expect("a diagnosis is plain JSON"))
        }),
        format => {
            print_rows(&FORMATS, format, false, &header(), nodes.iter().flat_map(rows))?;
            if format == "table" { print(&problem_lines(&nodes)) } else { Ok(()) }
        }
    }
}

fn header() -> Header {
    let first = [("Node", "NODE"), ("Network", "NETWORK"), ("Status", "STATUS")];
    let kinds = KINDS.map(|(_, column, heading)| (column, heading));
    Header::new(first.into_iter().chain(kinds).chain([("Repaired", "REPAIRED")]))
}

/// Returns one row per network. A node without networks or without a response gets one row with an
/// empty network.
fn rows(node: &NodeDiagnosis) -> Vec<Row> {
    let repaired = if node.error.is_empty() { node.repaired.to_string() } else { String::new() };
    let row = |network: &NetworkDiagnosis, status: String| {
        let row = Row::new("network.diagnoseContext")
            .column("Node", node.hostname.as_str())
            .column("Network", network.name.as_str())
            .column("Status", status);
        let row = KINDS.iter().fold(row, |row, (kind, column, _)| {
            let counts = match network.entries.get(*kind) {
                Some(entries) => format!("{}/{}", entries.actual, entries.desired),
                None => String::new(),
            };
            row.column(column, counts)
        });
        row.column("Repaired", repaired.as_str())
    };

    if node.networks.is_empty() {
        let status = if node.error.is_empty() { "no networks" } else { "unknown" };
        return vec![row(&NetworkDiagnosis::default(), status.to_owned())];
    }
    let rows = node.networks.iter().map(|network| row(network, status(network)));
    rows.collect()
}

fn status(network: &NetworkDiagnosis) -> String {
    let is_right = network.error.is_empty()
        && network.entries.values().all(swarm_types::DiagnosedEntries::is_consistent);
    if is_right { "ok" } else { "wrong" }.to_owned()
}

/// Returns a blank line and one line per problem, or an empty string if there are no problems.
fn problem_lines(nodes: &[NodeDiagnosis]) -> String {
    let mut lines = Vec::new();
    for node in nodes {
        if !node.error.is_empty() {
            lines.push(format!("{}: {}", node.hostname, node.error));
        }
        lines.extend(node.problems.iter().map(|problem| format!("{}: {problem}", node.hostname)));

        for network in &node.networks {
            let location = format!("{}, network {}", node.hostname, network.name);
            if !network.error.is_empty() {
                lines.push(format!("{location}: {}", network.error));
            }
            for (kind, entries) in &network.entries {
                for text in &entries.missing {
                    lines.push(format!("{location}: missing in {kind}: {text}"));
                }
                for text in &entries.unexpected {
                    lines.push(format!("{location}: unexpected in {kind}: {text}"));
                }
            }
        }
    }

    if lines.is_empty() { String::new() } else { format!("\n{}\n", lines.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_template::render_rows;

    #[test]
    fn table_shows_counts_and_lists_problems() {
        let entries = |actual: u64, missing: &[&str]| serde_json::json!({"Desired": 2, "Actual": actual, "Missing": missing});
        let nodes: Vec<NodeDiagnosis> = serde_json::from_value(serde_json::json!([
            {"Hostname": "one", "Repaired": 3, "Problems": ["published port 80/tcp cannot be opened: Address in use"], "Networks": [
                {"Name": "front", "Entries": {"routes": entries(1, &["10.0.1.4/32 via 169.254.0.2 dev vx0"]), "names": entries(2, &[])}},
            ]},
            {"Hostname": "two", "Error": "the node is down"},
        ]))
        .expect("the fixture is valid");
        let shown = render_rows(FORMATS.table, &header(), nodes.iter().flat_map(rows))
            .expect("the template renders");
        let lines: Vec<Vec<&str>> =
            shown.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["one", "front", "wrong", "1/2", "2/2", "3"]);
        assert_eq!(lines[2], ["two", "unknown"]);
        let expected = "
one: published port 80/tcp cannot be opened: Address in use
one, network front: missing in routes: 10.0.1.4/32 via 169.254.0.2 dev vx0
two: the node is down
";
        assert_eq!(problem_lines(&nodes), expected);
        assert_eq!(problem_lines(&[]), "");
    }
}
