//! `ca`: prints and rotates the cluster's root certificate, and permits the renewal of expired
//! certificates.

use super::{external_ca::external_ca, stored_spec::stored_spec};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line, print_raw, terminal_width, warn};
use crate::service::flags::parse::duration;
use crate::service::progress::{ProgressMessage, Screen};
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_files::beneath::read_input_text;
use swarm_types::{ExternalCa, Nanos, Node, NodeState, Swarm, TlsInfo};
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait ends if no node gets further for this long. It covers an election, and several attempts
/// at an external CA.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args, Debug)]
pub(crate) struct CaArgs {
    /// Path to the PEM-formatted root CA certificate to use for the new cluster
    #[arg(long, value_name = "pem-file", value_parser = pem_file)]
    ca_cert: Option<String>,
    /// Path to the PEM-formatted root CA key to use for the new cluster
    #[arg(long, value_name = "pem-file", value_parser = pem_file)]
    ca_key: Option<String>,
    /// Validity period for node certificates (ns|us|ms|s|m|h) (default 2160h0m0s)
    #[arg(long, value_name = "duration", value_parser = duration)]
    cert_expiry: Option<Nanos>,
    /// Exit immediately instead of waiting for the root rotation to converge
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Specifications of one or more certificate signing endpoints
    #[arg(long, value_name = "external-ca", value_parser = external_ca)]
    external_ca: Vec<ExternalCa>,
    /// Suppress progress output
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
    /// Let the nodes renew certificates that expired while they were switched off, for one hour
    #[arg(long, conflicts_with_all = ["ca_cert", "ca_key", "cert_expiry", "external_ca", "rotate"])]
    renew_expired: bool,
    /// Rotate the swarm CA - if no certificate or key are provided, new ones will be generated
    #[arg(long, boolean_flag())]
    rotate: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

fn pem_file(path: &str) -> Result<String, String> {
    let text = read_input_text(path).map_err(|error| format!("open {path}: {error}"))?;
    if text.contains("-----BEGIN ") {
        Ok(text)
    } else {
        Err("file contents must be in PEM format".to_owned())
    }
}

pub(super) async fn run(args: &CaArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    if args.renew_expired {
        cli.api.post_empty(paths::RENEW_EXPIRED, None::<&()>).await?;
        return print_line(
            "This manager renews the expired certificates of the swarm's nodes for one hour. \
             They return by themselves.",
        );
    }

    let swarm: Swarm = cli.api.get("/swarm").await?;
    if !args.rotate.unwrap_or_default() {
        let given = [
            ("ca-cert", args.ca_cert.is_some()),
            ("ca-key", args.ca_key.is_some()),
            ("cert-expiry", args.cert_expiry.is_some()),
            ("external-ca", !args.external_ca.is_empty()),
        ];
        if let Some((name, _)) = given.iter().find(|(_, is_set)| *is_set) {
            return Err(CliError::new(format!(
                "`--{name}` flag requires the `--rotate` flag to update the CA"
            )));
        }
        return show(&swarm);
    }

    match (&args.ca_cert, &args.ca_key) {
        (Some(_), None) if args.external_ca.is_empty() => {
            let message = "the --ca-cert flag requires that a --ca-key flag and/or --external-ca \
                flag be provided as well";
            return Err(CliError::new(message));
        }
        (None, Some(_)) => {
            return Err(CliError::new(
                "the --ca-key flag requires that a --ca-cert flag be provided as well",
            ));
        }
        _ => {}
    }

    let (version, raw) = stored_spec(cli).await?;
    let mut spec = swarm.spec.clone();
    let ca = &mut spec.ca_config;
    ca.node_cert_expiry = args.cert_expiry.unwrap_or(ca.node_cert_expiry);
    if !args.external_ca.is_empty() {
        ca.external_cas.clone_from(&args.external_ca);
        for external in ca.external_cas.iter_mut().filter(|external| external.ca_cert.is_empty()) {
            external.ca_cert = args.ca_cert.clone().unwrap_or_default();
        }
    }
    ca.signing_ca_cert = args.ca_cert.clone().unwrap_or_default();
    ca.signing_ca_key = args.ca_key.clone().unwrap_or_default();
    if args.ca_cert.is_none() && args.ca_key.is_none() {
        ca.force_rotate += 1;
    }

    let spec = crate::json_patch::apply_changes(raw, &swarm.spec, &spec)?;
    cli.api.post_empty(&format!("/swarm/update?version={}", version.index), Some(&spec)).await?;
    if args.detach.unwrap_or_default() {
        return Ok(());
    }

    show(&until_rotated(args.quiet.unwrap_or_default(), cli).await?)
}

fn show(swarm: &Swarm) -> CliResult {
    let root = swarm.tls_info.trust_root.trim();
    if root.is_empty() {
        return Err(CliError::new("No CA information available"));
    }
    print_line(root)
}

/// Waits for the rotation to finish, but not for a node that is down. After a failure or SIGINT the
/// rotation continues in the cluster.
async fn until_rotated(quiet: bool, cli: &Cli) -> CliResult<Swarm> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut screen = terminal_width().map_or_else(Screen::plain, Screen::terminal);
    let mut last_step = None;
    let mut progressed_at = Instant::now();

