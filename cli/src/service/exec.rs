//! `service exec`: runs a command in one task of a service, or in all.

use super::containers::{CONCURRENT_TASKS_MAX, TaskContainer, find_all, find_one};
use super::flags::parse;
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::{read_window_size, write_bytes};
use crate::query::escape;
use futures_util::{StreamExt as _, stream};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use serde_json::{Value, json};
use std::io::{IsTerminal as _, stdin, stdout};
use swarm_console::frames::{Frame, FrameDecoder};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::signal::unix::{SignalKind, signal};

const BUFFER_BYTES: usize = 64 << 10;

#[derive(clap::Args, Debug)]
pub(crate) struct ExecFlags {
    /// Run the command in all running tasks, and prefix each line with its task
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    /// Set environment variables
    #[arg(short = 'e', long, value_name = "list", value_parser = parse::env)]
    env: Vec<String>,
    /// Keep STDIN open
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short = 't', long)]
    tty: bool,
    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short = 'u', long, value_name = "string")]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short = 'w', long, value_name = "string")]
    workdir: Option<String>,
}

/// Exits with the code of the command. With `--all` that is the code of the lowest slot that
/// failed.
pub(super) async fn exec(
    flags: &ExecFlags,
    target: &str,
    command: &[String],
    cli: &Cli,
) -> CliResult {
    if flags.all != Some(true) {
        if flags.tty && flags.interactive && !std::io::stdin().is_terminal() {
            return Err("the input device is not a TTY".into());
        }

        let container = find_one(target, cli).await?;
        let code = run(flags, &container, command, String::new(), cli).await?;
        return if code == 0 { Ok(()) } else { Err(CliError::silent(code)) };
    }

    if flags.interactive || flags.tty {
        return Err(CliError::flags("--all cannot be combined with --interactive or --tty"));
    }

    let run_in = async |container: TaskContainer| {
        let name = format!("{}@{}", container.name, container.hostname);
        match run(flags, &container, command, format!("{name} | "), cli).await {
            Ok(0) => None,
            Ok(code) => Some(CliError::with_code(format!("{name}: exit code {code}"), code)),
            Err(error) => Some(error.context(&name)),
        }
    };
    let failures: Vec<_> = stream::iter(find_all(target, cli).await?)
        .map(run_in)
        .buffered(CONCURRENT_TASKS_MAX)
        .collect()
        .await;
    CliError::join(failures.into_iter().flatten().collect())
}

/// Returns the exit code.
async fn run(
    flags: &ExecFlags,
    container: &TaskContainer,
    command: &[String],
    prefix: String,
    cli: &Cli,
) -> CliResult<u8> {
    let config = json!({
        "Cmd": command, "Env": flags.env, "User": flags.user, "WorkingDir": flags.workdir,
        "Tty": flags.tty, "AttachStdin": flags.interactive,
        "AttachStdout": true, "AttachStderr": true,
    });
    let created: Value = cli.api.post(&format!("{}/exec", container.path), &config).await?;
    let path = format!("/exec/{}", escape(created["Id"].as_str().unwrap_or_default()));

    let connection = cli
        .api
        .client()
        .post(&format!("{path}/start"))
        .json(&json!({"Tty": flags.tty}))
        .upgrade("tcp")
        .await?;
    let (from_daemon, mut to_daemon) = tokio::io::split(connection);
    let raw_mode = if flags.tty && flags.interactive { Some(RawMode::enter()?) } else { None };

    let input = async {
        // The command may exit without reading its input. The exec's state below reports a broken
        // connection.
        if flags.interactive
            && tokio::io::copy(&mut tokio::io::stdin(), &mut to_daemon).await.is_ok()
            && !flags.tty
        {
            drop(to_daemon.shutdown().await);
        }
        std::future::pending().await
    };
    let printed = tokio::select! {
        printed = print_output(from_daemon, flags.tty, &prefix) => printed,
        never = input => never,
        Err(error) = follow_window_size(&path, cli), if flags.tty => Err(error),
    };
    drop(raw_mode);

    let state: Value = cli.api.get(&format!("{path}/json")).await?;
    printed?;
    match state["ExitCode"].as_i64() {
        Some(code) if state["Running"] != true => Ok(u8::try_from(code).unwrap_or(u8::MAX)),
        _ => Err("the session ended, and the command still runs".into()),
    }
}

/// With a prefix, prints only whole lines, so that the lines of different tasks do not mix.
async fn print_output(
    mut from_daemon: impl AsyncRead + Unpin,
    is_tty: bool,
    prefix: &str,
) -> CliResult {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut decoder = FrameDecoder::default();
    let mut lines = [Vec::new(), Vec::new()];

    loop {
        let length = from_daemon.read(&mut buffer).await?;
        if length == 0 {
            break;
        }
        if is_tty {
            write_bytes(false, &buffer[..length])?;
            continue;
        }

        decoder.extend(&buffer[..length]);
        while let Some(Frame { stream, text }) = decoder.next_frame()? {
            let is_stderr = stream == Frame::STDERR;
            if prefix.is_empty() {
                write_bytes(is_stderr, text)?;
                continue;
            }

            let line = &mut lines[usize::from(is_stderr)];
            for part in text.split_inclusive(|byte| *byte == b'\n') {
                line.extend(part);
                if line.ends_with(b"\n") || line.len() >= BUFFER_BYTES {
                    write_line(is_stderr, prefix, &std::mem::take(line))?;
                }
            }
        }
    }

    // The last line of a stream may lack its newline.
    for (line, is_stderr) in lines.iter().zip([false, true]).filter(|(line, _)| !line.is_empty()) {
        write_line(is_stderr, prefix, line)?;
    }
    decoder.finish()
}

fn write_line(is_stderr: bool, prefix: &str, line: &[u8]) -> CliResult {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    write_bytes(is_stderr, &[prefix.as_bytes(), text, b"\n"].concat())
}

/// Gives the terminal of the exec the size of this one, now and after each change.
async fn follow_window_size(path: &str, cli: &Cli) -> CliResult {
    let mut changes = signal(SignalKind::window_change())?;
    while let Some(size) = read_window_size(stdout()) {
        let resize = format!("{path}/resize?h={}&w={}", size.ws_row, size.ws_col);
        // The request fails if the command has just exited. The output continues in any case.
        drop(cli.api.client().post(&resize).finish().await);
        changes.recv().await;
    }
    Ok(())
}

/// Passes every key to the command, including Ctrl-C. Restores the terminal on drop.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> std::io::Result<Self> {
        let original = tcgetattr(stdin())?;
        let mut raw = original.clone();
        cfmakeraw(&mut raw);
        tcsetattr(stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self(original))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}
