//! Resolves user input to an object. It adds secrets and configs to [`swarm_access::resolve`].

use crate::payload_kind::PayloadKind;
use std::sync::Arc;
pub use swarm_access::resolve::{ResolveError, network, node, service, task, user};
use swarm_access::{View, resolve::single_match};
use swarm_types::PayloadObject;

pub fn payload<'a, K: PayloadKind>(
    view: &'a View,
    input: &str,
) -> Result<&'a Arc<PayloadObject<K>>, ResolveError> {
    let state = &view.state;
    let exact = input.parse::<K>().ok().and_then(|id| K::get(state, id));
    let named = || K::named(state, input).filter(|object| object.spec.name == input);
    let is_shown = |object: &&Arc<PayloadObject<K>>| view.shows_payload(K::GRANT, &object.spec);
    if let Some(object) = exact.filter(is_shown).or_else(|| named().filter(is_shown)) {
        return Ok(object);
    }

    let by_prefix = K::all(state).filter(|object| object.id.to_string().starts_with(input));
    single_match(K::NOUN, input, by_prefix.filter(is_shown))
}
