//! Writes to standard output and standard error, and measures the terminal.

use crate::color;
use crate::error::CliResult;
use anstream::{AutoStream, ColorChoice};
use anstyle::Style;
use nix::libc;
use std::borrow::Cow;
use std::io::{IsTerminal as _, Write as _};
use std::os::fd::AsRawFd;
use tokio::io::{Interest, unix::AsyncFd};

/// Used if the size of the terminal is unknown.
const WIDTH: usize = 80;
const HEIGHT: usize = 24;

/// Prints `text`. Escapes control characters on a terminal, because some names and errors come from
/// other hosts.
pub fn print(text: &str) -> CliResult {
    print_raw(&if std::io::stdout().is_terminal() { escape_control(text) } else { text.into() })
}

/// Prints `text` without escaping. Use it only if the CLI itself generated all control characters.
pub fn print_raw(text: &str) -> CliResult {
    write_bytes(false, text.as_bytes())
}

/// Writes to standard error or to standard output, and flushes.
pub fn write_bytes(is_stderr: bool, bytes: &[u8]) -> CliResult {
    if is_stderr {
        std::io::stderr().write_all(bytes)?;
    } else {
        let mut out = std::io::stdout();
        out.write_all(bytes)?;
        out.flush()?;
    }
    Ok(())
}

pub fn print_line(text: &str) -> CliResult {
    print(&format!("{text}\n"))
}

/// Like [`print()`], with colored states.
pub fn print_table(table: &str) -> CliResult {
    if !stdout_has_colors() {
        return print(table);
    }

    let painted: String = color::style_table(table)
        .into_iter()
        .map(|(style, cell)| color::paint(style, &escape_control(cell)))
        .collect();
    print_raw(&painted)
}

/// True on a terminal with colors. `NO_COLOR` and `CLICOLOR_FORCE` override the detection.
pub fn stdout_has_colors() -> bool {
    AutoStream::choice(&std::io::stdout()) != ColorChoice::Never
}

/// Prints a warning to standard error.
pub fn warn(text: &str) {
    print_to_stderr(color::WARNING, text);
}

/// Prints an error to standard error. Only its first line has a color, because usage, advice or a
/// log follows.
pub fn print_error(text: &str) {
    for (part, style) in text.splitn(2, '\n').zip([color::ERROR, Style::new()]) {
        print_to_stderr(style, part);
    }
}

/// Prints `text` and a line end.
pub fn print_to_stderr(style: Style, text: &str) {
    let stderr = std::io::stderr();
    let text = if stderr.is_terminal() { escape_control(text) } else { text.into() };
    let style =
        if AutoStream::choice(&stderr) == ColorChoice::Never { Style::new() } else { style };

    // A failed write to standard error cannot be reported anywhere.
    let _ = writeln!(stderr.lock(), "{}", color::paint(style, &text));
}

/// Escapes all control characters but line ends and tabs.
pub fn escape_control(text: &str) -> Cow<'_, str> {
    let is_escaped = |c: char| c.is_control() && c != '\n' && c != '\t';
    if !text.contains(is_escaped) {
        return text.into();
    }

    text.chars()
        .map(|c| if is_escaped(c) { c.escape_default().to_string() } else { c.to_string() })
        .collect()
}

/// Awaits `next`, but fails with a broken pipe as soon as the reader closes standard output. On an
/// idle stream, the next write would detect this much later.
pub async fn unless_stdout_closed<T>(next: impl Future<Output = T>) -> CliResult<T> {
    tokio::select! {
        biased;
        next = next => Ok(next),
        () = stdout_closed() => Err(std::io::Error::from(std::io::ErrorKind::BrokenPipe).into()),
    }
}

async fn stdout_closed() {
    // SAFETY: nothing here closes standard output or puts another file in its place.
    let out = unsafe { AsyncFd::register_with_interest(std::io::stdout(), Interest::ERROR) };
    // A regular file cannot be polled and has no reader that could close it.
    if let Ok(out) = out
        && out.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Returns the width of standard output, or `None` if it is not a terminal.
pub fn terminal_width() -> Option<usize> {
    terminal_size().map(|size| size.columns)
}

#[derive(Debug, Clone, Copy)]
pub struct TerminalSize {
    pub rows: usize,
    pub columns: usize,
}

/// Returns the size of standard output, or `None` if it is not a terminal.
pub fn terminal_size() -> Option<TerminalSize> {
    let size = read_window_size(std::io::stdout())?;
    let known_or = |cells: u16, default| if cells == 0 { default } else { usize::from(cells) };
    Some(TerminalSize {
        rows: known_or(size.ws_row, HEIGHT),
        columns: known_or(size.ws_col, WIDTH),
    })
}

pub fn help_width() -> usize {
    match read_window_size(std::io::stdin()) {
        Some(size) if size.ws_col > 0 => usize::from(size.ws_col),
        _ => WIDTH,
    }
}

/// Returns `None` for anything but a terminal. An unknown size is 0.
pub fn read_window_size(terminal: impl AsRawFd) -> Option<libc::winsize> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the request writes one `winsize`.
    let status = unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCGWINSZ, &raw mut size) };
    (status == 0).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::escape_control;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_control("a\tb\n"), "a\tb\n");
        assert_eq!(escape_control("\u{1b}[2Jh1\r\u{9b}1mü"), "\\u{1b}[2Jh1\\r\\u{9b}1mü");
    }
}
