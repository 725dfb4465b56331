//! A process that answers dockerd while the agent is stopped and no socket unit can start it.
//!
//! dockerd retries each call to an absent driver for 15 s, whether or not the socket file exists.
//! The standby accepts removals and rejects additions at once. It writes the accepted calls to a
//! journal, which the next agent replays. It exits when its socket is replaced or removed, or when
//! dockerd has deleted the last network of the driver.

#![expect(clippy::disallowed_methods, reason = "only root writes these directories")]

use super::{
    Driver,
    protocol::{ACTIVATE, constant_response, serve_call},
    socket::start_standby,
};
use crate::driver_state::DriverState;
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    io::{self, Write as _},
    os::{
        fd::{AsFd as _, BorrowedFd},
        unix::fs::MetadataExt as _,
    },
    path::Path,
    process::Stdio,
    time::Duration,
};
use swarm_host::helpers::{Helper, HelperError, Lifetime, Locator, Program, Starter, block_on};
use swarm_types::{error_chain::chain, standalone::NETWORK_UNAVAILABLE};
use tokio::{net::UnixListener, time::timeout};

/// The last holder of the socket starts it: a stopping agent, or `swarm-agent.socket`.
pub const DRIVER_STANDBY: Helper = Helper {
    name: "driver-standby",
    program: Program::Agent(run),
    starter: Starter::ModuleOrUnit { subcommand: "start-driver-standby", start: start_standby },
    lifetime: Lifetime::UntilAgentReturns,
    locator: Locator::OutputInStateDir,
};

/// The interval between checks of the socket file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The standby serves one call at a time, so a silent client must not hold it.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the standby and returns its process id.
pub(super) fn spawn(listener: BorrowedFd<'_>, path: &Path, state: &DriverState) -> io::Result<u32> {
    let journal = File::options().create(true).append(true).open(state.standby_journal())?;

    let mut command = DRIVER_STANDBY.command();
    command.arg(fs::metadata(path)?.ino().to_string()).args(state.network_ids());
    command.stdin(listener.try_clone_to_owned()?).stdout(journal).stderr(Stdio::null());

    Ok(command.spawn()?.id())
}

/// Runs the standby. Standard input is the non-blocking listener, and standard output is the
/// journal.
fn run(arguments: &[OsString]) -> Result<(), HelperError> {
    let [socket_inode, network_ids @ ..] = arguments else { return Err(HelperError::Arguments) };
    let inode: u64 = socket_inode.to_string_lossy().parse().map_err(io::Error::other)?;
    let network_ids = network_ids.iter().map(|id| id.to_string_lossy().into_owned());
    let networks = RefCell::new(BTreeSet::from_iter(network_ids));

    block_on(async {
        let listener = UnixListener::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
        let address = listener.local_addr()?;
        let socket =
            address.as_pathname().ok_or_else(|| io::Error::other("the socket has no path"))?;

        while fs::metadata(socket).is_ok_and(|file| file.ino() == inode) {
            if networks.borrow().is_empty() {
                return fs::remove_file(socket);
            }

            if let Ok(accepted) = timeout(CHECK_INTERVAL, listener.accept()).await {
                let call = serve_call(accepted?.0, |path, body| {
                    std::future::ready(respond(&path, &body, &mut networks.borrow_mut()))
                });
                // dockerd repeats a call whose connection closes.
                timeout(CALL_TIMEOUT, call).await.ok();
            }
        }
        Ok(())
    })
}

fn respond(path: &str, body: &[u8], networks: &mut BTreeSet<String>) -> Result<Value, String> {
    // The activation has no body.
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    match path.trim_start_matches("/NetworkDriver.") {
        "DeleteNetwork" => networks.retain(|id| body["NetworkID"] != *id),
        ACTIVATE | "Leave" | "DeleteEndpoint" => {}
        _ => {
            return constant_response(path)
                .ok_or_else(|| format!("{NETWORK_UNAVAILABLE}: the swarm agent is stopped"));
        }
    }

    // A full disk must not fail a removal. The garbage collector finds the endpoints that the
    // journal lacks.
    writeln!(io::stdout(), "{path} {body}").ok();
    Ok(constant_response(path).unwrap_or_else(|| json!({})))
}

impl Driver {
    /// The calls are idempotent, so a crash may interrupt the replay.
    pub(super) async fn replay_standby_journal(&self) {
        let journal = self.state().standby_journal();
        let replay = async {
            for line in fs::read_to_string(&journal)?.lines() {
                if let Some((path, body)) = line.split_once(' ')
                    && let Err(error) = self.call(path, body.as_bytes()).await
                {
                    tracing::warn!(
                        path,
                        error = chain(&error),
                        "could not replay a network driver call"
                    );
                }
            }
            fs::remove_file(&journal)
        };

        if let Err(error) = swarm_files::ignore_not_found(replay.await) {
            tracing::warn!(
                %error,
                path = %journal.display(),
                "could not replay the journal of the network driver's standby process"
            );
        }
    }
}
