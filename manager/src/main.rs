//! `swarm-manager`: see the library.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    fs,
    io::{self, IsTerminal},
    process::ExitCode,
};
use swarm_manager::config::{Config, LogFormat};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

/// The manager's nice value. It works little, but a leader that waits half a second for a processor has lost its place.
const NICE: i32 = -10;

fn main() -> ExitCode {
    let config = match Config::of_this_process() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("swarm-manager: could not read the file of arguments: {error}");
            return ExitCode::from(125);
        }
    };
    let filter = match format!("{},openraft=warn,sled=warn,h2=warn", config.log_level).parse::<Targets>() {
        Ok(filter) => filter,
        Err(error) => {
            eprintln!("invalid --log-level {:?}: {error}", config.log_level);
            return ExitCode::from(125);
        }
    };
    let log = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
    match config.log_format {
        LogFormat::Text => log.finish().with(filter).init(),
        LogFormat::Json => log.json().finish().with(filter).init(),
    }
    // Threads have it from the one that starts them.
    if let Err(error) = go_first() {
        tracing::info!(%error, "others on this host may keep the manager waiting");
    }
    if let Err(error) = raise_file_limit() {
        tracing::info!(%error, "the limit on open files stays as it is, and with it the number of connections");
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("could not start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(swarm_manager::daemon::run(config));
    if let Err(error) = &ended {
        tracing::error!(error = format!("{error:#}"), "the manager cannot go on");
    }
    // Blocking threads may still write; they must not hold up the end.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    match ended {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            // The last line, in plain words whatever the form of the log: the agent tells it to whoever waits for us.
            eprintln!("swarm-manager: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Lets this process open as many files as the system allows. Each connection is one, and the usual limit of 1,024 suits programs that
/// have few.
fn raise_file_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

/// Lets this process go before others that want a processor.
fn go_first() -> io::Result<()> {
    rustix::process::setpriority_process(None, NICE)?;
    // Some kernels share processors among sessions first, see sched(7). The agent gives the manager one of its own; whoever starts it
    // from a shell goes on as before. The number is 0 where a container hides who leads the session.
    if nix::unistd::getsid(None)? != nix::unistd::getpid() {
        return Ok(());
    }
    match fs::write("/proc/self/autogroup", NICE.to_string()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
