//! Adapts the API's messages to users of `swarm`. The API keeps Docker's texts, because Docker's
//! clients and scripts match them.

const DIAL_ERROR: &str = "connection error: desc = \"transport: Error while dialing ";

/// Removes the gRPC prefixes, and replaces docker commands with ours. `docker swarm init` would
/// turn on the swarm mode of dockerd.
pub(crate) fn reword_error(message: &str) -> String {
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
