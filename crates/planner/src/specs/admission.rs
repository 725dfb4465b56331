//! Lets the planner ask admission, whose crate depends on this one.

use swarm_state::{State, StoredSpec};

/// A pure function that returns the reason why no rollback, promotion or run may use a stored spec now. The default admits every spec.
#[derive(Debug, Clone, Copy)]
pub struct SpecAdmission(pub fn(&State, &StoredSpec) -> Result<(), String>);

impl SpecAdmission {
    pub(crate) fn check(self, state: &State, stored: &StoredSpec) -> Result<(), String> {
        self.0(state, stored)
    }
}

impl Default for SpecAdmission {
    fn default() -> Self {
        Self(|_, _| Ok(()))
    }
}
