//! Measures and truncates text in terminal cells.

use unicode_width::UnicodeWidthChar as _;

/// Returns the number of terminal cells that `text` occupies. Control characters occupy none.
pub fn text_width(text: &str) -> usize {
    // `UnicodeWidthStr` would count control characters and merge ligatures.
    text.chars().filter_map(|c| c.width()).sum()
}

/// Truncates `text` to `width_max` terminal cells. Truncated text ends with `…`.
///
/// As in Docker, every character counts as one or two cells, and a limit of one keeps the first
/// character.
pub fn ellipsis(text: &str, width_max: usize) -> String {
    match width_max {
        0 => return String::new(),
        1 => return text.chars().take(1).collect(),
        _ => {}
    }

    let cell_count = |c: char| if c.width() == Some(2) { 2 } else { 1 };
    if text.chars().map(cell_count).sum::<usize>() <= width_max {
        return text.to_string();
    }

    let mut width = 0;
    let mut cut: String = text
        .chars()
        .take_while(|c| {
            width += cell_count(*c);
            width < width_max
        })
        .collect();
    cut.push('…');
    cut
}
