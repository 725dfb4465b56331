//! Lends the terminal to ssh for its prompts, as a shell does for a job. A later Ctrl-C reaches
//! neither ssh nor its jump hosts.

use nix::sys::signal::{SigSet, SigmaskHow, Signal, killpg};
use nix::unistd::{getpgrp, tcgetpgrp, tcsetpgrp};
use std::fs::File;
use std::io;
use tokio::process::Command;

/// Dropping it takes the terminal back, and ends a command that may still prompt.
pub(crate) struct TerminalLoan {
    terminal: File,
    may_prompt: bool,
}

impl TerminalLoan {
    /// Makes `command` start in the foreground, in a process group of its own.
    pub(crate) fn new(command: &mut Command) -> io::Result<Self> {
        let terminal = File::open("/dev/tty")?;
        // A client in the background stops here until the operator continues it.
        tcsetpgrp(&terminal, getpgrp())?;

        let inherited = terminal.try_clone()?;
        // SAFETY: `take_foreground` makes only async-signal-safe calls and does not allocate.
        unsafe { command.process_group(0).pre_exec(move || take_foreground(&inherited)) };
        Ok(Self { terminal, may_prompt: true })
    }

    /// The command continues in the background.
    pub(crate) fn finish(mut self) {
        self.may_prompt = false;
    }
}

impl Drop for TerminalLoan {
    /// The calls fail only if the command has exited or the terminal has closed.
    fn drop(&mut self) {
        if let Ok(group) = tcgetpgrp(&self.terminal)
            && self.may_prompt
            && group != getpgrp()
            // A terminal without a foreground has the group 0, which would mean this process.
            && group.as_raw() > 0
        {
            let _ = killpg(group, Signal::SIGTERM);
        }

        let _ = take_foreground(&self.terminal);
    }
}

/// Blocks SIGTTOU, which would stop a caller in the background.
fn take_foreground(terminal: &File) -> io::Result<()> {
    let previous = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let result = tcsetpgrp(terminal, getpgrp());
    previous.thread_set_mask()?;
    Ok(result?)
}
