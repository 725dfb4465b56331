//! Defines the objects of access control: users, the policies of stacks, and audit records. Docker's API has none of them.

mod audit;
mod policy;
mod user;

pub use audit::{AuditRecord, Verdict};
pub use policy::*;
pub use user::*;

use serde::{Deserialize, Serialize};

/// The settings of the API port, which every manager serves with TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiSpec {
    pub enabled: bool,
    /// The TCP port.
    pub port: u16,
    /// The host names and addresses under which clients reach the managers, beside the managers' own.
    pub hosts: Vec<String>,
}

impl Default for ApiSpec {
    fn default() -> Self {
        Self { enabled: false, port: 2376, hosts: Vec::new() }
    }
}
