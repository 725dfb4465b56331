//! Chooses the colors of states in tables and in progress lines. `output` decides whether a stream
//! gets colors.

use anstyle::{AnsiColor, Style};
use swarm_template::text_width;

pub const GOOD: Style = AnsiColor::Green.on_default();
pub const WARNING: Style = AnsiColor::Yellow.on_default();
pub const ERROR: Style = AnsiColor::Red.on_default();

/// Other columns get no color, even if a name in them equals a state.
const STATE_HEADINGS: [&str; 8] = [
    "STATUS",
    "AVAILABILITY",
    "MANAGER STATUS",
    "TLS STATUS",
    "CURRENT STATE",
    "REPLICAS",
    "VERDICT",
    "OUTCOME",
];
/// Columns are at least this far apart.
const COLUMN_GAP: &str = "   ";

/// Wraps `text` in the escape codes of `style`. Trailing white space stays outside.
pub fn paint(style: Style, text: &str) -> String {
    match text.split_at(text.trim_end().len()) {
        ("", _) => text.to_owned(),
        (visible, space) => format!("{style}{visible}{style:#}{space}"),
    }
}

/// Returns the style for a text that starts with a state, or with a count of replicas such as
/// `2/3`.
pub fn state_style(text: &str) -> Style {
    let state = text.split([' ', ',', '\n']).next().unwrap_or_default().to_lowercase();
    match state.split_once('/') {
        // A job is not meant to keep tasks running.
        Some(_) if text.contains("completed") || text.contains("scheduled") => Style::new(),
        Some((running, desired)) if running == desired => GOOD,
        Some(("0", _)) => ERROR,
        Some(_) => WARNING,
        // Only a bare `Ready` is good. `Ready 5 seconds ago` is a task that does not run yet.
        None if state == "ready" && text.trim_end().len() > state.len() => WARNING,
        None => match state.as_str() {
            "ready" | "active" | "leader" | "reachable" | "running" | "healthy" | "complete"
            | "ok" | "succeeded" => GOOD,
            "down" | "unreachable" | "failed" | "rejected" | "orphaned" | "unhealthy" | "wrong"
            | "denied" => ERROR,
            "shutdown" | "remove" | "no" | "allowed" => Style::new(),
            _ => WARNING,
        },
    }
}

/// Splits an aligned table into cells with their styles. Coloring after the alignment keeps escape
/// codes out of widths and templates.
pub fn style_table(table: &str) -> Vec<(Style, &str)> {
    let header_end = table.find('\n').map_or(table.len(), |end| end + 1);
    let (header, body) = table.split_at(header_end);
    let mut cells = vec![(Style::new(), header)];

    for mut row in body.split_inclusive('\n') {
        let mut headings = header;
        while !row.is_empty() {
            let (heading, rest) = headings.split_once(COLUMN_GAP).unwrap_or((headings, ""));
            let rest = rest.trim_start();
            let (cell, others) = if rest.is_empty() {
                (row, "")
            } else {
                split_at_width(row, text_width(headings) - text_width(rest))
            };

            let style = match heading.trim() {
                "ERROR" => ERROR,
                heading if STATE_HEADINGS.contains(&heading) => state_style(cell),
                _ => Style::new(),
            };
            cells.push((style, cell));

            headings = rest;
            row = others;
        }
    }

    cells
}

fn split_at_width(text: &str, width_max: usize) -> (&str, &str) {
    let mut width = 0;
    let end = text.find(|c: char| {
        width += text_width(c.encode_utf8(&mut [0; 4]));
        width > width_max
    });
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_state_columns_are_colored() {
        let table = swarm_template::align_tabs(
            "NAME\tCURRENT STATE\tERROR\nfailed\tRunning now\t\n世界\tFailed\tunhealthy\n",
        );
        let cells = style_table(&table);
        assert_eq!(cells.iter().map(|(_, cell)| *cell).collect::<String>(), table);
        let colored: Vec<_> = cells
            .iter()
            .filter(|(style, _)| !style.is_plain())
            .map(|(style, cell)| (*style, cell.trim()))
            .collect();
        assert_eq!(colored, [(GOOD, "Running now"), (ERROR, "Failed"), (ERROR, "unhealthy")]);
        assert_eq!(
            ["2/2", "1/2", "0/2", "0/1 (1/1 completed)"].map(state_style),
            [GOOD, WARNING, ERROR, Style::new()]
        );
    }
}
