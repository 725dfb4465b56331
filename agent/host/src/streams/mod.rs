//! Byte streams to other agents, and the dedicated connections to managers that carry streams, logs
//! and images.
//!
//! Invariants:
//! - A stream between agents marks its own end, because the docker CLI takes a closed connection
//!   for a successful exec.

pub mod calls;
pub mod manager_dialer;
