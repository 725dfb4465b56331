//! Integration tests of the manager: authorization and real processes.

mod authority;
mod processes;
