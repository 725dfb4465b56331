//! Renders lists: runs the template once per row and adds a header to tables.

use super::functions::{client_functions, header_functions};
use super::tabs::align_tabs;
use crate::exec::{ExecError, Template};
use crate::function::Function;
use crate::lang::ParseError;
use crate::structs::Struct;
use crate::value::{Map, Value};

/// A `--format` that cannot be parsed or applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("template parsing error: {0}")]
    Parse(#[from] ParseError),
    #[error("template parsing error: {0}")]
    Execute(#[from] ExecError),
}

/// The predefined formats of a list command.
#[derive(Clone, Copy, Debug)]
pub struct Formats {
    /// The expansion of `table`. It starts with `table `.
    pub table: &'static str,
    /// The expansion of `raw`, if the command has one.
    pub raw: Option<&'static str>,
    /// The expansion of `raw` with `--quiet`.
    pub raw_quiet: Option<&'static str>,
    /// The expansion of `table` with `--quiet`, usually `{{.ID}}`.
    pub quiet: &'static str,
}

impl Formats {
    /// Expands `table` and `raw`. Returns other formats unchanged.
    pub fn resolve<'f>(&self, format: &'f str, quiet: bool) -> &'f str {
        match (format, quiet) {
            ("table", false) => self.table,
            ("table", true) => self.quiet,
            ("raw", true) => self.raw_quiet.or(self.raw).unwrap_or(format),
            ("raw", false) => self.raw.unwrap_or(format),
            _ => format,
        }
    }
}

/// One row of a list, which is `.` in the template.
#[derive(Clone, Debug)]
pub struct Row(Struct);

impl Row {
    /// Creates an empty row. `type_name`, such as `service.serviceContext`, appears in errors.
    pub fn new(type_name: &str) -> Row {
        Row(Struct::pointer(type_name).json_of_getters())
    }

    #[must_use]
    pub fn column(self, name: &str, value: impl Into<Value>) -> Row {
        Row(self.0.method(name, Function::constant(value)))
    }

    /// Adds `.Label "key"` and `.Labels`, the latter as `key=value` joined by commas.
    #[must_use]
    pub fn labels<K, V>(self, labels: impl IntoIterator<Item = (K, V)>) -> Row
    where
        K: Into<String>,
        V: Into<String>,
    {
        let labels: std::collections::BTreeMap<String, String> =
            labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let joined: Vec<String> =
            labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let label = Function::of_string(move |key| labels.get(key).cloned().unwrap_or_default());
        Row(self.column("Labels", joined.join(",")).0.method("Label", label))
    }
}

impl From<Row> for Value {
    fn from(row: Row) -> Value {
        row.0.into()
    }
}

/// The headings of a table by column name.
#[derive(Clone, Debug)]
pub struct Header(Map);

impl Header {
    /// Takes pairs of column name and heading.
    pub fn new<'h>(headings: impl IntoIterator<Item = (&'h str, &'h str)>) -> Header {
        let mut map = Map::new("formatter.SubHeaderContext", Value::from(""));
        for (name, heading) in headings {
            map.insert(name, heading);
        }
        Header(map.method("Label", Function::of_string(label_heading)))
    }
}

/// Returns the last component of a label key, with spaces for `-` and `_`.
fn label_heading(key: &str) -> String {
    let last = key.rsplit('.').next().unwrap_or(key);
    last.replace(['-', '_'], " ")
}

/// Renders `rows` with `format`: `table TEMPLATE`, `json`, or a template for each row.
///
/// Non-empty output ends with a newline. A table has a header even without rows.
pub fn render_rows(
    format: &str,
    header: &Header,
    rows: impl IntoIterator<Item = Row>,
) -> Result<String, FormatError> {
    let is_table = format.starts_with("table");
    let text = match format {
        "json" => "{{json .}}",
        _ => format.strip_prefix("table").unwrap_or(format),
    };
    let text = text.trim_matches(' ').replace("\\t", "\t").replace("\\n", "\n");
    let template = Template::parse(&text, &client_functions())?;

    let mut body = String::new();
    for row in rows {
        body.push_str(&template.render(&row.into())?);
        body.push('\n');
    }
    if !is_table {
        return Ok(body);
    }

    // Like Docker, ignore errors in the header, because the template already worked for the rows.
    let (headings, _) =
        template.functions(&header_functions()).render_partial(&Value::from(header.0.clone()));
    Ok(align_tabs(&format!("{headings}\n{body}")))
}
