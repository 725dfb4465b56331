//! Defines the objects of access control: users, the policies of stacks, and audit records.
//! Docker's API has none of them.

mod audit;
mod option_quotes;
mod policy;
mod scope;
mod sso;
mod user;

pub use audit::{AuditRecord, Verdict};
pub use option_quotes::OPTION_QUOTE;
pub use policy::*;
pub use scope::{LABEL_VOLUME_OWNER, MountScope, PauseScope, PlainVolumes};
pub use sso::*;
pub use user::*;
