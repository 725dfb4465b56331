//! Runs a command with a timeout and collects its output.

use std::fmt;
use std::io::{Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::process;

/// The timeout of [`run`]. It is generous, because it only turns a hang into a clear failure.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a finished command.
#[derive(Debug, Clone)]
pub struct Output {
    /// The command line, for failure messages.
    pub command: String,
    pub status: ExitStatus,
    /// Standard output, invalid UTF-8 replaced.
    pub stdout: String,
    /// Standard error, invalid UTF-8 replaced.
    pub stderr: String,
}

impl Output {
    /// The exit code; `None` when a signal ended the command.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Returns standard output without trailing white space. If the command failed, the error
    /// includes both outputs.
    pub fn ok(self) -> Result<String> {
        if !self.status.success() {
            bail!("{self}");
        }
        Ok(self.stdout.trim_end().to_owned())
    }

    /// Like [`Output::ok`], split into lines.
    pub fn lines(self) -> Result<Vec<String>> {
        Ok(self.ok()?.lines().map(str::to_owned).collect())
    }

    /// Like [`Output::ok`], parsed as JSON.
    pub fn json(self) -> Result<serde_json::Value> {
        let text = self.ok()?;
        serde_json::from_str(&text).with_context(|| format!("not JSON: {text}"))
    }

    /// Checks that the command failed and that standard error contains `text`.
    pub fn fails_with(&self, text: &str) -> Result<()> {
        ensure!(!self.status.success(), "should have failed: {self}");
        ensure!(self.stderr.contains(text), "should have printed {text:?}: {self}");
        Ok(())
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` ended with {}", self.command, self.status)?;
        for (name, text) in [("stdout", &self.stdout), ("stderr", &self.stderr)] {
            let text = text.trim_end();
            if !text.is_empty() {
                write!(f, "\n{name}: {text}")?;
            }
        }
        Ok(())
    }
}

/// Runs a command without input. Fails if it cannot start or exceeds [`COMMAND_TIMEOUT`], but not
/// on a non-zero exit code.
pub fn run(command: Command) -> Result<Output> {
    run_with_timeout(command, COMMAND_TIMEOUT, None)
}

/// Like [`run`], with `input` as standard input.
pub fn run_with_input(command: Command, input: &[u8]) -> Result<Output> {
    run_with_timeout(command, COMMAND_TIMEOUT, Some(input))
}

/// Like [`run`], with a custom timeout and optional input. A timeout kills the command and all its
/// descendants.
pub fn run_with_timeout(
    mut command: Command,
    timeout: Duration,
    input: Option<&[u8]>,
) -> Result<Output> {
    let text = command_text(&command);
    let mut child = command
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("could not start `{text}`"))?;
    let pid = child.id();

    let stdout = collect(child.stdout.take().expect("standard output is piped"));
    let stderr = collect(child.stderr.take().expect("standard error is piped"));
    let writer = child.stdin.take().map(|mut pipe| {
        let input = input.unwrap_or_default().to_vec();
        // A command may exit without reading its input. Only its exit code counts.
        thread::spawn(move || drop(pipe.write_all(&input)))
    });
    let (ended, end) = mpsc::channel();
    let waiter = thread::spawn(move || drop(ended.send(child.wait())));

    let timed_out = match end.recv_timeout(timeout) {
        Ok(status) => {
            let status = status.with_context(|| format!("could not wait for `{text}`"))?;
            join(waiter);
            writer.map(join);
            return Ok(Output {
                command: text,
                status,
                stdout: join(stdout),
                stderr: join(stderr),
            });
        }
        Err(RecvTimeoutError::Timeout) => true,
        Err(RecvTimeoutError::Disconnected) => false,
    };
    process::kill_tree(pid);
    join(waiter);
    ensure!(timed_out, "the wait for `{text}` broke off");
    bail!(
        "`{text}` did not end within {timeout:?}\nstdout: {}\nstderr: {}",
        join(stdout),
        join(stderr)
    );
}

/// Returns the command line without the `nsenter` prefix.
fn command_text(command: &Command) -> String {
    let mut words: Vec<_> = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    if words[0] == "nsenter"
        && let Some(end) = words.iter().position(|word| word == "--")
    {
        words.drain(..=end);
    }
    words.join(" ")
}

fn collect(mut from: impl Read + Send + 'static) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        // A read error only truncates the output. The exit code is still reported.
        drop(from.read_to_end(&mut bytes));
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

fn join<T>(thread: thread::JoinHandle<T>) -> T {
    thread.join().expect("the helper threads do not panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn both_outputs_and_the_code_are_kept() {
        let output = run(sh("echo out; echo err >&2; exit 3")).unwrap();
        assert_eq!(output.code(), Some(3));
        assert_eq!(output.stdout, "out\n");
        assert_eq!(output.stderr, "err\n");
        output.fails_with("err").unwrap();
        assert!(output.ok().unwrap_err().to_string().contains("stderr: err"));
    }

    #[test]
    fn input_reaches_the_command() {
        let output = run_with_input(sh("wc -c"), &[b'x'; 200_000]).unwrap();
        assert_eq!(output.ok().unwrap(), "200000");
    }

    #[test]
    fn a_hanging_command_is_killed_with_its_children() {
        let error = run_with_timeout(
            sh("echo started; sleep 1000; true"),
            Duration::from_millis(200),
            None,
        )
        .unwrap_err();
        let text = error.to_string();
        assert!(text.contains("did not end within 200ms"), "{text}");
        assert!(text.contains("started"), "{text}");
    }
}
