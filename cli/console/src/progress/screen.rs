//! Renders progress: in place on a terminal, otherwise as one line per change.

use super::message::ProgressMessage;
use crate::color;
use crate::output::{escape_control, stdout_has_colors, terminal_width};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use swarm_template::ellipsis;

/// Bars appear only on terminals wider than this.
const BARS_WIDTH_MIN: usize = 110;
/// Length of a full bar.
const BAR: usize = 50;

/// Returns text, which the caller prints.
#[derive(Debug)]
pub enum Screen {
    Terminal {
        width: usize,
        has_colors: bool,
        /// Ids of the lines that can still be redrawn, from the top.
        lines: Vec<String>,
    },
    Plain {
        /// The last text printed for each id. The empty id holds the footer.
        last: BTreeMap<String, String>,
    },
}

impl Screen {
    pub fn for_stdout() -> Self {
        match terminal_width() {
            Some(width) => {
                Self::Terminal { width, has_colors: stdout_has_colors(), lines: Vec::new() }
            }
            None => Self::plain(),
        }
    }

    pub fn terminal(width: usize) -> Self {
        Self::Terminal { width, has_colors: false, lines: Vec::new() }
    }

    pub fn plain() -> Self {
        Self::Plain { last: BTreeMap::new() }
    }

    /// Draws the messages, and `footer` below them. On a terminal the cursor stays above the
    /// footer, so that the next call replaces it.
    pub fn draw_with_footer(&mut self, messages: &[ProgressMessage], footer: &str) -> String {
        let mut text: String = messages.iter().map(|message| self.draw(message)).collect();

        match self {
            Self::Terminal { width, has_colors, .. } => {
                text.insert_str(0, "\r\x1b[J");
                for (index, line) in footer.lines().enumerate() {
                    let line = ellipsis(&escape_control(&line.replace('\t', " ")), *width);
                    let line = if *has_colors && index == 0 {
                        color::paint(color::ERROR, &line)
                    } else {
                        line
                    };
                    let _ = writeln!(text, "{line}");
                }

                if !footer.is_empty() {
                    let _ = write!(text, "\x1b[{}A", footer.lines().count());
                }
            }
            Self::Plain { last } => {
                if !footer.is_empty()
                    && last.insert(String::new(), footer.to_owned()).as_deref() != Some(footer)
                {
                    let _ = writeln!(text, "{footer}");
                }
            }
        }
        text
    }

    pub fn draw(&mut self, message: &ProgressMessage) -> String {
        match (self, message) {
            (Self::Terminal { lines, .. }, ProgressMessage::Text(text)) => {
                // This line shifts the earlier lines, so they can no longer be redrawn.
                lines.clear();
                format!("{}\n", escape_control(text))
            }
            (
                Self::Terminal { width, has_colors, lines },
                ProgressMessage::Line { id, text, bar },
            ) => {
                let mut drawn = String::new();
                let index = lines.iter().position(|line| line == id).unwrap_or_else(|| {
                    lines.push(id.clone());
                    drawn.push('\n');
                    lines.len() - 1
                });
                let up = lines.len() - index;

                let style = if *has_colors && bar.is_some() {
                    color::state_style(text)
                } else {
                    anstyle::Style::new()
                };
                let bar = match *bar {
                    Some((now, all)) if *width > BARS_WIDTH_MIN => self::bar(now, all),
                    _ => String::new(),
                };

                // A wrapped line would make the next redraw hit the wrong row.
                let fitting: String =
                    escape_control(&format!("{id}: {text} {bar}")).chars().take(*width).collect();
                let fitting = color::paint(style, &fitting);
                let _ = write!(drawn, "\x1b[{up}A\x1b[2K\r{fitting}\r\x1b[{up}B");
                drawn
            }
            (Self::Plain { .. }, ProgressMessage::Text(text)) => format!("{text}\n"),
            (Self::Plain { last }, ProgressMessage::Line { id, text, bar }) => {
                let text = text.trim_end();
                // Placeholder lines and bars are useful only on a terminal.
                if text.is_empty() || bar.is_some() || last.get(id).is_some_and(|last| last == text)
                {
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
        assert_eq!(
            screen.draw(&line("a", "0 out of 1", None)),
            "\n\x1b[1A\x1b[2K\ra: 0 out of 1 \r\x1b[1B"
        );
        assert_eq!(screen.draw(&line("1/1", " ", None)), "\n\x1b[1A\x1b[2K\r1/1:   \r\x1b[1B");
        let bar = format!("[{}>{}] ", "=".repeat(33), " ".repeat(17));
        assert_eq!(
            screen.draw(&line("1/1", "preparing", Some((6, 9)))),
            format!("\x1b[1A\x1b[2K\r1/1: preparing {bar}\r\x1b[1B")
        );
        assert_eq!(
            screen.draw(&line("a", "1 out of 1", None)),
            "\x1b[2A\x1b[2K\ra: 1 out of 1 \r\x1b[2B"
        );
        assert_eq!(screen.draw(&ProgressMessage::Text("done".into())), "done\n");
        assert_eq!(screen.draw(&line("a", "x", None)), "\n\x1b[1A\x1b[2K\ra: x \r\x1b[1B");
    }

    #[test]
    fn a_footer_is_replaced_on_a_terminal_and_printed_once_elsewhere() {
        let footer = "exit 3\n\x1b[2J is cut";
        assert_eq!(
            Screen::terminal(10).draw_with_footer(&[], footer),
            "\r\x1b[Jexit 3\n\\u{1b}[2J…\n\x1b[2A"
        );
        let mut plain = Screen::plain();
        assert_eq!(
            ["a", "a", "", "b"].map(|footer| plain.draw_with_footer(&[], footer)),
            ["a\n", "", "", "b\n"]
        );
    }

    #[test]
    fn a_narrow_terminal_has_no_bars() {
        let mut screen = Screen::terminal(80);
        assert_eq!(
            screen.draw(&line("1/1", "running  ", Some((9, 9)))),
            "\n\x1b[1A\x1b[2K\r1/1: running   \r\x1b[1B"
        );
        let mut screen = Screen::terminal(10);
        assert_eq!(
            screen.draw(&line("1/1", "no suitable node", None)),
            "\n\x1b[1A\x1b[2K\r1/1: no su\r\x1b[1B"
        );
        assert_eq!(
            screen.draw(&line("2", "\x1b[2J", None)),
            "\n\x1b[1A\x1b[2K\r2: \\u{1b}[\r\x1b[1B"
        );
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
