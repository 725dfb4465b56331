//! Reads secrets and confirmations from the terminal.

use crate::error::CliResult;
use crate::output::{print, warn};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::io::{self, Write};

/// Writes `prompt` to `output`, and reads one line with terminal echo disabled. Standard input must
/// be a terminal.
pub fn read_hidden_line(prompt: &str, mut output: impl Write) -> io::Result<String> {
    let stdin = io::stdin();
    let shown = tcgetattr(&stdin)?;
    let mut hidden = shown.clone();
    hidden.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&stdin, SetArg::TCSAFLUSH, &hidden)?;

    let mut line = String::new();
    let result = write!(output, "{prompt}")
        .and_then(|()| output.flush())
        .and_then(|()| stdin.read_line(&mut line));

    // The terminal gets its echo back even if the read has failed.
    tcsetattr(&stdin, SetArg::TCSANOW, &shown)?;
    writeln!(output)?;
    result.map(|_| line)
}

/// Prompts on standard input. Only `y` confirms; end of input declines.
pub fn confirm(prompt: &str) -> CliResult<bool> {
    print(&format!("{prompt} [y/N] "))?;

    let mut input = String::new();
    if io::stdin().read_line(&mut input)? == 0 {
        warn("");
    }
    Ok(input.trim().eq_ignore_ascii_case("y"))
}
