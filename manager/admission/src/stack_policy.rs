//! Ties a write to the policy of its stack: it checks user data, the quota, the budgets and the
//! names, and restricts the stack of a deployer.

use std::sync::Arc;
use swarm_access::{
    Denial, ProxyCompiler, View, check_budget, check_quota, check_restriction, check_stack_names,
    user_data::check_service_change,
};
use swarm_pki::ServerCertificate;
use swarm_planner::revisions::is_same_spec;
use swarm_routes::compile_routes;
use swarm_state::{Change, Guard, Key, Object, Service, State};
use swarm_store::Store;
use swarm_types::{
    Labels, StackPolicyId,
    access::{StackPolicy, stack_of},
    sidecar::is_sidecar,
};
use tokio::sync::Mutex;

/// Returns the stored policy, or one without effect. [`Change::update`] stores both.
pub fn stored_or_new(state: &State, stack: &str) -> Arc<StackPolicy> {
    let new = || Arc::new(StackPolicy::new(StackPolicyId::from_random(rand::random()), stack));
    state.access().policy(stack).map_or_else(new, Arc::clone)
}

/// Appends the policy to `changes` if the write restricts the stack or takes from its quota.
/// Otherwise returns a guard for the policy.
pub fn enforce(
    view: &View,
    changes: &mut Vec<Change>,
    only_scales: bool,
) -> Result<Option<Guard>, Denial> {
    let object_count = changes
        .iter()
        .filter(|change| matches!(change.key(), Key::Service(_) | Key::Secret(_) | Key::Config(_)))
        .count();

    if object_count > 1 {
        // One service of a batch may take what another one frees.
        enforce_beside(view, &state_after(view, changes), changes, only_scales)
    } else {
        enforce_beside(view, &view.state, changes, only_scales)
    }
}

/// A conflict leaves the copy unchanged, and the proposal then reports it.
pub fn state_after(view: &View, changes: &[Change]) -> State {
    view.state.preview_changes(changes.to_vec())
}

/// Like [`enforce`]. The objects that do not grow count as they are in `others`.
pub fn enforce_beside(
    view: &View,
    others: &State,
    changes: &mut Vec<Change>,
    only_scales: bool,
) -> Result<Option<Guard>, Denial> {
    check_services(view, changes)?;
    let guard = enforce_limits(view, others, changes, only_scales)?;

    let reserved = check_stack_names(&view.state, changes)?;
    changes.extend(
        reserved
            .map(|stack| Change::update(Object::StackPolicy(stored_or_new(&view.state, &stack)))),
    );

    Ok(guard)
}

fn enforce_limits(
    view: &View,
    others: &State,
    changes: &mut Vec<Change>,
    only_scales: bool,
) -> Result<Option<Guard>, Denial> {
    // A request stores the objects of one stack. A removal needs no policy.
    let written = changes.iter().filter_map(|change| match change {
        Change::Put { object: Object::Network(network), .. } if network.is_removed() => None,
        Change::Put { object, .. } if only_scales && object.as_service().is_some() => {
            Some((object, object.stack().unwrap_or_default()))
        }
        Change::Put { object, .. } => Some((object, object.stack()?)),
        Change::Delete { .. } => None,
    });
    let (mut objects, stacks): (Vec<_>, Vec<_>) = written.unzip();
    let Some(&stack) = stacks.first() else { return Ok(None) };
    objects.retain(|object| object.stack().unwrap_or_default() == stack);

    // The ceilings and the budgets also bind an admin who restores or edits the spec of a deployer.
    let is_restored = |new: &&Arc<Service>| {
        new.current.limited_author.is_some()
            && view
                .state
                .service(new.id)
                .is_none_or(|old| !is_same_spec(&old.current.spec, &new.current.spec))
    };
    let restored = if view.principal.is_cluster_admin() {
        objects.iter().filter_map(|object| object.as_service()).find(is_restored)
    } else {
        None
    };
    let limited = restored
        .map(|service| View::of_controller(view.state.clone(), &service.current.spec.labels));
    let view = limited.as_ref().unwrap_or(view);

    let is_admin = view.principal.is_cluster_admin();
    let is_stored = view.state.access().policy(stack).is_some();
    if is_admin && !is_stored {
        return Ok(None);
    }

    let mut policy = stored_or_new(&view.state, stack);
    let mut takes_quota = check_quota(view, others, &policy, &objects)?;
    if !is_admin {
        takes_quota |= check_budget(view, &state_after(view, changes), others, &policy, &objects)?;
    }

    // Admission and the quota read the sidecars of a service, so the write of one conflicts with
    // the other writes of its stack.
    let has_sidecar = objects
        .iter()
        .filter_map(|object| object.as_service())
        .any(|service| is_sidecar(&service.current.spec.labels));

    let restricts_stack = !is_admin && !only_scales && !policy.restricted;
    if restricts_stack {
        // A deployer writes to a stack that is not restricted yet.
        restrict(view, &mut policy, false)?;
    } else if !is_stored {
        // A client only scales or restarts a service whose stack has no policy.
        return Ok(None);
    } else if !takes_quota && !has_sidecar {
        // The write only reads the policy.
        return Ok(Some(Guard::At(Key::StackPolicy(policy.id), policy.version)));
    }

    // Storing the policy makes concurrent writes to this stack conflict.
    changes.push(Change::update(Object::StackPolicy(policy)));
    Ok(None)
}

