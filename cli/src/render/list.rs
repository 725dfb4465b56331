//! Flags, format selection and cell formatting that the list commands share.

use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::{print, print_table};
use swarm_template::{Formats, Header, Row, render_rows};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct ListFlags {
    /// Only display IDs
    #[arg(short = 'q', long, boolean_flag())]
    pub(crate) quiet: Option<bool>,
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    pub(crate) format: Option<String>,
    /// Filter output based on conditions provided
    #[arg(short = 'f', long, value_name = "filter", value_parser = crate::query::check_filter)]
    pub(crate) filter: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) list: ListFlags,
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ListFormatArgs {
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    pub(crate) format: Option<String>,
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}

/// Help for `--format` of list commands.
pub(crate) const FORMAT_HELP: &str = "Format output using a custom template:
'table':            Print output in table format with column headers (default)
'table TEMPLATE':   Print output in table format using the given Go template
'json':             Print in JSON format
'TEMPLATE':         Print output using the given Go template";

/// Help for `--format` of commands that print single objects.
pub(crate) const INSPECT_FORMAT_HELP: &str = "Format output using a custom template:
'json':             Print in JSON format
'TEMPLATE':         Print output using the given Go template";

impl ListFlags {
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet.unwrap_or_default()
    }

    pub(crate) fn format<'a>(&'a self, default: &'a str) -> &'a str {
        choose_format(self.format.as_deref(), default, self.is_quiet())
    }
}

/// Returns the `--format` value, else the default from `config.json` unless `quiet`, else `table`.
pub(crate) fn choose_format<'a>(given: Option<&'a str>, default: &'a str, quiet: bool) -> &'a str {
    match given.filter(|format| !format.is_empty()) {
        Some(format) => format,
        None if !quiet && !default.is_empty() => default,
        None => "table",
    }
}

pub(crate) fn print_rows(
    formats: &'static Formats,
    format: &str,
    quiet: bool,
    header: &Header,
    rows: impl IntoIterator<Item = Row>,
) -> CliResult {
    let format = formats.resolve(format, quiet);
    let text = render_rows(format, header, rows).map_err(|e| CliError::new(e.to_string()))?;
    if format.starts_with("table") { print_table(&text) } else { print(&text) }
}

/// Converts the first letter to upper case and the rest to lower case.
pub(crate) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| {
        format!("{}{}", first.to_uppercase(), letters.as_str().to_lowercase())
    })
}

/// Formats a time as `--pretty` does: Go's layout in lower case.
pub(crate) fn go_time(time: swarm_types::Timestamp) -> String {
    let shown = time.to_string().replacen('T', " ", 1);
    match shown.strip_suffix('Z') {
        Some(time) => format!("{time} +0000 utc"),
        None => shown,
    }
}

/// Formats the age of `time`, such as `3 hours ago`.
pub(crate) fn ago(time: swarm_types::Timestamp, now: swarm_types::Timestamp) -> String {
    let nanos = i64::try_from(now.since(time).as_nanos()).unwrap_or(i64::MAX);
    format!("{} ago", swarm_template::human::duration(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_overrides_the_configured_format() {
        assert_eq!(choose_format(None, "{{.Name}}", false), "{{.Name}}");
        assert_eq!(choose_format(None, "{{.Name}}", true), "table");
        assert_eq!(choose_format(Some("json"), "{{.Name}}", true), "json");
        assert_eq!(choose_format(Some(""), "", false), "table");
    }

    #[test]
    fn words_are_capitalized() {
        assert_eq!(capitalized("ready"), "Ready");
        assert_eq!(capitalized(""), "");
        assert_eq!(capitalized("DOWN"), "Down");
    }
}
