//! Holds back the planned stop of a member until its service can spare it.
//!
//! For example, `db` has three sticky replicas and `swarm.quorum=majority`. The docker CLI drains
//! n2 and n3. `db.2` stops, and `db.3` runs on its drained node until `db.2` is healthy again.
//!
//! `roster.rs` has the rule, and `observe.rs` gathers its facts. `holds.rs` applies it to the stops
//! of a pass, and `forecast.rs` to all stops that a command would cause.
//!
//! Invariants:
//! - A task that is not healthy is never held, so its cure stays possible.
//! - A held slot takes none of the parallelism, so it blocks no member that it waits for.
//! - Each held task stores the reason. No decision reads it.

pub(crate) mod forecast;
pub(crate) mod group;
pub(crate) mod holds;
mod observe;
mod roster;
