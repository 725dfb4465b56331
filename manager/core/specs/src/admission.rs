//! Lets the planner ask admission, whose crate depends on this one.

use swarm_state::{State, StoredSpec, Task};

/// Pure functions that return the reason for a refusal. The default refuses nothing.
#[derive(Debug, Clone, Copy)]
pub struct SpecAdmission {
    /// Whether a rollback, a promotion or a run may use a stored spec now.
    pub check_use: fn(&State, &StoredSpec) -> Result<(), String>,
    /// Whether the failure of the first spec may restore the second one, which its author may not
    /// be allowed to deploy.
    pub check_fallback: fn(&State, &StoredSpec, &StoredSpec) -> Result<(), String>,
    /// Whether the secrets, the configs and the signal of a stored spec may enter a task that has
    /// started with another one.
    pub check_reload: fn(&State, &StoredSpec, &Task) -> Result<(), String>,
}

impl SpecAdmission {
    pub fn check(self, state: &State, stored: &StoredSpec) -> Result<(), String> {
        (self.check_use)(state, stored)
    }
}

impl Default for SpecAdmission {
    fn default() -> Self {
        Self {
            check_use: |_, _| Ok(()),
            check_fallback: |_, _, _| Ok(()),
            check_reload: |_, _, _| Ok(()),
        }
    }
}
