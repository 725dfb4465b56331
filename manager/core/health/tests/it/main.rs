//! Tests each rule of `src/rules`, and the alerts: a state and a time in, the problems out.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic like tests")]

mod alerts;
mod backups;
mod credentials;
mod nodes;
mod primary;
mod remedies;
mod services;
mod stacks;
mod tasks;
mod volumes;
mod world;
