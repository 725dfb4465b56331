//! Keeps what a removed stack has left from the users of a later stack with its name.
//!
//! Example: `shop` is removed on Monday, and `bob` becomes the deployer of a new `shop` on Tuesday.
//! The nodes still keep Monday's logs, and the state still has the former login to a registry.

use crate::{PrincipalName, View};
use swarm_types::Timestamp;

/// Returns the time from which a client of named stacks reads the logs of the removed services of
/// `stack`. That is the creation of the oldest present service, or the last change of the client's
/// user if that is earlier, because the user has had its rights since then.
#[must_use]
pub fn kept_logs_start(View { state, principal }: &View, stack: &str) -> Timestamp {
    let user = match &principal.name {
        PrincipalName::User(name) => state.access().user_named(name),
        _ => None,
    };

    let of_services =
        state.stack_objects(stack).filter_map(|object| Some(object.as_service()?.created_at));
    let of_user = user.map(|user| user.api.updated_at);
    of_services.chain(of_user).min().unwrap_or(Timestamp::from_nanos(i64::MAX))
}
