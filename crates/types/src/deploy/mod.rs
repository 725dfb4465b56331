//! Defines the requests and responses of deployments: stacks, plans, revisions, canaries, and the
//! versions of secrets and configs.

mod build;
mod compose;
mod diff;
mod images;
mod plan;
mod progress;
mod project;
mod request;
mod rollback;
mod status;

pub use crate::objects::metadata::PayloadVersions;
pub use build::*;
pub use compose::*;
pub use diff::*;
pub use images::*;
pub use plan::*;
pub use progress::*;
pub use project::*;
pub use request::*;
pub use rollback::*;
pub use status::*;
