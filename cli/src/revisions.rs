//! `history` and `diff` of stacks and services, and the changes of a plan.

use crate::cli::Cli;
use crate::color;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{escape_control, print_line, print_raw, stdout_has_colors};
use crate::render::list::{ListFormatArgs, ago, capitalized, choose_format, print_rows};
use anstyle::Style;
use std::time::SystemTime;
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::Timestamp;
use swarm_types::deploy::{FieldChange, ObjectAction, ObjectChange, Revision};

const FORMATS: Formats = Formats {
    table: "table {{.Revision}}\t{{.CreatedSince}}\t{{.CreatedBy}}\t{{.Outcome}}\t{{.Description}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Revision}}",
};

#[derive(clap::Args, Debug)]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    values: ValueFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ValueFlags {
    /// Show the values that may be a password, such as those of variables
    #[arg(long, boolean_flag())]
    show_values: Option<bool>,
}

impl ValueFlags {
    /// Returns the parameter without which the manager hides those values.
    pub(crate) fn to_query(&self) -> String {
        format!("show-values={}", self.show_values.unwrap_or(false))
    }
}

/// `kind` is `stack` or `service`.
pub(crate) async fn history(
    kind: &str,
    args: &ListFormatArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let name = invocation.one_arg(&args.args)?;
    let path = if kind == "stack" {
        paths::list_stack_revisions(name)
    } else {
        paths::list_service_revisions(name)
    };
    let revisions: Vec<Revision> = cli.api.get(&path).await?;

    let now = Timestamp::from_system(SystemTime::now());
    let header = Header::new([
        ("Revision", "REVISION"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedSince", "CREATED"),
        ("CreatedBy", "CREATED BY"),
        ("Outcome", "OUTCOME"),
        ("Description", "DESCRIPTION"),
    ]);
    let rows = revisions.iter().map(|revision| {
        Row::new("formatter.revisionContext")
            .column("Revision", revision.number.to_string())
            .column("CreatedAt", revision.created_at.to_string())
            .column("CreatedSince", ago(revision.created_at, now))
            .column(
                "CreatedBy",
                if revision.created_by.is_empty() { "(automatic)" } else { &revision.created_by },
            )
            .column("Outcome", capitalized(revision.outcome.as_str()))
            .column("Description", revision.description.as_str())
    });
    print_rows(&FORMATS, choose_format(args.format.as_deref(), "", false), false, &header, rows)
}

/// Compares the revisions `FROM` and `TO`. The manager chooses the missing ones: the newest, and
/// the one before it.
pub(crate) async fn diff(
    kind: &str,
    args: &DiffArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let (name, numbers) = match args.args.as_slice() {
        [name, numbers @ ..] if numbers.len() <= 2 => (name, numbers),
        _ => return Err(invocation.wrong_args("requires at least 1 and at most 3 arguments")),
    };

    let mut query = vec![args.values.to_query()];
    for (parameter, text) in ["from", "to"].into_iter().zip(numbers) {
        let invalid = |_| {
            CliError::new(format!(
                "invalid revision {text:?}: expected a number of `swarm {kind} history {name}`"
            ))
        };
        query.push(format!("{parameter}={}", text.parse::<u64>().map_err(invalid)?));
    }

    let path = if kind == "stack" {
        paths::diff_stack_revisions(name)
    } else {
        paths::diff_service_revisions(name)
    };
    let changes: Vec<ObjectChange> = cli.api.get(&format!("{path}?{}", query.join("&"))).await?;
    if changes.is_empty() {
        print_line("The revisions are equal.")
    } else {
        print_changes(&changes)
    }
}

pub(crate) fn print_changes(changes: &[ObjectChange]) -> CliResult {
    let has_colors = stdout_has_colors();
    changes.iter().flat_map(format_change).try_for_each(|(style, line)| {
        // A value with a line end must not pass for further changes.
        let line = escape_control(&line).replace('\n', "\\n");
        let style = if has_colors { style } else { Style::new() };
        print_raw(&format!("{}\n", color::paint(style, &line)))
    })
}

fn format_change(
    ObjectChange { kind, name, action, fields, effect, .. }: &ObjectChange,
) -> impl Iterator<Item = (Style, String)> {
    let (style, mark) = match action {
        ObjectAction::Create => (color::GOOD, '+'),
        ObjectAction::Update => (color::WARNING, '~'),
        ObjectAction::Remove => (color::ERROR, '-'),
    };

    let separator = if effect.is_empty() { "" } else { ": " };
    std::iter::once((style.bold(), format!("{mark} {kind} {name}{separator}{effect}")))
        .chain(fields.iter().map(format_field))
}

fn format_field(FieldChange { path, old, new }: &FieldChange) -> (Style, String) {
    let path = path.trim_start_matches("TaskTemplate.");
    // Only its prefix tells a label of the containers from one of the service.
    let path = path
        .strip_prefix("ContainerSpec.")
        .filter(|rest| !rest.starts_with("Labels"))
        .unwrap_or(path);

    match (old, new) {
        (Some(old), Some(new)) => (Style::new(), format!("    ~ {path}: {old} -> {new}")),
        (None, Some(new)) => (color::GOOD, format!("    + {path}: {new}")),
        (Some(old), None) => (color::ERROR, format!("    - {path}: {old}")),
        (None, None) => (Style::new(), format!("    ~ {path}")),
    }
}
