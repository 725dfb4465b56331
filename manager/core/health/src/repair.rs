//! Defines the action that repairs a problem.

use serde::Serialize;
use swarm_access::View;
use swarm_state::Service;
use swarm_types::{access::Right, deploy::ServiceRollback};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Repair {
    pub action: RepairAction,
    /// The name of the stack or the service.
    pub name: String,
    /// The target of a rollback.
    pub revision: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RepairAction {
    RollBackStack,
    EditStack,
    RollBackService,
    RestartService,
    RunJob,
    RemoveService,
}

/// Says where a rollback leads if it names no revision. `manager/core/deploy` decides that, and
/// uses this crate. `None` means that a rollback would be refused, or could repair nothing.
pub trait RollbackTargets {
    fn of_stack(&self, view: &View, stack: &str) -> Option<u64>;
    fn of_service(&self, view: &View, service: &Service) -> Option<ServiceRollback>;
}

impl Repair {
    pub(crate) fn new(action: RepairAction, name: &str) -> Self {
        Self { action, name: name.to_owned(), revision: None }
    }

    pub(crate) fn is_allowed(&self, view: &View) -> bool {
        let right = match self.action {
            RepairAction::RestartService | RepairAction::RunJob => Right::Scale,
            RepairAction::RollBackStack
            | RepairAction::EditStack
            | RepairAction::RollBackService
            | RepairAction::RemoveService => Right::Deploy,
        };
        view.principal.rights.has(right)
    }
}
