//! Reads the spec of a service: its defaults, its constraints and their homes, the template of its
//! tasks, and the difference to another spec.

pub(super) mod admission;
pub(super) mod constraint;
pub(super) mod defaults;
pub(super) mod homes;
pub(super) mod project_node;
pub(super) mod spec_diff;
pub(super) mod template;

pub use admission::SpecAdmission;
pub use constraint::{Constraint, ConstraintError, is_spread_descriptor, parse_constraints};
pub use defaults::insert_defaults;
pub use homes::SpecConstraints;
pub use project_node::add_tie;
pub use spec_diff::{has_current_spec, is_up_to_date, postpones_fixed_addresses};
pub use template::PREFERENCES_MAX;
