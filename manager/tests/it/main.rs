//! Integration tests of the manager: dispatcher sessions, authorization, and real processes.

mod authority;
mod processes;
mod sessions;
