//! The labels of a task's container. The executor writes them, and the gateway reads them.

use swarm_types::{PortConfig, PublishMode, TaskId};

pub const LABEL_TASK_ID: &str = "com.docker.swarm.task.id";
pub const LABEL_NODE_ID: &str = "com.docker.swarm.node.id";

/// Names the agent that created the container. It outlives the node id, and Docker Swarm does not
/// set it.
pub const LABEL_CREATOR: &str = "com.docker.swarm.creator";

/// The number of networks that a container needs before it starts. Set only if it exceeds one.
pub const LABEL_NETWORKS: &str = "com.docker.swarm.networks";

/// The host ports that the agent publishes for a container. The engine does not know them.
pub const LABEL_PORTS: &str = "com.docker.swarm.ports";

/// The reference that the client gave, on a container that was created from the agent's tag of that
/// image.
pub const LABEL_IMAGE: &str = "com.docker.swarm.image";

/// The stack of the task's service, for the log that outlives the container. The operator's
/// `com.docker.stack.namespace` proves nothing.
pub const LABEL_STACK: &str = "com.docker.swarm.stack";

/// The sources of the binds of a restricted task, as a JSON object whose values say whether the
/// bind is protected. Set only if the task has a bind. The engine's list of mounts also has those
/// of the agent, which may pass links.
pub const LABEL_RESTRICTED_BINDS: &str = "com.docker.swarm.restricted-binds";

/// The volumes that the engine has created for the container end with it. Without this label, its
/// slot keeps those of the image.
pub const LABEL_SCRATCH_VOLUMES: &str = "com.docker.swarm.scratch-volumes";

/// The seconds that a container on new data has to pass its health check.
pub const LABEL_FIRST_START: &str = "com.docker.swarm.first-start";

pub use swarm_protocol::restriction::LABEL_VOLUME_OWNER;

/// Formats the value of [`LABEL_CREATOR`]. The driver name depends only on the path of the state
/// directory, so it survives its deletion. The container's name excludes the containers that
/// inherit the label from a committed image.
pub fn creator_text(driver: &str, container_name: &str) -> String {
    format!("{driver}/{container_name}")
}

/// Formats the value of [`LABEL_STACK`]. The task's id excludes a value that an image or a spec has
/// brought.
pub fn stack_text(task: TaskId, stack: &str) -> String {
    format!("{task}/{stack}")
}

/// Parses the value of [`LABEL_STACK`].
pub fn parse_stack(task: TaskId, text: &str) -> Option<&str> {
    text.strip_prefix(task.as_str())?.strip_prefix('/')
}

/// Formats the value of [`LABEL_PORTS`]: `8080:80/tcp,5353:53/udp`.
pub fn ports_text(ports: &[PortConfig]) -> String {
    let text = |port: &PortConfig| {
        format!("{}:{}/{}", port.published_port, port.target_port, port.protocol)
    };
    ports.iter().map(text).collect::<Vec<_>>().join(",")
}

/// Parses the value of [`LABEL_PORTS`].
pub fn parse_ports(text: &str) -> impl Iterator<Item = PortConfig> {
    text.split(',').filter_map(|port| {
        let (published_port, rest) = port.split_once(':')?;
        let (target_port, protocol) = rest.split_once('/')?;
        Some(PortConfig {
            name: String::new(),
            protocol: protocol.parse().ok()?,
            target_port: target_port.parse().ok()?,
            published_port: published_port.parse().ok()?,
            publish_mode: PublishMode::Host,
        })
    })
}
