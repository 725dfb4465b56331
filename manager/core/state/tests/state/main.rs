//! Tests the replicated state through its public interface.

mod apply;
mod audit_log;
mod objects;
mod random;
mod releases;
mod upgrade;
