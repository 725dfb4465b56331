//! Warns of the granted binds whose path another party than root can replace. The node still starts
//! the tasks if that party is a container or the grant is not among the protected binds, so only
//! this check reveals it.

use std::{collections::BTreeSet, path::Path};
use swarm_network::NetworkConfig;
use swarm_tasks::executor::docker::{WritableMount, check_containers, check_parents};
use swarm_types::{Finding, access::GrantKind};

pub(super) const CHECK: &str = "binds";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GrantedBind {
    stack: String,
    path: String,
    is_protected: bool,
}

/// Returns the grants of the restricted stacks that have a task on this node.
pub(super) fn list_granted_binds(config: &NetworkConfig) -> BTreeSet<GrantedBind> {
    let mut binds = BTreeSet::new();
    let Some(member) = config.member() else { return binds };

    let desired = member.tasks.values().filter(|task| task.desired_state.is_desired());
    for restriction in desired.filter_map(|task| task.restriction.as_deref()) {
        for grant in restriction.grants.values(GrantKind::Bind) {
            let path = grant.strip_suffix(":ro").unwrap_or(grant);
            binds.insert(GrantedBind {
                stack: restriction.stack.clone(),
                path: path.to_owned(),
                is_protected: restriction.protects_bind(path),
            });
        }
    }
    binds
}

/// Blocks.
#[expect(clippy::disallowed_methods, reason = "this only observes a path, and opens no file")]
pub(super) fn check_bind(bind: &GrantedBind, mounts: &[WritableMount]) -> Option<Finding> {
    let GrantedBind { stack, path, is_protected } = bind;

    // A grant holds for all nodes, and the data may be on another one.
    if Path::new(path).symlink_metadata().is_err() {
        return None;
    }

    let of_users = check_parents(Path::new(path));
    let rejects_tasks = *is_protected && of_users.is_err();
    let reason = of_users.and_then(|()| check_containers(Path::new(path), mounts)).err()?;

    let advice = if rejects_tasks {
        "Correct that, because this node rejects each new task with the bind"
    } else {
        "Correct that, because the link would give the stack any path of this host"
    };
    let message = format!("the bind {path} of stack {stack} is unsafe: {reason}");
    Some(Finding::warning(CHECK, message, advice))
}
