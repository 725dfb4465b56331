//! Lists why its data keeps a task from starting. The text becomes the error of the pending task.
//!
//! To add an obstacle, add a variant, and return it in `Binding::Blocked`.

use super::records::COPIES_MAX;
use swarm_state::{State, Volume, VolumeCopy};
use swarm_types::{NodeId, volumes::WRITERS_LABEL};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VolumeObstacle {
    // The data is not there.
    /// A restored cluster lacks the copy. Its record holds the `reason`.
    #[error("volume {volume} {reason}")]
    AwaitsRecovery { volume: String, reason: String },
    #[error("volume {volume} is being restored on node {target}")]
    Restoring { volume: String, target: String },
    #[error("volume {volume} is being restored for all members")]
    RestoringMembers { volume: String },
    #[error("volume {volume} is restored, and the members with newer backups start first")]
    AwaitsNewerMembers { volume: String },
    #[error("volume {volume} is moving to node {target}")]
    Moving { volume: String, target: String },
    /// The node reports the copy as lost or superseded.
    #[error("{cause}: {advice}")]
    Damaged { cause: String, advice: String },
    #[error(
        "volume {volume} has an outdated copy on node {host}: \
         drop it with `swarm volume {command} --node {host} {volume}`, \
         or return to it with `swarm volume adopt --force {volume} {host}`"
    )]
    OutdatedCopy { volume: String, host: String, command: &'static str },
    #[error(
        "volume {volume} has an outdated copy on node {host}: \
         drop it with `swarm volume {command} --node {host} {volume}`"
    )]
    OutdatedReplica { volume: String, host: String, command: &'static str },
    #[error(
        "volume {volume} has an outdated copy on node {host}: \
         let this task continue on its files with `swarm volume forget --node {host} {volume}`"
    )]
    OutdatedGlobalCopy { volume: String, host: String },
    #[error(
        "volume {volume} has a newer copy on node {host}: \
         `swarm doctor` tells how to return to it or to give it up"
    )]
    NewerCopy { volume: String, host: String },
    #[error(
        "volume {volume} has only a former copy, on node {host}: \
         return to it with `swarm volume adopt --force {volume} {host}`, \
         or give it up as `swarm doctor` tells"
    )]
    LastCopy { volume: String, host: String },
    /// Names the id, because a new host may have taken the name.
    #[error(
        "volume {volume} has an outdated copy on node {host}, which is down: \
         start that node, or remove it with `swarm node rm {node}`"
    )]
    OutdatedCopyOnDownNode { volume: String, host: String, node: NodeId },

    // The task would be a second writer.
    #[error("volume {volume} is on node {host}, where the previous task has yet to stop")]
    Predecessor { volume: String, host: String },
    /// Does not name the other service, which may be in another stack.
    #[error("volume {volume} is on node {host}, where its former writer has yet to stop")]
    FormerWriter { volume: String, host: String },
    #[error(
        "volume {volume} has the writer {writer}, which the stack file lacks: \
         run `swarm service rm {writer}`, \
         or `swarm stack deploy` with a file that has both services"
    )]
    UnlistedWriter { volume: String, writer: String },
    #[error("volume {volume} allows no canary, which would start empty or be a second writer")]
    Canary { volume: String },
    /// The label of the service allows one writer.
    #[error(
        "volume {volume} has another replica as its writer: \
         lower the replicas, or allow several with the label {WRITERS_LABEL}=many"
    )]
    SingleWriter { volume: String },
    #[error(
        "volume {volume} has another replica as its writer on the node of volume {deciding}, \
         which the task needs too: lower the replicas"
    )]
    SiblingAtHome { volume: String, deciding: String },
    /// Does not advise `swarm.volume.shared`: two members of a database would corrupt their files.
    #[error(
        "volume {volume} has another replica as its writer on each node that the task could use: \
         add a node, or lower the replicas"
    )]
    SiblingOnEachNode { volume: String },

    // The records lead to no single node.
    #[error(
        "volume {volume} is on node {host}, and volume {other} is on node {other_host}: \
         {advice}"
    )]
    Scattered { volume: String, host: String, other: String, other_host: String, advice: Box<str> },
    #[error("volume {volume} is on {count} nodes ({hosts}): choose one with {means}")]
    Ambiguous { volume: String, count: usize, hosts: String, means: String },
    #[error("volume {volume} is on {COPIES_MAX} nodes: add {{{{.Task.Slot}}}} to its name")]
    TooManyCopies { volume: String },
}

impl VolumeObstacle {
    /// Returns the obstacle with the advice for a global task. That task has its node while it
    /// waits, so `volume rm` is refused. An adoption would replace the copies of other tasks.
    pub(super) fn for_global_task(self) -> Self {
        match self {
            Self::OutdatedCopy { volume, host, .. }
            | Self::OutdatedReplica { volume, host, .. } => {
                Self::OutdatedGlobalCopy { volume, host }
            }
            other => other,
        }
    }
}

/// Returns the advice for two volumes of one task, each given with the node of its copy.
///
/// For example, the operator has adopted `data` on n2, and `logs` is still recorded on n1. If n2
/// has the files of `logs` too, a move is the wrong command.
pub(super) fn advise_gathering(
    state: &State,
    first: (&Volume, NodeId),
    second: (&Volume, NodeId),
) -> String {
    // Each node may have a newer copy of the other's volume. The operator then chooses the node.
    let mut options = Vec::new();
    for ((volume, home), (_, target)) in [(first, second), (second, first)] {
        let Some(target_node) = state.node(target) else { continue };
        let name = &volume.name;
        let host = &target_node.api.description.hostname;
        let adopt = format!("`swarm volume adopt {name} {host}`");

        if volume.copies.get(&target).is_some_and(VolumeCopy::is_newer) {
            options.push(format!("continue on node {host} with its newer copy by {adopt}"));
        } else if state.node(home).is_none() {
            // No move can read from a removed node.
            options.push(format!("run {adopt} if node {host} has those files, or restore them"));
        }
    }

    if options.is_empty() {
        "bring them together with `swarm volume move`".to_owned()
    } else {
        options.join(", or ")
    }
}
