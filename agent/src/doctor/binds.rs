//! Warns of the granted binds whose path another party than root can replace. The node still starts
//! the tasks if that party is a container or the grant is of release 0.2, so only this check reveals
//! it.

use crate::{
    blocking::run_blocking,
    chain,
    executor::docker::{WritableMount, check_containers, check_parents, list_writable_mounts},
    network::NetworkConfig,
};
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use swarm_engine::{Engine, EngineError};
use swarm_types::{Finding, access::GrantKind};
use tokio::{sync::Mutex, time::timeout};

const CHECK: &str = "binds";
/// Shorter than the time for which a manager waits for the findings.
const TIMEOUT: Duration = Duration::from_secs(8);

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

#[derive(Default)]
pub(super) struct BindCheck {
    /// A network file system that hangs then blocks one thread, and not one for each run.
    running: Arc<Mutex<()>>,
}

impl BindCheck {
    pub(super) async fn run(&self, engine: &Engine, binds: BTreeSet<GrantedBind>) -> Vec<Finding> {
        if binds.is_empty() {
            return Vec::new();
        }

        let cause = match timeout(TIMEOUT, self.observe(engine, binds)).await {
            Ok(Ok(findings)) => return findings,
            Ok(Err(error)) => chain(&error),
            Err(_) => "the engine or a file system does not respond".to_owned(),
        };
        let message = format!("could not check the granted binds: {cause}");
        vec![Finding::warning(CHECK, message, "Check dockerd and the network file systems")]
    }

    async fn observe(
        &self,
        engine: &Engine,
        binds: BTreeSet<GrantedBind>,
    ) -> Result<Vec<Finding>, EngineError> {
        let mounts = list_writable_mounts(engine).await?;
        let turn = Arc::clone(&self.running).lock_owned().await;

        let findings: Vec<Finding> = run_blocking(move || {
            let _turn = turn;
            binds.iter().filter_map(|bind| check_bind(bind, &mounts)).collect()
        })
        .await;
        Ok(findings)
    }
}

/// Blocks.
#[expect(clippy::disallowed_methods, reason = "this only observes a path, and opens no file")]
fn check_bind(bind: &GrantedBind, mounts: &[WritableMount]) -> Option<Finding> {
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
