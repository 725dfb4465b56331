//! The `swarm-manager` binary: sets up logging, CPU priority and the file limit, then runs the
//! daemon.
//!
//! For example, `swarm init` makes the agent start this program with `--init FILE`. The manager
//! creates the cluster that the file describes, and then serves port 2377 and its private socket.

#![deny(
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "the macros panic while the disk is full"
)]

use nix::{
    errno::Errno,
    sys::resource::{Resource, getrlimit, setrlimit},
};
use std::{
    fs,
    io::{self, IsTerminal, Write as _},
    process::ExitCode,
};
use swarm_api::WebFile;
use swarm_logging::RepeatFilter;
use swarm_manager::config::{Config, LogFormat};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

/// Each log entry allocates hundreds of objects that another thread frees. glibc's allocator takes
/// a fifth of the CPU time for that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static WEB_FILES: &[WebFile] = &include!(concat!(env!("OUT_DIR"), "/web_files.rs"));

/// Free pages return to the kernel after this time. With the default of a second, a burst of
/// changes needs a tenth more memory.
const PURGE_DELAY_MS: std::ffi::c_long = 10;
/// The manager uses little CPU, but a leader that waits half a second for it loses leadership.
const NICE: i32 = -10;

fn main() -> ExitCode {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);

    let config = match Config::from_args() {
        Ok(config) => Config { web_files: WEB_FILES, ..config },
        Err(error) => {
            writeln!(io::stderr(), "swarm-manager: could not read the file of arguments: {error}")
                .ok();
            return ExitCode::from(125);
        }
    };

    // openraft warns of each heartbeat that takes longer than its interval, which is normal between
    // distant managers.
    let directives = format!(
        "{},openraft=warn,openraft::core::heartbeat=error,sled=warn,h2=warn",
        config.log_level
    );
    let filter = match directives.parse::<Targets>() {
        Ok(filter) => filter,
        Err(error) => {
            writeln!(io::stderr(), "invalid --log-level {:?}: {error}", config.log_level).ok();
            return ExitCode::from(125);
        }
    };

    // A report of a failed write would panic while the disk is full.
    let log = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_max_level(LevelFilter::TRACE)
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal());
    match config.log_format {
        LogFormat::Text => log.finish().with(RepeatFilter::default()).with(filter).init(),
        LogFormat::Json => log.json().finish().with(RepeatFilter::default()).with(filter).init(),
    }

    // Threads inherit the priority, so it is set before the runtime starts.
    if let Err(error) = raise_priority() {
        tracing::info!(
            %error,
            "could not raise the CPU priority; other processes may delay this manager"
        );
    }
    if let Err(error) = raise_file_limit() {
        tracing::info!(
            %error,
            "could not raise the limit on open files, which bounds the number of connections"
        );
    }

    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            writeln!(io::stderr(), "could not start the runtime: {error}").ok();
            return ExitCode::FAILURE;
        }
    };

    let ended = runtime.block_on(swarm_manager::daemon::run(config));
    if let Err(error) = &ended {
        tracing::error!(error = format!("{error:#}"), "the manager cannot continue");
    }

    // Blocking threads may still be writing, and must not delay the exit.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    match ended {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            // The last line is plain text in every log format, because the agent shows it to the
            // operator.
            writeln!(io::stderr(), "swarm-manager: {error:#}").ok();
            ExitCode::FAILURE
        }
    }
}

/// Raises the soft limit on open files to the hard limit. The usual 1,024 would allow too few
/// connections.
fn raise_file_limit() -> io::Result<()> {
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?)
}

fn raise_priority() -> io::Result<()> {
    // SAFETY: the call takes no pointer.
    Errno::result(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) })?;

    // With autogrouping the kernel divides CPU time among sessions first, see sched(7). The agent
    // starts the manager in a new session. A session that is shared with a shell stays unchanged.
    // `getsid` returns 0 if the session leader is outside the PID namespace.
    if nix::unistd::getsid(None)? != nix::unistd::getpid() {
        return Ok(());
    }

    swarm_files::ignore_not_found(fs::write("/proc/self/autogroup", NICE.to_string())).map(drop)
}
