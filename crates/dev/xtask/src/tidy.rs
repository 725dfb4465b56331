//! Rejects files that are too long, mark unfinished work, or name a particular development machine.

use crate::source::{is_test, text_files};
use anyhow::Result;

/// A source file with more lines than this, not counting its tests, must be split.
const LINES_MAX: usize = 800;

/// Words that mark unfinished work. Written in halves, so that this file has none of them.
const UNFINISHED: &[&str] = &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("unimpl", "emented!"), concat!("to", "do!(")];

/// Directories of development machines and hosts of package registries.
const FOREIGN: &[&str] = &[
    concat!("/wo", "rk/"),
    concat!("static.crates", ".io"),
    concat!("pypi", ".org"),
    concat!("deb.debian", ".org"),
    concat!("registry.npmjs", ".org"),
];

pub(crate) fn check() -> Result<Vec<String>> {
    let files = text_files()?;
    Ok(files.iter().filter(|(path, _)| !path.ends_with("Cargo.lock")).flat_map(|(path, text)| violations_of(path, text)).collect())
}

fn violations_of(path: &str, text: &str) -> Vec<String> {
    let mut violations = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let location = format!("{path}:{}", index + 1);
        for word in UNFINISHED.iter().filter(|word| has_word(line, word)) {
            violations.push(format!("{location}: {word}: finish it or file an issue"));
        }
        for name in FOREIGN.iter().filter(|name| line.contains(**name)) {
            violations.push(format!("{location}: {name} ties the project to one environment"));
        }
    }
    if path.ends_with(".rs") && !is_test(path) {
        let lines = lines_without_tests(text);
        if lines > LINES_MAX {
            violations.push(format!("{path}: {lines} lines without tests, at most {LINES_MAX}"));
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

/// Counts the lines before the inline test module.
fn lines_without_tests(text: &str) -> usize {
    let lines: Vec<_> = text.lines().collect();
    let tests = lines.windows(2).position(|pair| pair[0] == "#[cfg(test)]" && pair[1].starts_with("mod ") && pair[1].ends_with('{'));
    tests.unwrap_or(lines.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_tidy() {
        assert_eq!(check().unwrap(), Vec::<String>::new());
    }

    #[test]
    fn unfinished_work_is_found_by_whole_words() {
        let word = UNFINISHED[0];
        let text = format!("fine\n// {word}: more\nMAS{word}N\n    {}\n", UNFINISHED[3]);
        assert_eq!(
            violations_of("a.sh", &text),
            [format!("a.sh:2: {word}: finish it or file an issue"), format!("a.sh:4: {}: finish it or file an issue", UNFINISHED[3]),]
        );
    }

    #[test]
    fn a_path_of_this_machine_is_found() {
        let text = format!("cd {}x\n", FOREIGN[0]);
        assert_eq!(violations_of("a", &text).len(), 1);
    }

    #[test]
    fn tests_do_not_count_as_lines() {
        let code = "x\n".repeat(LINES_MAX);
        let tests = format!("#[cfg(test)]\nmod tests {{\n{code}}}\n");
        assert_eq!(violations_of("src/a.rs", &format!("{code}{tests}")).len(), 0);
        assert_eq!(violations_of("src/a.rs", &format!("{code}y\n{tests}")).len(), 1);
        assert_eq!(violations_of("src/tests.rs", &format!("{code}{code}")).len(), 0);
        assert_eq!(violations_of("a/tests/b.rs", &format!("{code}{code}")).len(), 0);
    }
}
