//! Gives each build of a few crates the features of the whole workspace.
//!
//! Cargo unifies the features of the selected packages. `--package swarm-planner` alone gets a
//! `serde_json` without `raw_value`, so it compiles that crate and all its users a second time.
//! With `--package swarm-features` beside it, each dependency has the features of a whole build.
//!
//! This crate has no program and no test, so `--bins` and `--tests` compile nothing for it.
//! `make check` fails if its manifest misses a feature. Cargo's `resolver.feature-unification`
//! replaces it once that is stable.
