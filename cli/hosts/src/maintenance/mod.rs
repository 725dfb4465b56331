//! Decides in which order hosts are removed, upgraded or rebooted, and whether the swarm can do
//! without one. It performs no I/O.

mod drain;
mod failover;
mod members;
mod node_data;
mod reboot;
mod versions;

pub use drain::{DrainEffects, DrainOutcome, DrainPolicy, TaskMove};
pub use failover::{describe_adopted_failovers, describe_lost_failovers, introduces_waits};
pub use members::{
    Member, MemberError, RoleOrder, check_removal, check_restart, check_restarts, select_members,
    sort_members,
};
pub use node_data::NodeData;
pub use reboot::{RebootRecord, check_other_reboots};
pub use versions::{HostVersion, VersionError, plan_upgrade, require_peer_version};
