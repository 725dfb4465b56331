//! Converts the stack files of release 0.1, which name no author.
//!
//! Only a restricted stack has deployers. The file of any other stack is therefore an admin's.

use crate::{Object, StackRevision, State};
use std::sync::Arc;

pub(super) fn lacks_author(revision: &StackRevision) -> bool {
    revision.source.as_ref().is_some_and(|source| source.author.is_empty() && !source.is_trusted)
}

pub(super) fn trust_sources_of_admins(state: &mut State) {
    let mut of_admins = Vec::new();
    for stack in state.stacks().iter() {
        if state.access().policy(&stack.name).is_some_and(|policy| policy.restricted) {
            continue;
        }

        let revisions = stack.revisions.iter().filter_map(|own| state.stacks().revision(own.id));
        of_admins.extend(revisions.filter(|revision| lacks_author(revision)).cloned());
    }

    for mut revision in of_admins {
        if let Some(source) = &mut Arc::make_mut(&mut revision).source {
            source.is_trusted = true;
        }
        state.put(Object::StackRevision(revision));
    }
}
