//! Adapts the API's messages to users of `swarm`. The API keeps Docker's texts, because Docker's
//! clients and scripts match them.

use swarm_types::Finding;

const DIAL_ERROR: &str = "connection error: desc = \"transport: Error while dialing ";

/// Removes the gRPC prefixes, and replaces docker commands with ours. `docker swarm init` would
/// turn on the swarm mode of dockerd.
pub fn reword_error(message: &str) -> String {
    let mut text =
        message.replace("\"docker swarm ", "\"swarm ").replace("\"docker info\"", "\"swarm info\"");
    while let Some((before, rest)) = text.split_once("rpc error: code = ")
        && let Some((_, description)) = rest.split_once(" desc = ")
    {
        text = format!("{before}{description}");
    }

    match text.split_once(DIAL_ERROR) {
        Some((before, cause)) => {
            format!("{before}could not reach the manager: {}", cause.trim_end_matches('"'))
        }
        None => text,
    }
}

/// Returns a finding of the doctor as one line.
pub fn format_line(finding: &Finding) -> String {
    let subject = match &finding.node_id {
        _ if !finding.hostname.is_empty() => finding.hostname.as_str(),
        Some(id) => id.as_str(),
        None => "cluster",
    };
    let advice =
        if finding.advice.is_empty() { String::new() } else { format!(" {}.", finding.advice) };
    let severity = if finding.is_note() {
        "NOTE".to_owned()
    } else {
        finding.severity.as_str().to_uppercase()
    };
    let message = reword_error(finding.message.trim_end_matches('.'));

    // Errors of other programs may span several lines.
    format!("{severity}: {subject}: {}: {message}.{advice}", finding.check).replace('\n', " ")
}
