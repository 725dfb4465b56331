//! Lists why admission refuses an object as a whole. A refused field is a `Violation`.

use crate::{Denial, Principal};
use swarm_types::{STACK_LABEL, TaskId};

#[derive(Debug, thiserror::Error)]
pub(super) enum AdmissionRefusal<'a> {
    #[error("only an admin of the cluster may change the label {STACK_LABEL}")]
    ChangesStack,
    /// `stack` is one that the client could use.
    #[error(
        "{principal} may deploy only to a stack; use the label {STACK_LABEL}={stack} \
         and a name that starts with {stack}_"
    )]
    NoStack { principal: &'a Principal, stack: &'a str },
    #[error("the name of a deployer's stack has only lower-case letters, digits and dashes")]
    InvalidStackName,
    #[error(
        "{principal} has no rights for stack {stack}; an admin grants them with \
         `swarm user update {user} --stack-add {stack}`"
    )]
    UserLacksStack { principal: &'a Principal, stack: &'a str, user: &'a str },
    #[error(
        "{principal} has no rights for stack {stack}; an admin grants them with a rule \
         (`swarm sso allow {provider}`), and `swarm login --stack {stack}` selects it"
    )]
    LoginLacksStack { principal: &'a Principal, stack: &'a str, provider: &'a str },
    #[error("{principal} has no rights for stack {stack}")]
    AccountLacksStack { principal: &'a Principal, stack: &'a str },
    #[error("task {task} belongs to no service of {principal}")]
    ForeignTask { principal: &'a Principal, task: TaskId },
    #[error(
        "{principal} may not deploy service {service}: it shares its namespaces with {other}, \
         which exceeds the grants of the stack; \
         `swarm stack check -c FILE {stack}` lists the missing grants"
    )]
    PrivilegedNeighbour {
        principal: &'a Principal,
        service: &'a str,
        other: &'a str,
        stack: &'a str,
    },
    #[error(
        "service {service} exceeds the grants of the restricted stack {stack}, so it cannot be a \
         sidecar or have one; `swarm stack check -c FILE {stack}` lists the missing grants"
    )]
    PrivilegedMember { service: &'a str, stack: &'a str },
}

impl From<AdmissionRefusal<'_>> for Denial {
    fn from(refusal: AdmissionRefusal<'_>) -> Self {
        Self(refusal.to_string())
    }
}
