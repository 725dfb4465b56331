//! Commits writes with optimistic concurrency: a plan is stored only if the objects it depends on
//! are unchanged.

use crate::{
    ApiError, Committer, audit, quorum, request::ApiRequest, session_admission::guard_rights,
    stack_policy,
};
use std::sync::{Arc, Mutex, OnceLock};
use swarm_access::{Denial, View};
use swarm_planner::allocator::NetworkInUse;
use swarm_state::{Batch, Change, Cluster, Guard, Key, Object, State};
use swarm_store::{ProposeError, ReadError, Store, Update, epochs};
use swarm_types::Actor;

/// The batch that a write proposes, and the value that [`commit`] returns on success.
pub struct WritePlan<T> {
    pub by: Actor,
    /// Conditions on objects that the plan reads but does not change.
    pub guards: Vec<Guard>,
    pub changes: Vec<Change>,
    pub output: T,
    /// Describes the write in the audit log. Empty for the default.
    pub detail: String,
    /// Whether the write only scales or restarts a service. It then restricts no stack.
    pub only_scales: bool,
}

impl<T> WritePlan<T> {
    /// Returns an operator's write without guards.
    pub fn new(changes: Vec<Change>, output: T) -> Self {
        Self {
            by: Actor::Operator,
            guards: Vec::new(),
            changes,
            output,
            detail: String::new(),
            only_scales: false,
        }
    }

    fn into_update(self) -> Update<T> {
        let Self { by, guards, changes, output, .. } = self;
        if changes.is_empty() {
            Update::Done(output)
        } else {
            Update::Commit(Batch { by, guards, changes }, output)
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Conflict(_) => Self::OutOfSequence,
            ProposeError::NotLeader(_) => Self::NotLeading,
            ProposeError::Unconfirmed => Self::Unconfirmed,
            ProposeError::TooLarge(refused) => refused.into(),
            ProposeError::Unavailable(error) => error.into(),
            ProposeError::DiskFull(reason) => Self::DiskFull(reason),
            ProposeError::Closed(reason) => Self::Closed(reason),
        }
    }
}

/// Plans and proposes a write, and plans it again after a conflict. A plan without changes is not
/// proposed.
///
/// The first plan uses the local state. A rejection is confirmed on a linearizable state: a deposed
/// leader that has not noticed yet may lack the requested object.
pub async fn commit<T>(
    committer: &Committer,
    request: &ApiRequest,
    plan_write: impl FnMut(&View) -> Result<WritePlan<T>, ApiError>,
) -> Result<T, ApiError> {
    let store = &committer.store;
    // The futures of the attempts cannot borrow it mutably.
    let plan_write = Mutex::new(plan_write);
    let plan_on = &|state: State| {
        require_writable(&state)?;
        let view = request.authorize(state)?;
        let planned = plan_write.lock().expect("the lock is not poisoned")(&view);
        let mut plan = planned.map_err(|error| hide_other_stacks(&view, error))?;

        check_ownership(&view, &plan.changes)?;
        plan.guards.extend(stack_policy::enforce(&view, &mut plan.changes, plan.only_scales)?);
        // No write of a user follows the removal of its rights in the log.
        plan.guards.extend(guard_rights(&view.state, request.subject));

        audit::add_record(&view, request, &mut plan.changes, std::mem::take(&mut plan.detail));
        plan.guards.extend(quorum::enforce(&view, request, &mut plan.changes)?);
        Ok::<_, ApiError>(plan)
    };

    let policy_lock = &OnceLock::new();
    let mut attempts = 0;
    let update = store.update_async(|state| {
        attempts += 1;
        let has_conflicted = attempts > 1;

        async move {
            let mut plan = confirm_rejection(store, state, plan_on).await?;
            if policy_lock.get().is_none()
                && let Some(lock) = find_policy_lock(committer, &plan, has_conflicted)
            {
                let (guard, has_waited) = match lock.try_lock() {
                    Ok(guard) => (guard, false),
                    Err(_) => (lock.lock().await, true),
                };
                policy_lock.get_or_init(|| guard);

                // The holder of the lock may have changed the policy.
                if has_waited {
                    plan = confirm_rejection(store, store.state(), plan_on).await?;
                }
            }
            Ok(plan.into_update())
        }
    });
    update.await
}

