//! Lends the terminal to ssh for its prompts, as a shell does for a job. A later Ctrl-C reaches
//! neither ssh nor its jump hosts.

use rustix::process::{Signal, getpgrp, kill_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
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
        {
            let _ = kill_process_group(group, Signal::TERM);
        }

        let _ = take_foreground(&self.terminal);
    }
}

/// Blocks SIGTTOU, which would stop a caller in the background.
fn take_foreground(terminal: &File) -> io::Result<()> {
    let mut blocked = MaybeUninit::uninit();
    let mut previous = MaybeUninit::uninit();
    // SAFETY: sigemptyset initializes `blocked`, and the first pthread_sigmask initializes
    // `previous`.
    unsafe {
        libc::sigemptyset(blocked.as_mut_ptr());
        libc::sigaddset(blocked.as_mut_ptr(), libc::SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, blocked.as_ptr(), previous.as_mut_ptr());
        let result = tcsetpgrp(terminal, getpgrp());
        libc::pthread_sigmask(libc::SIG_SETMASK, previous.as_ptr(), std::ptr::null_mut());
        Ok(result?)
    }
}
