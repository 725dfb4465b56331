//! Reads secrets from the terminal.

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{self, Write};

/// Writes `prompt` to `output`, and reads one line with terminal echo disabled. Standard input must be a terminal.
pub(crate) fn read_hidden_line(prompt: &str, mut output: impl Write) -> io::Result<String> {
    let stdin = io::stdin();
    let shown = tcgetattr(&stdin)?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden)?;
    let mut line = String::new();
    let result = write!(output, "{prompt}").and_then(|()| output.flush()).and_then(|()| stdin.read_line(&mut line));
    tcsetattr(&stdin, OptionalActions::Now, &shown)?;
    writeln!(output)?;
    result.map(|_| line)
}
