//! The userspace WireGuard process for kernels without WireGuard.

use std::{ffi::OsString, path::Path, sync::Arc};
use swarm_dataplane::UserspaceTunnel;
use swarm_host::{
    helpers::{Helper, HelperError, Lifetime, Locator, Program, Starter, installed_agent},
    logging::{self, LogFormat, LogLevel},
};

/// The data plane starts the tunnel in the host's network namespace, and replaces it through its
/// control socket.
pub const TUNNEL: Helper = Helper {
    name: "tunnel",
    program: Program::Agent(run),
    starter: Starter::Module,
    lifetime: Lifetime::OutlivesAgent,
    locator: Locator::OutputInStateDir,
};

pub(super) fn userspace_tunnel(state_dir: &Path) -> UserspaceTunnel {
    UserspaceTunnel {
        program: installed_agent(),
        build_command: Arc::new(|program| TUNNEL.command_for(program)),
        socket: state_dir.join("tunnel.sock"),
        log: state_dir.join("tunnel.log"),
    }
}

/// Fails unless an agent started the process.
fn run(_: &[OsString]) -> Result<(), HelperError> {
    logging::init(LogLevel::Info, LogFormat::Text);
    Ok(swarm_dataplane::run_userspace_tunnel()?)
}
