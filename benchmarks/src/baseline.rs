//! Runs another build of this project for comparison, if the user names its programs.

use anyhow::Result;
use std::path::PathBuf;
use swarm_testkit::{AgentOptions, Cluster, Testbed};

/// Names a directory with the programs of the baseline.
const VARIABLE: &str = "SWARM_BASELINE_DIR";

/// Forms a swarm of the baseline on hosts of its own. Returns `None` without a baseline.
pub(crate) fn form(managers: u8, workers: u8) -> Result<Option<Cluster>> {
    let Some(bin_dir) = find_programs() else { return Ok(None) };
    let options = AgentOptions { bin_dir: Some(bin_dir), ..AgentOptions::default() };
    Cluster::with_options(Testbed::up(managers + workers)?, |_| options.clone())?
        .form(managers, workers)
        .map(Some)
}

pub(crate) fn find_programs() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).filter(|value| !value.is_empty()).map(PathBuf::from)
}
