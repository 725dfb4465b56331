//! The two helper processes of a backup.

use crate::volumes::engine::VolumeHost;
use std::{ffi::OsString, io, path::Path};
use swarm_engine::Engine;
use swarm_host::helpers::{Helper, HelperError, Lifetime, Locator, Program, Starter};

/// Makes and holds the frozen copies of one backup.
pub const FREEZER: Helper = Helper {
    name: "frozen-copy",
    program: Program::Agent(run_freezer),
    starter: Starter::Module,
    lifetime: Lifetime::EndsWithAgent,
    locator: Locator::StateDirArgument,
};

/// Transfers one snapshot. `BackupProcess` builds its command, because the manager starts the
/// program too.
pub const BACKUP: Helper = Helper {
    name: "backup",
    program: Program::Separate,
    starter: Starter::Module,
    lifetime: Lifetime::EndsWithAgent,
    locator: Locator::Child("swarm-backup"),
};

fn run_freezer(arguments: &[OsString]) -> Result<(), HelperError> {
    let [docker_host, state_dir] = arguments else { return Err(HelperError::Arguments) };
    let engine = Engine::at(&docker_host.to_string_lossy()).map_err(io::Error::other)?;
    let host = VolumeHost { engine, state_dir: state_dir.into() };

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _context = runtime.enter();
    swarm_volumes::run_freezer(&host, Path::new(state_dir)).map_err(io::Error::other)?;
    Ok(())
}
