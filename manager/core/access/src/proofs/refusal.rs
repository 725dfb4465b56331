//! Lists why a proof is refused, apart from a missing right and a violation of admission.

use crate::Denial;
use swarm_types::TaskId;

#[derive(Debug, thiserror::Error)]
pub(super) enum ProofRefusal {
    #[error("task {0} has no node")]
    Unassigned(TaskId),
    #[error("task {0} has no service")]
    NoService(TaskId),
    #[error("{0} has asked for it, and has lost its rights since")]
    RightsLost(String),

    #[error("no service uses {0}")]
    Unused(String),
    #[error(
        "{deployer} wrote the spec that asks for the backup of {name}, which stack {stack} may \
         not mount; an admin grants it with `{command}`"
    )]
    MountNotGranted { deployer: String, name: String, stack: String, command: String },
    #[error(
        "{client} may not start the backup of {name}, because it pauses the tasks of another stack"
    )]
    PausesOtherStack { client: String, name: String },
    #[error("task {0} has ended before its dump command")]
    DumpTaskEnded(TaskId),
    /// Holds why the author of the command may not enter the task.
    #[error("the dump command is refused: {0}")]
    DumpDenied(String),

    #[error("no admin of the cluster moves volume {0}")]
    NotMoved(String),
    #[error("the cluster has no record of the backup for {0}")]
    UnknownBackup(String),
    #[error("only an admin of the cluster may restore data that another stack uses")]
    RestoresOtherStack,
    #[error(
        "only an admin of the cluster may restore a bind, or a volume whose name does not \
         start with that of its stack"
    )]
    RestoresForeignName,
    #[error(
        "the data is on a manager, where stack {0} may not write; an admin of the cluster can \
         restore it"
    )]
    RestoresOnManager(String),
}

impl From<ProofRefusal> for Denial {
    fn from(refusal: ProofRefusal) -> Self {
        Self(refusal.to_string())
    }
}
