//! Rejects marks of unfinished work.

use crate::source::text_files;
use anyhow::Result;

/// Words that mark unfinished work. Written in halves, so that this file has none of them.
const UNFINISHED: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("unimpl", "emented!"),
    concat!("to", "do!("),
];

pub(crate) fn check() -> Result<Vec<String>> {
    let texts = text_files()?;
    let own_texts = texts.iter().filter(|(path, _)| !path.ends_with("Cargo.lock"));
    Ok(own_texts.flat_map(|(path, text)| violations_of(path, text)).collect())
}

fn violations_of(path: &str, text: &str) -> Vec<String> {
    let mut violations = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let location = format!("{path}:{}", index + 1);
        for word in UNFINISHED.iter().filter(|word| has_word(line, word)) {
            violations.push(format!("{location}: {word}: finish it or file an issue"));
        }
    }
    violations
}

/// Whether `word` occurs in the line as a whole word.
fn has_word(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        // A word that ends in punctuation needs no boundary after it.
        let open_end = word.ends_with(part) && after.is_some_and(part);
        !before.is_some_and(part) && !open_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_work_is_found_by_whole_words() {
        let word = UNFINISHED[0];
        let text = format!("fine\n// {word}: more\nMAS{word}N\n    {}\n", UNFINISHED[3]);
        assert_eq!(
            violations_of("a.sh", &text),
            [
                format!("a.sh:2: {word}: finish it or file an issue"),
                format!("a.sh:4: {}: finish it or file an issue", UNFINISHED[3]),
            ]
        );
    }
}
