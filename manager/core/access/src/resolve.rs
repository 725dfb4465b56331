//! Resolves user input to an object: by id, then by name, then by id prefix. An object outside of
//! the view does not exist.

use crate::View;
use std::sync::Arc;
use swarm_state::{Network, Node, Service, Task, User};
use swarm_types::{NetworkId, NodeId, ServiceId, TaskId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    #[error("{kind} {input} not found")]
    NotFound { kind: &'static str, input: String },
    #[error("{kind} {input} is ambiguous ({found} matches found)")]
    Ambiguous { kind: &'static str, input: String, found: usize },
}

pub fn service<'a>(view: &'a View, input: &str) -> Result<&'a Arc<Service>, ResolveError> {
    let state = &view.state;
    let exact = ServiceId::parse(input).ok().and_then(|id| state.service(id));
    // Uniqueness ignores case, but lookup does not.
    let named = || state.service_named(input).filter(|s| s.current.spec.name == input);
    let is_shown = |object: &&Arc<_>| view.shows_service(object);

    match exact.filter(is_shown).or_else(|| named().filter(is_shown)) {
        Some(service) => Ok(service),
        None => single_match(
            "service",
            input,
            state.services().filter(|s| s.id.as_str().starts_with(input)).filter(is_shown),
        ),
    }
}

/// A node's name is its hostname, which need not be unique.
pub fn node<'a>(view: &'a View, input: &str) -> Result<&'a Arc<Node>, ResolveError> {
    let state = &view.state;
    if let Some(node) = NodeId::parse(input).ok().and_then(|id| state.node(id)) {
        return Ok(node);
    }

    let mut named = state.nodes().filter(|n| n.api.description.hostname == input).peekable();
    match named.peek() {
        Some(_) => single_match("node", input, named),
        None => single_match(
            "node",
            input,
            state.nodes().filter(|n| n.id().as_str().starts_with(input)),
        ),
    }
}

/// A task's name is `service.slot.id`.
pub fn task<'a>(view: &'a View, input: &str) -> Result<&'a Arc<Task>, ResolveError> {
    let state = &view.state;
    let exact = TaskId::parse(input).ok().and_then(|id| state.task(id));
    let named = || {
        let id = TaskId::parse(input.rsplit('.').next()?).ok()?;
        state.task(id).filter(|t| state.spec(t.spec).is_some_and(|spec| t.full_name(spec) == input))
    };
    let is_shown = |object: &&Arc<_>| view.shows_task(object);

    match exact.filter(is_shown).or_else(|| named().filter(is_shown)) {
        Some(task) => Ok(task),
        None => single_match(
            "task",
            input,
            state.tasks().filter(|t| t.id.as_str().starts_with(input)).filter(is_shown),
        ),
    }
}

pub fn network<'a>(view: &'a View, input: &str) -> Result<&'a Arc<Network>, ResolveError> {
    let state = &view.state;
    let exact = NetworkId::parse(input).ok().and_then(|id| state.live_network(id));
    let named = || state.network_named(input).filter(|n| n.spec.name == input);
    let is_shown = |object: &&Arc<_>| view.shows_network(object);

    match exact.filter(is_shown).or_else(|| named().filter(is_shown)) {
        Some(network) => Ok(network),
        None => single_match(
            "network",
            input,
            state.live_networks().filter(|n| n.id.as_str().starts_with(input)).filter(is_shown),
        ),
    }
}

/// A prefix of an id does not count, so a mistyped name removes no other user.
pub fn user<'a>(view: &'a View, input: &str) -> Result<&'a Arc<User>, ResolveError> {
    let users = view.state.access();
    let candidates =
        input.parse().ok().and_then(|id| users.user(id)).into_iter().chain(users.user_named(input));

    single_match(
        "user",
        input,
        candidates.filter(|user| view.principal.covers_user(&user.api)).take(1),
    )
}

pub fn single_match<'a, T>(
    kind: &'static str,
    input: &str,
    mut found: impl Iterator<Item = &'a Arc<T>>,
) -> Result<&'a Arc<T>, ResolveError> {
    let input = || input.to_owned();
    let first = found.next().ok_or_else(|| ResolveError::NotFound { kind, input: input() })?;

    match found.count() {
        0 => Ok(first),
        more => Err(ResolveError::Ambiguous { kind, input: input(), found: more + 1 }),
    }
}
