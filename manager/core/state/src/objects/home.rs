//! Defines where the services with a tie run after their node has changed.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The present place of a group of services, whose specs still name a former one.
///
/// For example, `db` and `web` have the constraint `node.id==n1`, and a restore has brought their
/// data to n4. All their revisions keep that text, and it now stands for n4. A tie without a stored
/// home stands for the nodes that it names, so the state of an earlier release needs no conversion.
///
/// The copies of a volume have a record of their own, because each slot may have another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Empty for a service outside a stack.
    pub stack: String,
    /// Names, because a rollback or a deployment may create a removed service again.
    pub services: BTreeSet<String>,
    /// The constraint on `node.id` or `node.hostname`, byte for byte.
    pub tie: String,
    /// The ids, or the host names in lower case, that take the place of the values of `tie`.
    pub nodes: BTreeSet<String>,
}
