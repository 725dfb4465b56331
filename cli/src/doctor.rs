//! `doctor`: prints the findings of the agent's checks, one per line.

use crate::cli::{Api, Cli};
use crate::color;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{escape_control, print_line, print_raw, stdout_has_colors, warn};
use crate::wording::format_line;
use std::collections::BTreeSet;
use std::time::Duration;
use swarm_client::paths;
use swarm_template::natural;
use swarm_types::{Finding, Severity};

/// The exit code if there are warnings and no errors.
const EXIT_WARNINGS: u8 = 2;
/// A new node needs a moment for its session and its networks, and new managers may hold an
/// election.
const RECHECKS_MAX: usize = 5;
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
pub(crate) struct DoctorArgs {
    /// Also show the checks that passed
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    /// Format output: 'text' (default) or 'json' (one finding per line)
    #[arg(long, value_name = "string")]
    format: Option<String>,
    /// Check only this host and its paths to the other nodes
    #[arg(long, boolean_flag())]
    local: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(args: &DoctorArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let is_json = match args.format.as_deref() {
        None | Some("text") => false,
        Some("json") => true,
        Some(other) => {
            return Err(CliError::flags(format!("invalid format {other:?}: use text or json")));
        }
    };

    let scope = if args.local == Some(true) { "local" } else { "cluster" };
    let findings = fetch_findings(&cli.api, scope).await?;
    report(findings, args.all == Some(true), is_json)
}

/// Prints the findings for a cluster that has just changed. Only errors that last fail the command.
pub(crate) async fn check_cluster(api: &Api) -> CliResult {
    let mut findings = fetch_findings(api, "cluster").await;
    for _ in 0..RECHECKS_MAX {
        if findings.as_ref().is_ok_and(|findings| findings.iter().flatten().all(is_settled)) {
            break;
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
        findings = fetch_findings(api, "cluster").await;
    }

    let mut findings = findings?;
    findings.iter_mut().for_each(|findings| findings.retain(|finding| !finding.is_note()));
    // A service that was broken before says nothing about the hosts, and neither does a backup.
    for finding in findings.iter_mut().flatten() {
        if finding.check == Finding::TASKS || finding.check.starts_with("backup") {
            finding.severity = finding.severity.min(Severity::Warning);
        }
    }

    match report(findings, false, false) {
        Err(error) if error.code() == EXIT_WARNINGS => Ok(()),
        outcome => outcome,
    }
}

/// A node is ready a moment before it serves the published ports.
fn is_settled(finding: &Finding) -> bool {
    finding.severity == Severity::Ok
        || (finding.severity == Severity::Warning && finding.check != "published-port")
}

fn report(findings: Option<Vec<Finding>>, shows_all: bool, is_json: bool) -> CliResult {
    let mut findings = findings.ok_or(
        "This daemon is not swarm-agent. Point --host or DOCKER_HOST at the socket of the agent.",
    )?;
    findings.sort_by(|a, b| natural::compare(&a.hostname, &b.hostname));

    for finding in &findings {
        let is_shown =
            shows_all || finding.severity != Severity::Ok || (finding.is_note() && !is_json);
        if !is_shown {
            continue;
        }

        if is_json {
            print_line(&serde_json::to_string(finding).expect("a finding is plain JSON"))?;
        } else {
            print_finding(finding)?;
        }
    }

    let count =
        |severity: Severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let passed = count(Severity::Ok);
    let warnings = count(Severity::Warning);
    let errors = count(Severity::Error);
    if !is_json {
        let nodes: BTreeSet<_> = findings.iter().filter_map(|finding| finding.node_id).collect();
        let hosts = nodes.len().max(1);
        print_line(&format!(
            "Hosts: {hosts}, passed: {passed}, warnings: {warnings}, errors: {errors}"
        ))?;
    }

    match (errors, warnings) {
        (0, 0) => Ok(()),
        (0, _) => Err(CliError::silent(EXIT_WARNINGS)),
        _ => Err(CliError::silent(1)),
    }
}

/// Prints the problems of a new node. They do not fail the command, because the node is in the
/// swarm already.
pub(crate) async fn warn_of_setup_problems(cli: &Cli) {
    match fetch_findings(&cli.api, "setup").await {
        Ok(findings) => findings.iter().flatten().for_each(|finding| warn(&format_line(finding))),
        Err(error) => warn(&format!("WARNING: could not check this node: {error}")),
    }
}

/// Returns `None` if the daemon has no checks, as dockerd does.
async fn fetch_findings(api: &Api, scope: &str) -> CliResult<Option<Vec<Finding>>> {
    let text = api.find_text(&format!("{}?scope={scope}", paths::DOCTOR)).await?;
    text.map(|text| serde_json::from_str(&text))
        .transpose()
        .map_err(|error| CliError::new(format!("Error reading JSON: {error}")))
}

fn print_finding(finding: &Finding) -> CliResult {
    let line = format_line(finding);
    let style = match finding.severity {
        Severity::Warning if stdout_has_colors() => color::WARNING,
        Severity::Error if stdout_has_colors() => color::ERROR,
        _ => return print_line(&line),
    };
    print_raw(&format!("{}\n", color::paint(style, &escape_control(&line))))
}
