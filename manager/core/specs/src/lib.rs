//! Reads what the stored specs, tasks and nodes mean, for the crates that decide.
//!
//! For example, `web` has the constraint `node.role==worker` and no stop grace period. Its
//! `Template` has the parsed constraint and Docker's default.
//!
//! - `template`, `defaults`, `spec_diff`: the requirements of a task, and whether it is up to date.
//! - `constraint`, `homes`, `project_node`: the nodes that a spec allows.
//! - `calendar`: the times of a schedule.
//! - `predicates`, `service_status`: the terms for tasks and nodes, and the counts of a service.
//! - `admission`: lets the planner ask whether a stored spec may still be used.
//!
//! Invariant: the crate only reads. It returns no change of the state.

pub mod admission;
pub mod calendar;
pub mod constraint;
pub mod defaults;
pub mod homes;
mod port_rule;
pub mod predicates;
pub mod project_node;
pub mod service_status;
pub mod spec_diff;
pub mod template;

pub use admission::SpecAdmission;
pub use constraint::{Constraint, ConstraintError, is_spread_descriptor, parse_constraints};
pub use defaults::insert_defaults;
pub use homes::SpecConstraints;
pub use port_rule::port_rule;
pub use project_node::add_tie;
pub use spec_diff::{has_current_spec, is_up_to_date, postpones_fixed_addresses};
pub use template::PREFERENCES_MAX;
