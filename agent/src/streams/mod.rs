//! Byte streams to other agents, and the dedicated connections to managers that carry streams, logs and images.

pub(crate) mod calls;
pub(crate) mod manager_dialer;
