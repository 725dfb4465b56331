//! Proves the parts of a backup: to read the data, to pause its writers, and to run a dump command.
//!
//! For example, an admin's privileged task runs in the stack `shop`. A deployer replaces its spec
//! with one that has a dump command and fits no node. The old task keeps running, and the command
//! must not run in it.

use super::{
    mounts::{MountProof, Reading, scope_of_authors},
    refusal::ProofRefusal,
    requester::current_principal,
    tasks::{TaskProof, any_deployer},
};
use crate::Denial;
use std::{collections::BTreeSet, time::Duration};
use swarm_data::backups::{CoveredData, DumpCommand, PauseTerms, SpecAuthor};
use swarm_state::{Requester, State, Task};
use swarm_types::{
    NodeId,
    access::{PauseScope, Right, stack_of},
};

impl MountProof<Reading> {
    /// One of the specs that ask for the backup must be allowed to mount the data.
    pub fn for_backup(state: &State, data: &CoveredData) -> Result<Self, Denial> {
        let scope = scope_of_authors(state, &data.authors, &data.location.name)?;
        Ok(Self::new(&data.location.name, data.location.node, scope))
    }
}

/// Allows to run the command of the label `swarm.backup.dump` in one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpProof {
    entry: TaskProof,
    command: String,
}

impl DumpProof {
    /// The author of the label must be able to enter the task.
    pub fn new(state: &State, dump: &DumpCommand) -> Result<Self, Denial> {
        let task = state.task(dump.task).ok_or(ProofRefusal::DumpTaskEnded(dump.task))?;

        let restriction =
            state.task_owner_labels(task).and_then(|labels| state.access().restriction(labels));
        let author = match (&dump.author, restriction) {
            // An admin takes a deployer's labels over with a new image. That makes them the admin's
            // for the new tasks only.
            (SpecAuthor::Admin, Some(policy)) if !dump.is_meant_for_task(state) => {
                any_deployer(&policy.name)
            }
            (author, _) => author.clone(),
        };

        match TaskProof::for_author(state, &author, task) {
            Ok(entry) => Ok(Self { entry, command: dump.command.clone() }),
            Err(denial) => Err(ProofRefusal::DumpDenied(denial.0.replace('\n', " ")).into()),
        }
    }

    #[must_use]
    pub fn entry(&self) -> &TaskProof {
        &self.entry
    }

    #[must_use]
    pub fn command(&self) -> &str {
        &self.command
    }
}

/// Allows to pause containers of one node for a limited time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FreezeProof {
    node: NodeId,
    limit: Duration,
    scope: PauseScope,
}

impl FreezeProof {
    /// `data` is any member of the group that is frozen together. `requester` has started the run,
    /// and pauses only what it could scale.
    pub fn new(state: &State, data: &CoveredData, requester: &Requester) -> Result<Self, Denial> {
        let PauseTerms { stacks, mut includes_other_writers } = data.pause.clone();

        if let Requester::Limited { client, rights } = requester {
            let principal = current_principal(state, client, rights)?;
            principal.require(Right::Scale)?;

            let pauses_other_stack =
                stacks.iter().any(|stack| !principal.rights.covers(Some(stack)));
            if pauses_other_stack {
                let name = data.location.name.clone();
                return Err(
                    ProofRefusal::PausesOtherStack { client: principal.to_string(), name }.into()
                );
            }

            // Another writer may be a container outside of all stacks.
            includes_other_writers &= principal.rights.cluster;
        }

        let node = data.location.node;
        let scope = if includes_other_writers {
            PauseScope::Any
        } else {
            tasks_of_stacks(state, node, &stacks)
        };
        Ok(Self { node, limit: data.freeze_limit, scope })
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    #[must_use]
    pub fn limit(&self) -> Duration {
        self.limit
    }

    #[must_use]
    pub fn scope(&self) -> &PauseScope {
        &self.scope
    }
}

fn tasks_of_stacks(state: &State, node: NodeId, stacks: &BTreeSet<String>) -> PauseScope {
    let is_member = |task: &Task| {
        state
            .task_owner_labels(task)
            .is_some_and(|labels| stacks.contains(stack_of(labels).unwrap_or_default()))
    };

    PauseScope::Tasks(
        state.tasks_of_node(node).filter(|task| is_member(task)).map(|task| task.id).collect(),
    )
}
