//! Gives each build of a few crates the features of the whole workspace.
//!
//! For example, `--package swarm-planner` alone gets a `serde_json` without `raw_value`, because
//! Cargo unifies only the features of the selected packages. That crate and its users build twice.
//! With `--package swarm-features` beside it, each dependency has the features of a whole build.
//!
//! This crate has no program and no test, so `--bins` and `--tests` compile nothing for it.
//! `make check` fails if its manifest misses a feature. Cargo's `resolver.feature-unification`
//! replaces it once that is stable.
