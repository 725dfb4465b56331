//! The public API of the template engine: parsing, options and rendering.

use std::sync::Arc;

use super::builtin::Builtin;
use super::walk::Renderer;
use crate::function::Functions;
use crate::lang::{ParseError, Trees, parse};
use crate::value::Value;

/// The result of looking up a missing map key, like Go's `missingkey` option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingKey {
    /// No value; it prints as `<no value>`.
    #[default]
    Default,
    /// An error: `map has no entry for key "x"`.
    Error,
}

/// Resource limits for one rendering. Exceeding a limit is an [`ExecError`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Nodes visited and functions called.
    pub steps_max: usize,
    /// Size of the output and of each intermediate string.
    pub bytes_max: usize,
    /// Nesting of templates, control structures and parentheses. It bounds stack use.
    pub depth_max: usize,
}

impl Default for Limits {
    /// The defaults are far above the needs of real templates, but stop a hostile template within
    /// seconds.
    fn default() -> Limits {
        Limits { steps_max: 5_000_000, bytes_max: 64 << 20, depth_max: 500 }
    }
}

/// A rendering that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: {location}: executing {name} at <{context}>: {message}")]
pub struct ExecError {
    /// Template name, line and column: `:1:2`.
    pub location: String,
    /// The quoted name of the template being executed.
    pub name: String,
    /// The part of the template that was being evaluated.
    pub context: String,
    /// Go's error message.
    pub message: String,
}

/// A parsed template. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Template {
    pub(super) name: Arc<str>,
    pub(super) text: Arc<str>,
    pub(super) trees: Arc<Trees>,
    pub(super) functions: Functions,
    pub(super) missing_key: MissingKey,
    pub(super) limits: Limits,
}

impl Template {
    /// Parses an anonymous template that may call `functions` and the built-in ones.
    pub fn parse(text: &str, functions: &Functions) -> Result<Template, ParseError> {
        Template::parse_named("", text, functions)
    }

    /// Parses a template whose `name` appears in error messages.
    pub fn parse_named(
        name: &str,
        text: &str,
        functions: &Functions,
    ) -> Result<Template, ParseError> {
        let is_function =
            |word: &str| functions.get(word).is_some() || Builtin::named(word).is_some();
        let trees = parse(name, text, &is_function)?;

        Ok(Template {
            name: name.into(),
            text: text.into(),
            trees: Arc::new(trees),
            functions: functions.clone(),
            missing_key: MissingKey::Default,
            limits: Limits::default(),
        })
    }

    /// Sets the behaviour for missing map keys.
    #[must_use]
    pub fn missing_key(mut self, missing_key: MissingKey) -> Template {
        self.missing_key = missing_key;
        self
    }

    /// Sets the resource limits.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Template {
        self.limits = limits;
        self
    }

    /// Adds `functions`, replacing functions of the same name.
    #[must_use]
    pub fn functions(mut self, functions: &Functions) -> Template {
        self.functions = self.functions.extended(functions);
        self
    }

    /// Renders the template with `data` as `.` and `$`. An error discards the partial output.
    pub fn render(&self, data: &Value) -> Result<String, ExecError> {
        let (text, error) = self.render_partial(data);
        error.map_or(Ok(text), Err)
    }

    /// Returns the output up to the first error, and that error.
    pub fn render_partial(&self, data: &Value) -> (String, Option<ExecError>) {
        Renderer::run(self, data)
    }
}
