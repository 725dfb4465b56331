//! Connects through ssh by running `system dial-stdio` on the remote host.

use std::io;
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};

use crate::endpoint::SshTarget;

/// Error messages include at most this much of the end of standard error.
const STDERR_BYTES_MAX: usize = 4096;

/// Starts ssh. Connection errors appear on the first read or write.
pub(crate) fn connect(target: &SshTarget) -> io::Result<CommandStream> {
    start("ssh", &arguments(target))
}

fn start(program: &str, arguments: &[String]) -> io::Result<CommandStream> {
    let command = format!("{program} {}", arguments.join(" "));
    CommandStream::spawn(
        Command::new(program).args(arguments).kill_on_drop(true),
        move |status, stderr| {
            let how = status.code().map_or("a signal".into(), |code| format!("exit status {code}"));
            format!(
                "command [{command}] has exited with {how}, make sure the URL is valid, and \
                 swarm or Docker 18.09 or later is installed on the remote host: stderr={stderr}"
            )
        },
    )
}

/// The standard input and output of a process such as ssh. The end of the stream is an error if the
/// process failed.
pub struct CommandStream {
    stdin: Option<ChildStdin>,
    stdout: ChildStdout,
    wait_for_exit: Pin<Box<dyn Future<Output = io::Result<()>> + Send>>,
    exited: bool,
}

impl CommandStream {
    /// `describe_failure` builds the error from the exit status and the end of standard error.
    pub fn spawn<E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static>(
        command: &mut Command,
        describe_failure: impl FnOnce(ExitStatus, &str) -> E + Send + 'static,
    ) -> io::Result<Self> {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let missing = || io::Error::other("the process has no standard streams");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        // A full pipe would block the process.
        let stderr = tokio::spawn(read_tail(child.stderr.take().ok_or_else(missing)?));

        let wait_for_exit = Box::pin(async move {
            let status = child.wait().await?;
            if status.success() {
                return Ok(());
            }

            let stderr = stderr.await??;
            Err(io::Error::other(describe_failure(status, &String::from_utf8_lossy(&stderr))))
        });

        Ok(Self { stdin: Some(stdin), stdout, wait_for_exit, exited: false })
    }

    fn poll_exit(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.exited {
            return Poll::Ready(Ok(()));
        }

        let result = ready!(self.wait_for_exit.as_mut().poll(cx));
        self.exited = true;
        Poll::Ready(result)
    }
}

async fn read_tail(mut stderr: ChildStderr) -> io::Result<Vec<u8>> {
    let mut tail = Vec::new();
    while stderr.read_buf(&mut tail).await? > 0 {
        tail.drain(..tail.len().saturating_sub(STDERR_BYTES_MAX));
    }
    Ok(tail)
}

/// Builds the arguments of ssh. The remote shell runs the arguments after the host.
fn arguments(target: &SshTarget) -> Vec<String> {
    let mut arguments = vec!["-o".into(), "ConnectTimeout=30".into(), "-T".into()];
    if let Some(user) = &target.user {
        arguments.extend(["-l".into(), user.clone()]);
    }
    if let Some(port) = target.port {
        arguments.extend(["-p".into(), port.to_string()]);
    }
    arguments.extend(["--".into(), target.host.clone()]);

    let options = match &target.socket {
        Some(path) => format!(" {}", quote(&format!("--host=unix://{path}"))),
        None => String::new(),
    };
    // The remote host may have only `docker`. Checking there saves a second connection, and `sh -c`
    // avoids depending on the login shell.
    let script = format!(
        "if command -v swarm >/dev/null 2>&1; then exec swarm{options} system dial-stdio; \
         else exec docker{options} system dial-stdio; fi"
    );
    arguments.extend(["sh".into(), "-c".into(), quote(&script)]);
    arguments
}

/// Quotes `text` as one POSIX shell word.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl AsyncRead for CommandStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stdout).poll_read(cx, buf))?;
        if buf.filled().len() > before || buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }

        // The output has ended, and the exit status tells whether that is an error.
        self.poll_exit(cx)
    }
}

impl AsyncWrite for CommandStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Some(stdin) = &mut self.stdin else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };

        match ready!(Pin::new(stdin).poll_write(cx, buf)) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                // The error of a failed process says more than the broken pipe.
                ready!(self.poll_exit(cx))?;
                Poll::Ready(Err(error))
            }
            result => Poll::Ready(result),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stdin {
            Some(stdin) => Pin::new(stdin).poll_flush(cx),
            None => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(stdin) = &mut self.stdin {
            ready!(Pin::new(stdin).poll_shutdown(cx))?;
        }
        self.stdin = None; // ssh sees EOF only when the pipe closes.
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn target(socket: Option<&str>) -> SshTarget {
        SshTarget {
            user: Some("me".into()),
            host: "far".into(),
            port: Some(2222),
            socket: socket.map(str::to_string),
        }
    }

    fn shell(script: &str) -> CommandStream {
        start("sh", &["-c".into(), script.into()]).unwrap()
    }

    #[test]
    fn remote_command_prefers_swarm() {
        let all = arguments(&target(None));
        let fixed =
            ["-o", "ConnectTimeout=30", "-T", "-l", "me", "-p", "2222", "--", "far", "sh", "-c"];
        assert_eq!(all[..fixed.len()], fixed);
        assert_eq!(
            all[fixed.len()..],
            ["'if command -v swarm >/dev/null 2>&1; then exec swarm system dial-stdio; \
              else exec docker system dial-stdio; fi'"]
        );
        let plain = SshTarget { user: None, host: "h".into(), port: None, socket: None };
        assert_eq!(arguments(&plain)[..5], ["-o", "ConnectTimeout=30", "-T", "--", "h"]);
    }

    /// The remote shell must receive any socket path as one word.
    #[test]
    fn remote_command_quotes_the_socket() {
        let script = arguments(&target(Some("/a b/it's.sock"))).pop().unwrap();
        let fake = "swarm() { printf '%s|' \"$@\"; }";
        let run = format!("set -- {script}; {fake}; eval \"$(echo \"$1\" | sed 's/exec //g')\"");
        let output = std::process::Command::new("sh").args(["-c", &run]).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(shown, "--host=unix:///a b/it's.sock|system|dial-stdio|", "{output:?}");
    }

    #[tokio::test]
    async fn bytes_go_through_the_command() {
        let mut stream = shell("cat");
        stream.write_all(b"hello").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "hello");
    }

    #[tokio::test]
    async fn error_includes_command_and_stderr() {
        let mut stream = shell("echo no way >&2; exit 255");
        let error = stream.read_to_end(&mut Vec::new()).await.unwrap_err().to_string();
        assert!(error.starts_with(
            "command [sh -c echo no way >&2; exit 255] has exited with exit status 255"
        ));
        assert!(error.ends_with("stderr=no way\n"), "{error}");
    }
}
