//! Commands that reach the hosts over SSH.
