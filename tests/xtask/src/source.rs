//! Reads the files of the repository, and splits Rust files into tokens.

use anyhow::{Context, Result, anyhow, ensure};
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::{path::Path, process::Command};

/// A Rust file without its comments.
pub(crate) struct RustFile {
    /// Relative to the root of the workspace.
    pub(crate) path: String,
    /// Each bracket and each punctuation character is one token.
    pub(crate) tokens: Vec<String>,
}

impl RustFile {
    pub(crate) fn parse(path: &str, text: &str) -> Result<Self> {
        let mut tokens = Vec::new();
        flatten(text.parse().map_err(|error| anyhow!("{path}: {error}"))?, &mut tokens);
        Ok(Self { path: path.to_owned(), tokens })
    }

    /// Returns the tokens before the inline test module, and none for a file of tests.
    pub(crate) fn without_tests(&self) -> &[String] {
        let starts_tests = |tokens: &[String]| tokens[..3] == ["mod", "tests", "{"];
        let end = if is_test(&self.path) {
            Some(0)
        } else {
            self.tokens.windows(3).position(starts_tests)
        };
        &self.tokens[..end.unwrap_or(self.tokens.len())]
    }
}

fn flatten(stream: TokenStream, tokens: &mut Vec<String>) {
    for tree in stream {
        let TokenTree::Group(group) = tree else {
            tokens.push(tree.to_string());
            continue;
        };
        let (open, close) = match group.delimiter() {
            Delimiter::Brace => ("{", "}"),
            Delimiter::Bracket => ("[", "]"),
            Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
        };
        let start = tokens.len();
        tokens.push(open.to_owned());
        flatten(group.stream(), tokens);
        tokens.push(close.to_owned());
        if tokens.get(start..start + 3).is_some_and(|tokens| tokens == ["[", "doc", "="]) {
            tokens.truncate(start);
        }
    }
}

/// Returns the content of a string literal, or `None` for another token.
pub(crate) fn string_literal(token: &str) -> Option<&str> {
    token.trim_start_matches(['b', 'r']).trim_matches('#').strip_prefix('"')?.strip_suffix('"')
}

pub(crate) fn is_test(path: &str) -> bool {
    path.split('/').any(|part| part == "tests" || part == "tests.rs")
}

pub(crate) fn workspace_root() -> Result<&'static Path> {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .context("this crate is two directories below the root")
}

/// Returns the path of each file that git tracks or would add.
pub(crate) fn list_files() -> Result<Vec<String>> {
    let root = workspace_root()?;
    let arguments = ["ls-files", "--cached", "--others", "--exclude-standard", "-z"];
    let output = Command::new("git")
        .args(arguments)
        .current_dir(root)
        .output()
        .context("could not run git")?;
    ensure!(output.status.success(), "git ls-files: {}", String::from_utf8_lossy(&output.stderr));
    let paths = String::from_utf8(output.stdout).context("a file name is not UTF-8")?;
    // A deleted file may still be in the index.
    let existing = paths.split_terminator('\0').filter(|path| root.join(path).exists());
    Ok(existing.map(str::to_owned).collect())
}

/// Returns the path and the content of each text file that git tracks or would add.
pub(crate) fn text_files() -> Result<Vec<(String, String)>> {
    let root = workspace_root()?;
    // Reading fails for binary files.
    Ok(list_files()?
        .iter()
        .filter_map(|path| Some((path.clone(), std::fs::read_to_string(root.join(path)).ok()?)))
        .collect())
}

pub(crate) fn rust_files() -> Result<Vec<RustFile>> {
    text_files()?
        .iter()
        .filter(|(path, _)| path.ends_with(".rs"))
        .map(|(path, text)| RustFile::parse(path, text))
        .collect()
}
