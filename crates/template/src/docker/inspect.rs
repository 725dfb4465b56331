//! Formats `inspect` output with a template or as a JSON array.

use super::functions::client_functions;
use crate::exec::{ExecError, MissingKey, Template};
use crate::json::{JsonError, compact, indent, parse};
use crate::lang::ParseError;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    #[error("template parsing error: {0}")]
    Execute(#[from] ExecError),
    #[error("unable to read inspect data: {0}")]
    Json(#[from] JsonError),
}

/// Renders objects with the template of `inspect --format`.
#[derive(Clone, Debug)]
pub struct Inspector {
    template: Template,
}

impl Inspector {
    /// Parses the template. The docker CLI prints an error as `template parsing error: <error>` and
    /// exits with 64.
    pub fn parse(template: &str) -> Result<Inspector, ParseError> {
        Ok(Inspector { template: Template::parse(template, &client_functions())? })
    }

    /// Renders one object without a trailing newline.
    ///
    /// Tries `typed` first, because it has the fields that the JSON omits. If that fails, renders
    /// the raw JSON with missing keys as errors, and returns that result.
    pub fn render(&self, typed: Option<&Value>, json: &str) -> Result<String, InspectError> {
        if let Some(typed) = typed
            && let Ok(text) = self.template.render(typed)
        {
            return Ok(text);
        }

        let raw = parse(json)?;
        Ok(self.template.clone().missing_key(MissingKey::Error).render(&raw)?)
    }
}

/// Formats the objects as a JSON array, indented by four spaces, with a trailing newline.
pub fn json_array(objects: &[impl AsRef<str>]) -> Result<String, JsonError> {
    indent(&joined(objects), "    ").map(|text| text + "\n")
}

/// Formats the objects as a JSON array on one line, with a trailing newline (`--format json`).
pub fn json_array_compact(objects: &[impl AsRef<str>]) -> Result<String, JsonError> {
    compact(&joined(objects)).map(|text| text + "\n")
}

fn joined(objects: &[impl AsRef<str>]) -> String {
    let objects: Vec<&str> = objects.iter().map(AsRef::as_ref).collect();
    format!("[{}]", objects.join(","))
}
