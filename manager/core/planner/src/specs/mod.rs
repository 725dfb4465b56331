//! Reads the spec of a service: its defaults, its constraints, the template of its tasks, and the
//! difference to another spec.

pub(super) mod admission;
pub(super) mod constraint;
pub(super) mod defaults;
pub(super) mod spec_diff;
pub(super) mod template;
