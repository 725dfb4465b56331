//! Converts the audit records of release 0.1, which name no group.
//!
//! The records of the local sockets belong to the admins, whose space in the log is reserved. The
//! others keep the empty name, and so form one group.

use std::sync::Arc;
use swarm_types::access::AuditRecord;

pub(super) fn convert(record: &mut Arc<AuditRecord>) {
    // `(local)` is a socket of an agent, and `(local-ui)` one of its login links.
    let is_local = record.user.starts_with("(local");
    if is_local && record.group != AuditRecord::ADMINS {
        AuditRecord::ADMINS.clone_into(&mut Arc::make_mut(record).group);
    }
}
