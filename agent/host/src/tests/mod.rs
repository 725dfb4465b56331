//! Tests a join, a renewal and a session against a fake cluster.

mod join;
mod renewal;
mod session;
