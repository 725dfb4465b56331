//! Words the command that lifts a refusal.

use swarm_types::access::{Grant, GrantKind, Grants};

pub(super) fn grant_hint(stack: &str, kind: GrantKind, value: &str) -> String {
    format!("an admin can allow it: {}", Grants([Grant::new(kind, value)].into()).command(stack))
}
