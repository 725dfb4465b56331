//! Rejects files, folders and types that are too large, marks of unfinished work, and names of a particular development machine.

use crate::{
    modules::{Modules, defining_module},
    source::{RustFile, is_test, text_files},
};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};

/// A folder with more Rust files than this hides a concept that needs a folder of its own.
const FOLDER_FILES_MAX: usize = 20;

/// A type with inherent `impl` blocks in more files than this, not counting tests, must be split.
const IMPL_FILES_MAX: usize = 4;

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

pub(crate) fn check(files: &[RustFile], modules: &Modules<'_>) -> Result<Vec<String>> {
    let texts = text_files()?;
    let in_texts = texts.iter().filter(|(path, _)| !path.ends_with("Cargo.lock")).flat_map(|(path, text)| violations_of(path, text));
    Ok(in_texts.chain(large_folders(files)).chain(lone_modules(files)).chain(scattered_types(modules)).collect())
}

fn large_folders(files: &[RustFile]) -> Vec<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for (folder, _) in files.iter().filter_map(|file| file.path.rsplit_once('/')) {
        *counts.entry(folder).or_default() += 1;
    }
    counts.retain(|_, count| *count > FOLDER_FILES_MAX);
    counts.iter().map(|(folder, count)| format!("{folder}: {count} Rust files, at most {FOLDER_FILES_MAX}")).collect()
}

/// Such a folder only evades the limit of its parent.
fn lone_modules(files: &[RustFile]) -> Vec<String> {
    let folders = files.iter().filter(|file| file.path.contains("/src/")).filter_map(|file| file.path.strip_suffix("mod.rs"));
    let lone = folders.filter(|folder| folder.ends_with('/') && files.iter().filter(|file| file.path.starts_with(folder)).count() == 1);
    lone.map(|folder| format!("{folder}: only a mod.rs; make it a file, and group its parent by subject")).collect()
}

fn scattered_types(modules: &Modules<'_>) -> Vec<String> {
    let mut files_by_type = BTreeMap::<_, BTreeSet<&str>>::new();
    for (name, module) in modules {
        for path in &module.inherent_impls {
            if let Some(definition) = defining_module(modules, name, path).zip(path.last()) {
                files_by_type.entry(definition).or_default().insert(name);
            }
        }
    }
    let mut violations = Vec::new();
    for ((module, name), files) in files_by_type.into_iter().filter(|(_, files)| files.len() > IMPL_FILES_MAX) {
        let count = files.len();
        let files = Vec::from_iter(files).join(" ");
        violations.push(format!("{module}: {name} has impl blocks in {count} files, at most {IMPL_FILES_MAX}: {files}"));
    }
    violations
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
    use crate::modules::parse_modules;

    fn numbered_files(count: usize, text: &str) -> Vec<RustFile> {
        (0..count).map(|index| RustFile::parse(&format!("x/src/f{index}.rs"), text).unwrap()).collect()
    }

    #[test]
    fn a_folder_with_too_many_files_is_found() {
        let mut files = numbered_files(FOLDER_FILES_MAX, "");
        files.push(RustFile::parse("x/src/below/a.rs", "").unwrap());
        assert_eq!(large_folders(&files).len(), 0);
        assert_eq!(large_folders(&numbered_files(FOLDER_FILES_MAX + 1, "")), ["x/src: 21 Rust files, at most 20"]);
    }

    #[test]
    fn a_folder_with_only_a_mod_rs_is_found() {
        let files = ["x/src/a/mod.rs", "x/src/ab/mod.rs", "x/src/ab/c.rs"].map(|path| RustFile::parse(path, "").unwrap());
        assert!(matches!(&lone_modules(&files)[..], [only] if only.starts_with("x/src/a/:")));
    }

    #[test]
    fn only_inherent_impls_of_one_type_count() {
        let count = |other_files, text| {
            let mut files = numbered_files(other_files, text);
            files.push(RustFile::parse("x/src/lib.rs", "struct A; impl A {}").unwrap());
            scattered_types(&parse_modules(&files)).len()
        };
        assert_eq!(count(IMPL_FILES_MAX, "use super::A; impl A {}"), 1);
        assert_eq!(count(IMPL_FILES_MAX, "impl<F: for<'a> Fn() -> B<'a>> crate::A<F> where F: Send {}"), 1);
        assert_eq!(count(IMPL_FILES_MAX - 1, "use super::A; impl A {} impl A {}"), 0);
        assert_eq!(count(IMPL_FILES_MAX, "use super::A; impl From<u8> for A {} fn f() -> impl A {} mod tests { impl A {} }"), 0);
        assert_eq!(count(IMPL_FILES_MAX, "struct A; impl A {}"), 0);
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
