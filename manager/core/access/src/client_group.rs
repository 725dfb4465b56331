//! Groups the clients that share a limit.

use crate::{Principal, PrincipalName, principal::provider_of};
use std::fmt;
use swarm_state::State;
use swarm_types::access::{AuditRecord, stack_of};

/// The key of every limit that protects clients from each other.
///
/// Invariant: only an admin of the cluster adds a group. The admin of a stack can multiply users, a
/// deployer service accounts, and a deployer of the cluster stacks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientGroup {
    ClusterAdmins,
    /// Another user with a role for the whole cluster, or all such users of one provider.
    ClusterUser(String),
    /// The users whose first stack this is.
    StackUsers(String),
    /// The service accounts that run in this stack, whatever their scope. Empty for the services
    /// without a stack.
    StackTasks(String),
    /// The service accounts of the restricted stacks that have no user, grant or quota.
    OtherTasks,
}

impl ClientGroup {
    #[must_use]
    pub fn of(state: &State, principal: &Principal) -> Self {
        match (&principal.name, principal.rights.stacks.first()) {
            _ if principal.is_cluster_admin() => Self::ClusterAdmins,
            (PrincipalName::ServiceAccount(service), _) => {
                Self::of_service(state, service).unwrap_or(Self::OtherTasks)
            }
            (_, Some(stack)) => Self::StackUsers(stack.clone()),
            (name, None) => {
                let name = name.to_string();
                match provider_of(&name) {
                    // Each job is a new user.
                    Some(provider) => Self::ClusterUser(format!("{provider}:*")),
                    None => Self::ClusterUser(name),
                }
            }
        }
    }

    /// Returns the group that the work of a stack counts for, such as its backups. The services
    /// without a stack have the empty name.
    #[must_use]
    pub fn of_stack(state: &State, stack: &str) -> Self {
        let is_named_by_admin = match state.access().policy(stack) {
            Some(policy) if policy.restricted => {
                let has_user =
                    state.access().assigned_rights().any(|rights| rights.stacks.contains(stack));
                has_user || !policy.grants.0.is_empty() || !policy.quota.is_empty()
            }
            _ => true,
        };

        if is_named_by_admin { Self::StackTasks(stack.to_owned()) } else { Self::OtherTasks }
    }

    fn of_service(state: &State, name: &str) -> Option<Self> {
        let labels = &state.service_named(name)?.current.spec.labels;
        Some(Self::of_stack(state, stack_of(labels).unwrap_or_default()))
    }
}

/// Writes the name for the audit log.
impl fmt::Display for ClientGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterAdmins => f.write_str(AuditRecord::ADMINS),
            Self::ClusterUser(name) => write!(f, "user:{name}"),
            Self::StackUsers(stack) => write!(f, "users:{stack}"),
            Self::StackTasks(stack) => write!(f, "tasks:{stack}"),
            Self::OtherTasks => f.write_str("tasks"),
        }
    }
}
