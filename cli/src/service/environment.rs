//! Collects a service's environment from `--env-file`, `--env` and the CLI's own environment.

use crate::error::{CliError, CliResult};
use swarm_compose::env_file;
use swarm_files::beneath::read_input;

/// Looks up an environment variable.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns `None` if the variable is unset or not UTF-8.
pub(crate) fn process_variable(key: &str) -> Option<String> {
    std::env::var(key).ok()
}

/// Expands a bare `KEY` to `KEY=VALUE` if `lookup` has a value.
pub(crate) fn inherit_value(variable: &str, lookup: Lookup<'_>) -> String {
    if variable.contains('=') {
        return variable.to_owned();
    }
    lookup(variable).map_or_else(|| variable.to_owned(), |value| format!("{variable}={value}"))
}

/// Reads the variables of `files`, then of `flags`. A later variable replaces an earlier one of the
/// same name.
pub(crate) fn collect(
    files: &[String],
    flags: &[String],
    lookup: Lookup<'_>,
) -> CliResult<Vec<String>> {
    let mut all = Vec::new();
    for path in files {
        let bytes = read_input(path).map_err(|e| CliError::new(open_error(path, &e)))?;
        all.extend(env_file::variables(path, &bytes, lookup).map_err(CliError::new)?);
    }
    all.extend(flags.iter().map(|variable| inherit_value(variable, lookup)));

    let mut kept: Vec<String> = Vec::with_capacity(all.len());
    for variable in all {
        let key = key(&variable).to_owned();
        kept.retain(|earlier| !earlier.contains('=') || self::key(earlier) != key);
        kept.push(variable);
    }
    Ok(kept)
}

pub(crate) fn key(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}

/// Formats the error like Go's `os.Open`.
pub(crate) fn open_error(path: &str, error: &std::io::Error) -> String {
    format!("open {path}: {}", swarm_client::go_reason(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(key: &str) -> Option<String> {
        (key == "HOME").then(|| "/root".into())
    }

    fn parse(text: &str) -> Result<Vec<String>, String> {
        env_file::variables("f", text.as_bytes(), &lookup)
    }

    #[test]
    fn later_variables_replace_earlier_ones_and_bare_keys_are_filled_in() {
        let flags: Vec<String> = ["A=1", "B=2", "HOME", "NONE", "A=3"].map(String::from).to_vec();
        let all = collect(&[], &flags, &lookup).expect("the input is valid");
        assert_eq!(all, ["B=2", "HOME=/root", "NONE", "A=3"]);
    }

    #[test]
    fn files_are_read_before_flags() {
        let file = tempfile::NamedTempFile::new().expect("the temp directory is writable");
        std::fs::write(file.path(), "\u{feff}# comment\n A=from file\r\nHOME\nNONE\n\nB= x \n")
            .expect("writing succeeds");
        let path = file.path().to_string_lossy().into_owned();
        let all = collect(&[path], &["A=flag".into()], &lookup).expect("the input is valid");
        assert_eq!(all, ["HOME=/root", "B= x ", "A=flag"]);
        let missing = collect(&["/no/such".into()], &[], &lookup).expect_err("is missing");
        assert_eq!(missing.to_string(), "open /no/such: no such file or directory");
    }

    #[test]
    fn the_error_of_an_invalid_file_names_the_line_and_quotes_nothing() {
        assert_eq!(
            parse("=x"),
            Err("poorly formatted environment: no variable name on line 1 of f".into())
        );
        assert_eq!(
            parse("a b=x"),
            Err("poorly formatted environment: the variable on line 1 of f contains whitespaces"
                .into())
        );
        let bytes =
            env_file::variables("f", b"A=1\nB=\xff", &lookup).expect_err("the file is not UTF-8");
        assert_eq!(bytes.to_string(), "env file f contains invalid utf8 bytes at line 2");
    }
}
