//! Starts scripts as root, on this machine or over one shared ssh connection.

use crate::destination::Destination;
use crate::terminal::TerminalLoan;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{geteuid, getpgrp, setsid};
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use swarm_client::{CommandStream, quote};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::Command;
use tokio::sync::{Mutex, Semaphore};

/// Separates the output of a script from banners and from the output of the login shell.
const MARKER: &str = "swarm-script-starts";
/// More output before the marker, or a longer line, is an error.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Runs the first line of standard input. It has no character that fish or csh interpret inside
/// single quotes.
const BOOTSTRAP: &str = r#"IFS= read -r script && eval "$(printf %b "$script")""#;
const PRELUDE: &str = "set -eu; umask 022; cd /; export LC_ALL=C \
    PATH=\"$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin\"";
/// Runs its arguments and then removes the directory `$0`, also after Ctrl-C. No shell could
/// continue it after Ctrl-Z.
const RUN_AND_REMOVE: &str =
    r#"trap '' TSTP; trap 'exit 130' INT; trap : HUP PIPE TERM; trap 'rm -rf "$0"' EXIT; "$@""#;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Includes the time that the operator needs for a prompt.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(600);
/// Further sessions wait. Beyond sshd's `MaxSessions`, ssh opens a connection for each session, and
/// `MaxStartups` limits those.
const STARTING_SESSIONS_MAX: usize = 4;
/// A dead connection fails after a minute. The last three disable settings that are meant for
/// interactive logins.
const SSH_OPTIONS: [&str; 6] = [
    "ConnectTimeout=20",
    "ServerAliveInterval=10",
    "ServerAliveCountMax=6",
    "RequestTTY=no",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// The standard input and output of a running script.
pub(crate) type Session = BufReader<CommandStream>;

pub(crate) struct Shell {
    pub(crate) connection: Option<SshConnection>,
    pub(crate) needs_sudo: bool,
    starting_sessions: Semaphore,
}

pub(crate) struct SshConnection {
    pub(crate) destination: Destination,
    control_socket: PathBuf,
    /// The master process exits when this closes. The mutex only makes the type `Sync`.
    _master: Mutex<Session>,
}

impl Shell {
    pub(crate) fn local() -> Self {
        Self::new(None, !geteuid().is_root())
    }

    fn new(connection: Option<SshConnection>, needs_sudo: bool) -> Self {
        Self { connection, needs_sudo, starting_sessions: Semaphore::new(STARTING_SESSIONS_MAX) }
    }

    pub(crate) async fn connect(destination: &Destination, may_prompt: bool) -> io::Result<Self> {
        // `TMPDIR` may be too long for the path of a socket.
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let mut directory = tempfile::Builder::new()
            .prefix("swarm-ssh-")
            .permissions(private)
            .tempdir_in("/tmp")?;
        let control_socket = directory.path().join("control");

        let mut command = Command::new("sh");
        command.args(["-c", RUN_AND_REMOVE]).arg(directory.path());
        command
            .args(["ssh", "-oControlMaster=yes", "-oControlPersist=no", "-S"])
            .arg(&control_socket);
        if !may_prompt {
            command.arg("-oBatchMode=yes");
            // `BatchMode` does not apply to a jump host. A process without a terminal cannot
            // prompt.
            // SAFETY: setsid is async-signal-safe and touches no memory of the parent.
            unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };
        }
        add_remote_shell(&mut command, destination, "");

        let loan = if may_prompt { Some(TerminalLoan::new(&mut command)?) } else { None };
        let stream = CommandStream::spawn(&mut command, describe_failure)?;
        // From here on, `RUN_AND_REMOVE` removes the directory.
        directory.disable_cleanup(true);

        let login = async {
            let mut master = send_script(stream, "id -u; read -r _").await?;
            Ok((read_line(&mut master).await?, master))
        };
        let timeout = if may_prompt { PROMPT_TIMEOUT } else { START_TIMEOUT };
        let login = with_timeout(timeout, login).await;

        match (loan, &login) {
            (Some(loan), Ok(_)) => loan.finish(),
            // Ctrl-C at a prompt has reached only ssh.
            (Some(loan), Err(error))
                if error.get_ref().is_some_and(|cause| cause.is::<LoginInterrupted>()) =>
            {
                drop(loan);
                killpg(getpgrp(), Signal::SIGINT)?;
            }
            _ => {}
        }

        let (uid, master) = login?;
        let connection = SshConnection {
            destination: destination.clone(),
            control_socket,
            _master: Mutex::new(master),
        };
        let needs_sudo = uid != "0";
        Ok(Self::new(Some(connection), needs_sudo))
    }

    /// Starts `script` as root. Dropping the session closes the script's streams, but does not end
    /// its children.
    pub(crate) async fn start(&self, script: &str) -> io::Result<Session> {
        let mut command;
        if let Some(connection) = &self.connection {
            command = Command::new("ssh");
            command
                .args(["-oControlMaster=no", "-oBatchMode=yes", "-S"])
                .arg(&connection.control_socket);
            let prefix = if self.needs_sudo { "sudo -n " } else { "" };
            add_remote_shell(&mut command, &connection.destination, prefix);
        } else if self.needs_sudo {
            command = Command::new("sudo");
            command.args(["-n", "sh", "-c", BOOTSTRAP]);
        } else {
            command = Command::new("sh");
            command.args(["-c", BOOTSTRAP]);
        }

        let _slot = self.starting_sessions.acquire().await;
        // Ctrl-C reaches only the client, which may want to complete a step.
        let stream =
            CommandStream::spawn(command.process_group(0).kill_on_drop(true), describe_failure)?;
        with_timeout(START_TIMEOUT, send_script(stream, script)).await
    }
}

