//! Runs an earlier build of this project for comparison. `scripts/bench.sh` names its commit and
//! builds it.

use anyhow::Result;
use std::path::PathBuf;
use swarm_testkit::{AgentOptions, Cluster, Testbed};

/// Names a directory with the `swarm-agent` and the `swarm-manager` of the baseline for faults.
pub(crate) const FAULTS: &str = "SWARM_BASELINE_DIR";
/// The same for the last release.
pub(crate) const RELEASE: &str = "SWARM_RELEASE_BASELINE_DIR";

/// Forms a swarm of the baseline on hosts of its own. Returns `None` without a baseline.
pub(crate) fn form(variable: &str, managers: u8, workers: u8) -> Result<Option<Cluster>> {
    let Some(bin_dir) = find_programs(variable) else { return Ok(None) };
    let options = AgentOptions { bin_dir: Some(bin_dir), ..AgentOptions::default() };
    Cluster::with_options(Testbed::up(managers + workers)?, |_| options.clone())?
        .form(managers, workers)
        .map(Some)
}

/// Returns the directory that an environment variable names. Prints a notice if the variable is
/// unset or empty.
pub(crate) fn find_programs(variable: &str) -> Option<PathBuf> {
    let directory = std::env::var_os(variable).filter(|value| !value.is_empty());
    if directory.is_none() {
        println!("The baseline is left out, because {variable} names no directory.\n");
    }
    directory.map(PathBuf::from)
}