    loop {
        let swarm: Swarm = cli.api.get("/swarm").await?;
        let nodes: Vec<Node> = cli.api.get("/nodes").await?;
        if !quiet {
            let text: String =
                progress(&swarm, &nodes).iter().map(|message| screen.draw(message)).collect();
            print_raw(&text)?;
        }

        let lagging = list_lagging_nodes(&swarm, &nodes);
        let are_all_down = lagging.iter().all(|node| node.status.state == NodeState::Down);
        if !swarm.root_rotation_in_progress && are_all_down {
            if !lagging.is_empty() {
                let names = name_nodes(&lagging);
                warn(&format!(
                    "WARNING: these nodes are down, and still trust the old root: {names}"
                ));
            }
            return Ok(swarm);
        }
        if are_all_down && !lagging.is_empty() {
            return Err(explain_unfinished("are down", &lagging));
        }

        let step = Some((swarm.root_rotation_in_progress, lagging.len()));
        if step != last_step {
            last_step = step;
            progressed_at = Instant::now();
        } else if progressed_at.elapsed() >= STALL_TIMEOUT {
            return Err(explain_unfinished("do not follow it", &lagging));
        }

        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = interrupt.recv() => {
                if !quiet {
                    print(
                        "Operation continuing in background.\n\
                         Use `swarm node ls` to check progress.\n",
                    )?;
                }
                return Err(CliError::interrupted());
            }
        }
    }
}

/// The nodes first get new certificates, and then the new root.
fn list_lagging_nodes<'a>(swarm: &Swarm, nodes: &'a [Node]) -> Vec<&'a Node> {
    let is_done: fn(&TlsInfo, &Node) -> bool =
        if swarm.root_rotation_in_progress { has_issuer } else { trusts };
    nodes.iter().filter(|node| !is_done(&swarm.tls_info, node)).collect()
}

fn explain_unfinished(reason: &str, lagging: &[&Node]) -> CliError {
    if lagging.is_empty() {
        return "the leader has not completed the rotation; see `swarm doctor`".into();
    }

    CliError::new(format!(
        "the rotation is not complete, because these nodes {reason}: {}\n\
         It completes by itself when they have a new certificate, or after `swarm node rm`. \
         `swarm info` shows whether it is still in progress.",
        name_nodes(lagging)
    ))
}

fn name_nodes(nodes: &[&Node]) -> String {
    let mut names = Vec::new();
    for node in nodes {
        let hostname = node.description.hostname.as_str();
        names.push(if hostname.is_empty() { node.id.as_str() } else { hostname });
    }

    names.sort_unstable();
    names.join(", ")
}

/// Whether the node's certificate has the desired issuer.
fn has_issuer(desired: &TlsInfo, node: &Node) -> bool {
    let observed = &node.description.tls_info;
    observed.cert_issuer_public_key == desired.cert_issuer_public_key
        && observed.cert_issuer_subject == desired.cert_issuer_subject
}

fn trusts(desired: &TlsInfo, node: &Node) -> bool {
    node.description.tls_info.trust_root == desired.trust_root
}

fn progress(swarm: &Swarm, nodes: &[Node]) -> Vec<ProgressMessage> {
    let desired = &swarm.tls_info;
    let all = nodes.len();
    let count = |is_done: fn(&TlsInfo, &Node) -> bool| {
        nodes.iter().filter(|node| is_done(desired, node)).count()
    };
    let line =
        |id: &str, text: String| ProgressMessage::Line { id: id.to_owned(), text, bar: None };

    let mut messages = vec![line(
        "  rotated TLS certificates",
        format!("{} out of {all} nodes", count(has_issuer)),
    )];
    // The trust root stays the old one until all nodes have new certificates.
    let trusting = if swarm.root_rotation_in_progress { 0 } else { count(trusts) };
    messages.push(line("  rotated CA certificates", format!("{trusting} out of {all} nodes")));
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn node(issuer: &str, root: &str) -> Node {
        let info =
            json!({"TrustRoot": root, "CertIssuerSubject": "", "CertIssuerPublicKey": issuer});
        let node = json!({
            "ID": "1111111111111111111111111", "Version": {"Index": 1}, "CreatedAt": "2026-01-01T00:00:00Z",
            "UpdatedAt": "2026-01-01T00:00:00Z", "Spec": {"Role": "worker", "Availability": "active"},
            "Description": {"Hostname": "h", "TLSInfo": info}, "Status": {"State": "ready"}
        });
        serde_json::from_value(node).expect("a node")
    }

    #[test]
    fn nodes_are_counted_by_issuer_and_by_root() {
        let info = |issuer: &str, root: &str| TlsInfo {
            trust_root: root.to_owned(),
            cert_issuer_public_key: issuer.to_owned(),
            ..TlsInfo::default()
        };
        let desired = info("new", "root");
        assert!(
            has_issuer(&desired, &node("new", "old"))
                && !has_issuer(&desired, &node("old", "root"))
        );
        assert!(trusts(&desired, &node("new", "root")) && !trusts(&desired, &node("new", "old")));
    }
}