fn add_remote_shell(command: &mut Command, destination: &Destination, prefix: &str) {
    command.args(SSH_OPTIONS.map(|option| format!("-o{option}"))).args(destination.ssh_arguments());
    command.arg(format!("{prefix}sh -c {}", quote(BOOTSTRAP)));
}

/// The shell reads the whole script before it runs it. A child that reads standard input therefore
/// cannot consume a part of the script.
async fn send_script(stream: CommandStream, script: &str) -> io::Result<Session> {
    let script = format!("{PRELUDE}; echo {MARKER} >&2; echo {MARKER}\n{script}");
    let line = format!("{}\n", script.replace('\\', r"\\").replace('\n', r"\n"));
    let mut session = BufReader::new(stream);
    session.write_all(line.as_bytes()).await?;

    let mut banner = session.take(LINE_BYTES_MAX);
    while !read_line(&mut banner).await?.ends_with(MARKER) {}
    Ok(banner.into_inner())
}

/// Returns the line without its end. The end of the stream is an error.
pub(crate) async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = Vec::new();
    stream.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
    if line.pop() != Some(b'\n') {
        return Err(io::Error::other("the shell did not print the expected output"));
    }

    Ok(String::from_utf8_lossy(&line).into_owned())
}

pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let expired = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no response within {} s", timeout.as_secs()),
        )
    };
    tokio::time::timeout(timeout, step).await.map_err(expired)?
}

#[derive(Debug, thiserror::Error)]
#[error("the login was interrupted")]
struct LoginInterrupted;

fn describe_failure(status: ExitStatus, stderr: &str) -> Box<dyn std::error::Error + Send + Sync> {
    let is_ssh_failure = status.code() == Some(255);
    match stderr.split_once(MARKER).map(|(_, output)| output.trim()) {
        Some("") if is_ssh_failure => "the ssh connection was lost".into(),
        Some("") => format!("a script failed ({status})").into(),
        Some(output) => output.into(),
        // Without the marker, the script has not started.
        None if status.code() == Some(130) => LoginInterrupted.into(),
        None => match stderr.trim().lines().last() {
            Some(line) if !is_ssh_failure && line.contains("sudo") => format!(
                "cannot become root ({line}); log in as root, or allow this user sudo \
                     without a password"
            )
            .into(),
            Some(_) => stderr.trim().into(),
            None => format!("the login does not provide a shell ({status})").into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run_after(login: &str, script: &str, input: &[u8]) -> io::Result<Vec<u8>> {
        let stream = CommandStream::spawn(
            Command::new("sh").args(["-c", &format!("{login}; {BOOTSTRAP}")]),
            describe_failure,
        )?;
        let mut session = send_script(stream, script).await?;
        session.write_all(input).await?;
        session.shutdown().await?;
        let mut output = Vec::new();
        session.read_to_end(&mut output).await.map(|_| output)
    }

    #[tokio::test]
    async fn script_and_input_arrive_unchanged_after_a_banner() {
        let script = format!("cat\nprintf %s {}", quote("it's \\n\\c\n$a ü"));
        let output = run_after("printf 'Welcome\\nops'", &script, b"\0\n").await.unwrap();
        assert_eq!(output, "\0\nit's \\n\\c\n$a ü".as_bytes());
    }

    #[tokio::test]
    async fn an_error_has_the_message_of_the_script_or_of_sudo() {
        let error = run_after("echo Welcome >&2", "echo disk full >&2; false; true", b"")
            .await
            .unwrap_err();
        assert_eq!(error.to_string(), "disk full");
        let error = run_after("echo 'sudo: a password is required' >&2; exit 1", "true", b"")
            .await
            .unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("cannot become root (sudo: a password is required); log in as root"),
            "{error}"
        );
    }
}
