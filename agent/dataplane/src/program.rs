//! Runs a program of the host in the calling thread's namespace.

use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::error::Error;

/// Returns the standard output. The program must read all of `input` before it writes much.
pub(crate) fn run(program: &'static str, arguments: &[&str], input: &str) -> Result<String, Error> {
    let failed = |source| Error::Run { program, source };
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;

    // Report a write error last, because the program's own message is more useful than a broken
    // pipe.
    let written = child.stdin.take().expect("stdin is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        return Err(Error::Refused {
            program,
            message: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        });
    }
    written.map_err(failed)?;

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
