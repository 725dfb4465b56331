//! `audit`: prints the audit log, the oldest record first.

use crate::cli::{Cli, decode};
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::query::Filters;
use crate::render::list::{FORMAT_HELP, choose_format, print_rows};
use crate::times;
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::{Timestamp, access::AuditRecord};

pub(crate) const EXAMPLES: &str =
    "swarm audit --stack shop --since 24h\nswarm audit --follow --format json";

const FORMATS: Formats = Formats {
    table: "table {{.Time}}\t{{.User}}\t{{.Address}}\t{{.Action}}\t{{.Object}}\t{{.Verdict}}\t\
            {{.Detail}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Sequence}}",
};
/// A stream has fixed widths, because its later rows are unknown.
const STREAM_FORMAT: &str = r#"{{printf "%s   %-10s   %-15s   %-14s   %-16s   %-7s   %s" .Time .User .Address .Action .Object .Verdict .Detail}}"#;

#[derive(clap::Args, Debug)]
pub(crate) struct AuditArgs {
    /// Show only the records of this user, of "service:NAME", of "(local)" or of "(local-ui)"
    #[arg(long, value_name = "string")]
    user: Option<String>,
    /// Show only the records of this stack
    #[arg(long, value_name = "string")]
    stack: Option<String>,
    /// Show records since a timestamp (e.g. "2026-01-02T13:23:37Z") or a duration ago (e.g. "42m")
    #[arg(long, value_name = "string")]
    since: Option<String>,
    /// Keep printing new records
    #[arg(short = 'f', long, boolean_flag())]
    follow: Option<bool>,
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    format: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(args: &AuditArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;

    let follows = args.follow.unwrap_or_default();
    let format = match choose_format(args.format.as_deref(), "", false) {
        "table" if follows => STREAM_FORMAT,
        format if follows && format.starts_with("table") => {
            return Err(invocation.flag_error("--follow cannot align a custom table"));
        }
        format => format,
    };

    let now = Timestamp::from_system(std::time::SystemTime::now());
    let since =
        args.since.as_deref().map(|text| times::unix_seconds("since", text, now)).transpose()?;
    let query = [
        ("user", args.user.as_deref()),
        ("stack", args.stack.as_deref()),
        ("since", since.as_deref()),
        ("follow", follows.then_some("1")),
    ];
    let query: Vec<_> =
        query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let path = Filters::default().url(paths::LIST_AUDIT_RECORDS, &query);

    warn_if_off(cli).await;
    if !follows {
        return print_records(&cli.api.get_text(&path).await?, format);
    }

    cli.api.for_each_line(&path, |line| print_records(line, format)).await?;
    Err("the manager ended the stream; continue with --since".into())
}

/// Only an admin of the cluster can read the setting.
async fn warn_if_off(cli: &Cli) {
    // `/info` fails on a local socket while dockerd is down, which must not hide the log.
    let cluster = cli.api.swarm_info().await.ok().and_then(|info| info.cluster);
    let is_off =
        cluster.is_some_and(|cluster| !cluster.spec.audit.unwrap_or(cluster.spec.api.is_some()));
    if is_off {
        warn("The audit log is off. Turn it on with 'swarm update --audit=on'.");
    }
}

fn print_records(json_lines: &str, format: &str) -> CliResult {
    if format == "json" {
        return json_lines.lines().try_for_each(print_line);
    }

    let header = Header::new([
        ("Sequence", "SEQUENCE"),
        ("Time", "TIME"),
        ("User", "USER"),
        ("Address", "ADDRESS"),
        ("Action", "ACTION"),
        ("Object", "OBJECT"),
        ("Stack", "STACK"),
        ("Verdict", "VERDICT"),
        ("Detail", "DETAIL"),
    ]);
    let records: Vec<AuditRecord> =
        json_lines.lines().map(|line| decode(line.as_bytes())).collect::<CliResult<_>>()?;
    print_rows(&FORMATS, format, false, &header, records.into_iter().map(to_row))
}

fn to_row(record: AuditRecord) -> Row {
    Row::new("formatter.auditContext")
        .column("Sequence", record.sequence.to_string())
        .column("Time", times::to_seconds_text(record.time))
        .column("User", record.user)
        .column("Address", record.address)
        .column("Action", record.action)
        .column("Object", record.object)
        .column("Stack", record.stack)
        .column("Verdict", record.verdict.as_str())
        .column("Detail", record.detail)
}
