//! Defines the objects of access control: users, the policies of stacks, and audit records. Docker's API has none of them.

mod audit;
mod policy;
mod user;

pub use audit::{AuditRecord, Verdict};
pub use policy::*;
pub use user::*;
