//! Tests the replicated state through its public interface.

mod apply;
mod objects;
mod random;
mod releases;
mod upgrade;
