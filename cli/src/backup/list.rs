//! `backup ls`: lists all data with the condition of its backups, or the snapshots of one name.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::warn;
use crate::query::escape;
use crate::render::list::{ListFormatArgs, ago, choose_format, print_rows};
use crate::times::to_seconds_text;
use std::time::{Duration, SystemTime};
use swarm_client::paths;
use swarm_template::{Formats, Header, Row, human};
use swarm_types::backups::status::{
    BackupListing, BackupSettingsStatus, BackupSnapshotStatus, BackupSourceStatus,
    BackupTargetOwner,
};
use swarm_types::schedule::format_duration;
use swarm_types::{Finding, Timestamp};

const SOURCE_FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.Kind}}\t{{.Node}}\t{{.LastBackup}}\t{{.Size}}\t{{.Snapshots}}\t\
            {{.Status}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};
const SNAPSHOT_FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Node}}\t{{.Time}}\t{{.Size}}\t{{.Added}}\t{{.Files}}",
    quiet: "{{.ID}}",
    ..SOURCE_FORMATS
};
/// restic prints as many.
const SHORT_ID_CHARS: usize = 8;

pub(super) async fn run(
    ListFormatArgs { format, args }: &ListFormatArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    if args.len() > 1 {
        return Err(invocation.wrong_args("requires at most 1 argument"));
    }

    let format = choose_format(format.as_deref(), "", false);
    let name = args.concat();
    let BackupListing { settings, sources } =
        cli.api.get(&format!("{}?name={}", paths::LIST_BACKUPS, escape(&name))).await?;

    let header = Header::new([
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Kind", "KIND"),
        ("Node", "NODE"),
        ("Time", "TIME"),
        ("LastBackup", "LAST BACKUP"),
        ("Size", "SIZE"),
        ("Added", "ADDED"),
        ("Files", "FILES"),
        ("Snapshots", "SNAPSHOTS"),
        ("Verified", "VERIFIED"),
        ("Repository", "REPOSITORY"),
        ("Status", "STATUS"),
    ]);

    if !name.is_empty() {
        let rows = sources.iter().flat_map(|status| {
            status.snapshots.iter().map(move |snapshot| to_snapshot_row(status, snapshot))
        });
        return print_rows(&SNAPSHOT_FORMATS, format, false, &header, rows);
    }

    print_rows(&SOURCE_FORMATS, format, false, &header, sources.iter().map(to_source_row))?;
    if format == "table" {
        let deleted_data = settings.as_ref().and_then(|settings| settings.deleted_data.clone());
        warn(&describe_settings(settings));
        warn_of_deleted_data(deleted_data);
    }
    Ok(())
}

pub(super) fn warn_of_deleted_data(finding: Option<Finding>) {
    if let Some(finding) = finding {
        let level = if finding.is_note() { "NOTE" } else { "WARNING" };
        warn(&format!("{level}: {}. {}.", finding.message, finding.advice));
    }
}

fn describe_settings(settings: Option<BackupSettingsStatus>) -> String {
    let owner = settings.as_ref().and_then(|settings| settings.owner);
    if owner == Some(BackupTargetOwner::OtherSwarm) {
        return "The backups have stopped, because another swarm owns their target. See \
                'swarm doctor'."
            .to_owned();
    }

    let Some(BackupSettingsStatus { url, keep, min_age, next_run_at: Some(next), .. }) = settings
    else {
        return "The swarm takes no backups. See 'swarm backup enable --help'.".to_owned();
    };

    let target = if url.is_empty() { url } else { format!(" to {url}") };
    let floor = match min_age {
        0 => String::new(),
        nanos => {
            format!(" No snapshot expires within {}.", format_duration(Duration::from_nanos(nanos)))
        }
    };

    format!("The next backup{target} starts at {}, and keeps {keep}.{floor}", to_seconds_text(next))
}

fn to_source_row(status: &BackupSourceStatus) -> Row {
    let BackupSourceStatus { condition, reason, is_missing, .. } = status;
    let condition = if *is_missing { "missing" } else { condition.as_str() };
    let format_age = |time| ago(time, Timestamp::from_system(SystemTime::now()));
    let newest = status.snapshots.first();
    let last_backup = newest.map_or_else(|| "never".to_owned(), |newest| format_age(newest.time));
    let status_text =
        if reason.is_empty() { condition.to_owned() } else { format!("{condition}: {reason}") };

    to_common_row(status, newest)
        .column("LastBackup", last_backup)
        .column("Snapshots", status.snapshot_count.to_string())
        .column("Verified", status.verified_at.map(format_age).unwrap_or_default())
        .column("Status", status_text)
}

/// The time keeps its fraction, because `--at` with a rounded time would select the snapshot
/// before.
fn to_snapshot_row(status: &BackupSourceStatus, snapshot: &BackupSnapshotStatus) -> Row {
    to_common_row(status, Some(snapshot))
        .column("ID", String::from_iter(snapshot.id.chars().take(SHORT_ID_CHARS)))
        .column("Time", snapshot.time.to_string())
        .column("Files", snapshot.files.to_string())
}

fn to_common_row(
    BackupSourceStatus { source, repository, .. }: &BackupSourceStatus,
    snapshot: Option<&BackupSnapshotStatus>,
) -> Row {
    let size = snapshot.map(|snapshot| format_size(snapshot.bytes));
    let added = snapshot.map(|snapshot| format_size(snapshot.added_bytes));

    Row::new("formatter.backupContext")
        .column("Name", source.name.as_str())
        .column("Kind", source.kind.as_str())
        .column("Node", source.node.as_str())
        .column("Repository", repository.as_str())
        .column("Size", size.unwrap_or_default())
        .column("Added", added.unwrap_or_default())
}

pub(super) fn format_size(bytes: u64) -> String {
    human::decimal_bytes(bytes as f64)
}