/// Checks the user data of each written service, whichever client or controller writes it.
fn check_services(view: &View, changes: &[Change]) -> Result<(), Denial> {
    let state = &view.state;
    let services = Vec::from_iter(changes.iter().filter_map(|change| {
        if let Change::Put { object, .. } = change { object.as_service() } else { None }
    }));
    if services.is_empty() || state.access().policies().next().is_none() {
        return Ok(());
    }

    let after = state_after(view, changes);
    services.into_iter().try_for_each(|new| {
        check_service_change(&after, state.service(new.id).map(|old| &**old), new)
    })
}

/// Every stack becomes restricted here. Unless `is_forced`, it refuses while that would break what
/// the stack runs.
pub fn restrict(view: &View, policy: &mut Arc<StackPolicy>, is_forced: bool) -> Result<(), Denial> {
    Arc::make_mut(policy).restricted = true;
    if is_forced {
        return Ok(());
    }

    // The proxy ignores a secret that does not parse.
    let proxy = ProxyCompiler {
        compile_routes,
        certificate_hosts: |pem| {
            ServerCertificate::from_pem(pem).into_iter().flat_map(|parsed| parsed.names).collect()
        },
    };
    check_restriction(view, policy, proxy)
}

/// Warns if the write of an object with these labels will restrict a stack that has services.
pub fn restriction_warning(View { state, principal }: &View, labels: &Labels) -> Option<String> {
    let stack = stack_of(labels)?;
    if principal.is_cluster_admin() || state.access().restriction(labels).is_some() {
        return None;
    }

    describe_isolation(state, stack)
}

/// Names the effects of a restriction that no spec reveals, if the stack has services.
pub fn describe_isolation(state: &State, stack: &str) -> Option<String> {
    let has_services = state.stack_objects(stack).any(|object| object.as_service().is_some());
    if !has_services {
        return None;
    }

    Some(format!(
        "stack {stack} is now restricted: its tasks reach the hosts' ports only with the grant \
         --host-access, and other stacks resolve only its names with {stack}_; \
         `swarm stack check -c FILE {stack}` lists the grants that a deployer needs"
    ))
}

/// Queues the writes that would conflict on one policy. The locks only save attempts: the version
/// of the policy decides.
#[derive(Default)]
pub(crate) struct PolicyLocks([Mutex<()>; 32]);

impl PolicyLocks {
    /// Returns the lock of the first stored policy among `keys`. Several policies share each lock.
    pub(crate) fn find(
        &self,
        store: &Store,
        mut keys: impl Iterator<Item = Key>,
    ) -> Option<&Mutex<()>> {
        let id = keys.find_map(|key| match key {
            Key::StackPolicy(id) if store.state().version(key).is_some() => Some(id),
            _ => None,
        })?;

        let hash: usize = id.as_str().bytes().map(usize::from).sum();
        Some(&self.0[hash % self.0.len()])
    }
}
