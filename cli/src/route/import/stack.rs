//! Loads the stack files of Traefik's service, whatever the variable files beside them hold.
//!
//! `docker stack` never reads `.env`, so that file is often a script for `source`. Compose refuses
//! such a file. The import takes its plain assignments, and names the other lines.

use super::{container::is_configuration, options::parse_yaml};
use crate::{error::CliResult, output::warn, stack::load_options};
use regex_lite::Regex;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use swarm_compose::{ComposeError, Dialect, LoadOptions, Source, load};

/// Stands in for the content of an unreadable `env_file`, and so marks the services that use it.
pub(super) const UNREADABLE_VARIABLE: &str = "SWARM_UNREADABLE_ENV_FILE";

/// Returns the merged files. Later files override earlier ones.
pub(super) fn load_stack(sources: &[Source], skipped: &mut Vec<String>) -> CliResult<Value> {
    let profiles = ["*".to_owned()];
    let defaults = LoadOptions { profiles: &profiles, ..load_options(Dialect::Compose) };

    // The loader reports a `.env` that it cannot read.
    let mut replacements = BTreeMap::<PathBuf, String>::new();
    let dot_env = sources[0].dir.join(".env");
    if let Ok(bytes) = (defaults.read)(&dot_env) {
        let text = swarm_text::decode_lossy(&bytes);
        if runs_command(&text) {
            replacements.insert(dot_env.clone(), reduce_script(&dot_env, &text, skipped));
        }
    }

    // Each round replaces one more file, or ends.
    loop {
        let read = |path: &Path| match replacements.get(path) {
            Some(text) => Ok(text.clone().into_bytes()),
            None => (defaults.read)(path),
        };
        let options = LoadOptions { read: &read, ..defaults };

        let error = match load(sources, &options) {
            Ok(project) => {
                project.warnings().iter().for_each(|warning| warn(warning));
                let yaml = project.to_yaml(&options).map_err(|error| error.to_string())?;
                return Ok(parse_yaml(&yaml.replace("$$", "$"))?);
            }
            Err(failure) => failure.error,
        };

        match error {
            ComposeError::EnvFile { path, .. } if !replacements.contains_key(&path) => {
                let bytes = (defaults.read)(&path).map_err(|error| error.reason)?;
                let text = reduce_script(&path, &swarm_text::decode_lossy(&bytes), skipped);
                replacements.insert(path, text);
            }
            // A missing file of `include` or `extends` may define Traefik's service.
            ComposeError::Unreadable { path, reason }
                if !is_configuration(&path) && !replacements.contains_key(&path) =>
            {
                skipped.push(format!("{}: {reason}", path.display()));
                let cause = format!("cannot read {}: {reason}", path.display()).replace('\'', "");
                replacements.insert(path, format!("{UNREADABLE_VARIABLE}='{cause}'"));
            }
            error => {
                // A skipped line is often the cause, such as for `${TOKEN:?}`.
                skipped.iter().for_each(|line| warn(&format!("skipped {line}")));
                return Err(error.to_string().into());
            }
        }
    }
}

/// Compose accepts `TOKEN=$(cat token.txt)`, and would take the command for the token.
fn runs_command(text: &str) -> bool {
    let command =
        Regex::new(r"(?m)^[^#'\n]*(`.+`|[^$\\#'\n]\$\(.+\))").expect("the expression is valid");
    command.is_match(text)
}

/// Returns the lines that mean the same to a shell and to Compose, and reports the others. An
/// indented assignment may depend on a condition.
fn reduce_script(path: &Path, script: &str, skipped: &mut Vec<String>) -> String {
    let reference = r"\$\w+|\$\{\w+(:?-[^'\x22`$\\}]*)?\}";
    let value =
        format!(r#"'[^']*'|"([^"`$\\]|\\["$\\]|{reference})*"|([^\s'"`$\\;&|<>()]|{reference})*"#);
    let assignment = Regex::new(&format!(r"^(export\s+)?\w+=({value})(\s+#.*|\s*)$"))
        .expect("the expression is valid");

    let mut kept = String::new();
    let mut skipped_lines = Vec::new();
    for (index, line) in script.lines().enumerate() {
        let is_comment = line.trim().is_empty() || line.trim_start().starts_with('#');
        if assignment.is_match(line) && !line.contains(char::REPLACEMENT_CHARACTER) {
            kept.push_str(line);
        } else if !is_comment {
            skipped_lines.push((index + 1).to_string());
        }
        kept.push('\n');
    }

    let numbers = skipped_lines.join(", ");
    skipped.push(format!("{}, lines {numbers}: only a plain NAME=VALUE counts", path.display()));
    kept
}
