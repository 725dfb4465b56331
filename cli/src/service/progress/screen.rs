//! Renders progress: in place on a terminal, otherwise as one line per change.

use super::message::ProgressMessage;
use crate::output::escape_control;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Bars appear only on terminals wider than this.
const BARS_WIDTH_MIN: usize = 110;
/// Length of a full bar.
const BAR: usize = 50;

/// Returns text, which the caller prints.
#[derive(Debug)]
pub(crate) enum Screen {
    Terminal {
        width: usize,
        /// Ids of the lines that can still be redrawn, from the top.
        lines: Vec<String>,
    },
    Plain {
        /// The last text printed for each id.
        last: BTreeMap<String, String>,
    },
}

impl Screen {
    pub(crate) fn terminal(width: usize) -> Self {
        Self::Terminal { width, lines: Vec::new() }
    }

    pub(crate) fn plain() -> Self {
        Self::Plain { last: BTreeMap::new() }
    }

    pub(crate) fn draw(&mut self, message: &ProgressMessage) -> String {
        match (self, message) {
            (Self::Terminal { lines, .. }, ProgressMessage::Text(text)) => {
                // This line shifts the earlier lines, so they can no longer be redrawn.
                lines.clear();
                format!("{}\n", escape_control(text))
            }
            (Self::Terminal { width, lines }, ProgressMessage::Line { id, text, bar }) => {
                let mut drawn = String::new();
                let index = lines.iter().position(|line| line == id).unwrap_or_else(|| {
                    lines.push(id.clone());
                    drawn.push('\n');
                    lines.len() - 1
                });
                let up = lines.len() - index;
                let bar = bar.filter(|_| *width > BARS_WIDTH_MIN).map(|(now, all)| self::bar(now, all));
                let bar = bar.unwrap_or_default();
                // A wrapped line would make the next redraw hit the wrong row.
                let fitting: String = escape_control(&format!("{id}: {text} {bar}")).chars().take(*width).collect();
                let _ = write!(drawn, "\x1b[{up}A\x1b[2K\r{fitting}\r\x1b[{up}B");
                drawn
            }
            (Self::Plain { .. }, ProgressMessage::Text(text)) => format!("{text}\n"),
            (Self::Plain { last }, ProgressMessage::Line { id, text, bar }) => {
                let text = text.trim_end();
                // Placeholder lines and bars are useful only on a terminal.
                if text.is_empty() || bar.is_some() || last.get(id).is_some_and(|last| last == text) {
                    return String::new();
                }
                last.insert(id.clone(), text.to_owned());
                format!("{id}: {text}\n")
            }
        }
    }
}

fn bar(now: u64, all: u64) -> String {
    let percent = now.saturating_mul(100).checked_div(all).unwrap_or(0);
    let filled = usize::try_from(percent / 2).unwrap_or(BAR).min(BAR);
    format!("[{}>{}] ", "=".repeat(filled), " ".repeat(BAR - filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(id: &str, text: &str, bar: Option<(u64, u64)>) -> ProgressMessage {
        ProgressMessage::Line { id: id.into(), text: text.into(), bar }
    }

    #[test]
    fn a_terminal_redraws_lines_in_place() {
        let mut screen = Screen::terminal(120);
        assert_eq!(screen.draw(&line("a", "0 out of 1", None)), "\n\x1b[1A\x1b[2K\ra: 0 out of 1 \r\x1b[1B");
        assert_eq!(screen.draw(&line("1/1", " ", None)), "\n\x1b[1A\x1b[2K\r1/1:   \r\x1b[1B");
        let bar = format!("[{}>{}] ", "=".repeat(33), " ".repeat(17));
        assert_eq!(screen.draw(&line("1/1", "preparing", Some((6, 9)))), format!("\x1b[1A\x1b[2K\r1/1: preparing {bar}\r\x1b[1B"));
        assert_eq!(screen.draw(&line("a", "1 out of 1", None)), "\x1b[2A\x1b[2K\ra: 1 out of 1 \r\x1b[2B");
        assert_eq!(screen.draw(&ProgressMessage::Text("done".into())), "done\n");
        assert_eq!(screen.draw(&line("a", "x", None)), "\n\x1b[1A\x1b[2K\ra: x \r\x1b[1B");
    }

    #[test]
    fn a_narrow_terminal_has_no_bars() {
        let mut screen = Screen::terminal(80);
        assert_eq!(screen.draw(&line("1/1", "running  ", Some((9, 9)))), "\n\x1b[1A\x1b[2K\r1/1: running   \r\x1b[1B");
        let mut screen = Screen::terminal(10);
        assert_eq!(screen.draw(&line("1/1", "no suitable node", None)), "\n\x1b[1A\x1b[2K\r1/1: no su\r\x1b[1B");
        assert_eq!(screen.draw(&line("2", "\x1b[2J", None)), "\n\x1b[1A\x1b[2K\r2: \\u{1b}[\r\x1b[1B");
    }

    #[test]
    fn plain_output_prints_only_changes() {
        let mut screen = Screen::plain();
        let all = [
            line("a", "0 out of 1", None),
            line("1/1", " ", None),
            line("a", "0 out of 1", None),
            line("1/1", "preparing", Some((6, 9))),
            line("1/1", "no such image", None),
            line("a", "1 out of 1", None),
            ProgressMessage::Text("done".into()),
        ];
        let text: String = all.iter().map(|message| screen.draw(message)).collect();
        assert_eq!(text, "a: 0 out of 1\n1/1: no such image\na: 1 out of 1\ndone\n");
    }
}