async fn confirm_rejection<T>(
    store: &Store,
    state: State,
    plan_on: &impl Fn(State) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    if let Ok(plan) = plan_on(state) {
        return Ok(plan);
    }
    plan_on(linearizable_state(store).await?)
}

/// A write that only reads a policy joins the queue after its first conflict.
fn find_policy_lock<'a, T>(
    committer: &'a Committer,
    plan: &WritePlan<T>,
    has_conflicted: bool,
) -> Option<&'a tokio::sync::Mutex<()>> {
    if plan.changes.is_empty() {
        return None;
    }

    let read = plan.guards.iter().filter_map(|guard| match guard {
        Guard::At(key, _) if has_conflicted => Some(*key),
        _ => None,
    });
    committer.policy_locks.find(&committer.store, plan.changes.iter().map(Change::key).chain(read))
}

/// Rejects a change of an object that the client sees and does not own, such as a granted network.
/// Objects without a stack are the admins'.
pub fn check_ownership(view: &View, changes: &[Change]) -> Result<(), Denial> {
    let View { state, principal } = view;
    if principal.is_cluster_admin() {
        return Ok(());
    }

    for change in changes {
        if !matches!(
            change.key(),
            Key::Service(_) | Key::Network(_) | Key::Secret(_) | Key::Config(_)
        ) {
            continue;
        }

        let old = state.get(change.key());
        let new = if let Change::Put { object, .. } = change { Some(object) } else { None };

        // An operator of the whole cluster scales and restarts every service. Admission rejects any
        // other update without a stack.
        let is_service_update = matches!((&old, new), (Some(_), Some(Object::Service(_))));
        let is_owned = |object: &Object| match object.stack() {
            Some(stack) => principal.rights.covers(Some(stack)),
            None => principal.rights.covers(None) && is_service_update,
        };
        if !old.iter().chain(new).all(is_owned) {
            return Err(Denial(format!(
                "the object belongs to no stack of {principal}, so only its owner or an admin of \
                 the cluster may change it"
            )));
        }
    }

    Ok(())
}

/// Replaces the errors that name an object which the client must not see.
pub fn hide_other_stacks(view: &View, error: ApiError) -> ApiError {
    if view.principal.rights.cluster {
        return error;
    }

    let state = &view.state;
    let hides =
        |service: Option<&Arc<_>>| service.is_none_or(|service| !view.shows_service(service));
    let object = match &error {
        ApiError::PortInUse(holder) if hides(state.service(holder.id)) => {
            format!("port '{}'", holder.port)
        }
        ApiError::NetworkInUse(
            NetworkInUse::Service(_, id)
            | NetworkInUse::Ingress(id)
            | NetworkInUse::Rollback(_, id),
        ) if hides(state.service(*id)) => "the network".to_owned(),
        ApiError::NetworkInUse(NetworkInUse::Task(_, id))
            if state.task(*id).is_none_or(|task| !view.shows_task(task)) =>
        {
            "the network".to_owned()
        }
        ApiError::PayloadInUse { kind, name, services, .. }
            if services.iter().any(|name| hides(state.service_named(name))) =>
        {
            format!("{kind} '{name}'")
        }
        _ => return error,
    };

    ApiError::bad_request(format!("{object} is in use outside of your stacks"))
}

fn require_writable(state: &State) -> Result<(), ApiError> {
    require_cluster(state)?;

    match epochs::superseded(state) {
        Some(finding) => Err(ApiError::Superseded(epochs::describe(&finding))),
        None => Ok(()),
    }
}

/// Returns a state that includes every acknowledged write.
pub async fn linearizable_state(store: &Store) -> Result<State, ApiError> {
    store.linearizable().await.map_err(|error| match error {
        ReadError::NoLeader => ApiError::NotLeading,
        ReadError::Closed(reason) => ApiError::Closed(reason),
    })
}

/// Returns the cluster object, or [`ApiError::NotReady`] until this manager has received it.
pub fn require_cluster(state: &State) -> Result<&Arc<Cluster>, ApiError> {
    state.cluster().ok_or(ApiError::NotReady)
}
