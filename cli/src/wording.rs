//! Adapts the API's messages to users of `swarm`. The API keeps Docker's texts, because Docker's
//! clients and scripts match them.

use swarm_types::TaskId;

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

/// Returns the task that paused or rolled back an update. The API names it only in the message.
pub(crate) fn task_in_update_message(message: &str) -> Option<TaskId> {
    let (_, rest) = message.split_once(" task ")?;
    TaskId::parse(rest.split([' ', ':', ';']).next()?).ok()
}

/// Removes the task id from the message of an update, if a reason follows it.
pub(crate) fn reword_update_message(message: &str) -> String {
    match task_in_update_message(message).filter(|id| !message.ends_with(id.as_str())) {
        Some(id) => {
            let without_id = message.replacen(&format!("task {id}"), "a task", 1);
            without_id.replacen("task: task: ", "task: ", 1)
        }
        None => message.to_owned(),
    }
}
