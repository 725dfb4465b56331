//! `backup enable` and `backup disable`.

use super::key_file::{ensure_key_file, read_key};
use super::list::warn_of_deleted_data;
use super::runs::{WaitFlags, report_run};
use super::target::resolve_target;
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, values};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::times::to_seconds_text;
use swarm_client::paths;
use swarm_types::Severity;
use swarm_types::backups::policy::Retention;
use swarm_types::backups::status::{
    BackupEnableRequest, BackupEnableResponse, BackupListing, BackupSelection, BackupSettingsStatus,
};

#[derive(clap::Args, Debug)]
pub(super) struct EnableArgs {
    /// Accept a target that lacks the earlier backups; the swarm then no longer lists them
    #[arg(long, boolean_flag())]
    force: Option<bool>,
    /// Snapshots to keep of each volume (default "last=7,daily=7,weekly=4,monthly=6")
    #[arg(long, value_name = "string")]
    keep: Option<Retention>,
    /// File with the key; a missing one is created
    #[arg(long, value_name = "file")]
    key_file: Option<String>,
    /// Age before which no snapshot expires (default "3d")
    #[arg(long, value_name = "duration", value_parser = values::duration_with_days)]
    min_age: Option<i64>,
    /// Cron expression (default "0 3 * * *")
    #[arg(long, value_name = "string")]
    schedule: Option<String>,
    /// Take the target from another swarm, whose backups then stop
    #[arg(long, boolean_flag())]
    take_over: Option<bool>,
    /// Time zone of the schedule and the retention (default "UTC")
    #[arg(long, value_name = "string")]
    timezone: Option<String>,
    #[command(flatten)]
    wait: WaitFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn enable(args: &EnableArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let target = resolve_target(invocation.one_arg(&args.args)?)?;
    let path = args.key_file.as_deref().ok_or_else(|| {
        invocation.flag_error("specify --key-file FILE, which receives or holds the key")
    })?;
    let force = args.force.unwrap_or_default();

    let BackupListing { sources, .. } = cli.api.get(paths::LIST_BACKUPS).await?;
    // A new file would look like the key of the existing backups.
    let needs_old_key = !force && sources.iter().any(|source| source.snapshot_count > 0);
    let is_new_key = !needs_old_key && ensure_key_file(path)?;
    let key = match read_key(path) {
        Err(error) if needs_old_key => {
            return Err(CliError::new(format!(
                "{error}\nThis swarm has backups already. Pass their key file, or --force to \
                 start again in an empty target."
            )));
        }
        read => read?,
    };

    let request = BackupEnableRequest {
        target,
        key,
        schedule: args.schedule.clone(),
        timezone: args.timezone.clone(),
        keep: args.keep,
        min_age: args.min_age.map(i64::unsigned_abs),
        force,
        take_over: args.take_over.unwrap_or_default(),
    };
    let response: CliResult<BackupEnableResponse> =
        cli.api.post(paths::ENABLE_BACKUPS, &request).await;
    if is_new_key && response.is_err() {
        warn(&format!(
            "WARNING: {path} has a new key, which opens no earlier backup. The next attempt with \
             this file uses it."
        ));
    }
    let BackupEnableResponse { settings, run_id, unproven_managers } = response?;
    let BackupSettingsStatus { url, next_run_at, deleted_data, .. } = settings;

    if is_new_key {
        print_line(&format!(
            "Wrote the key to {path}. Keep a copy outside the cluster: nothing can be restored \
             without it."
        ))?;
    }
    if !request.target.session_token.is_empty() {
        warn(
            "WARNING: the AWS credentials are temporary, and the backups fail once they expire. \
             Repeat the command with lasting ones.",
        );
    }

    // These faults endanger later backups, so the first one still runs.
    let mut faults = Vec::from_iter(unproven_managers.into_iter().map(CliError::new));
    match deleted_data {
        Some(finding) if finding.severity == Severity::Error => {
            faults.push(CliError::new(format!("{}. {}.", finding.message, finding.advice)));
        }
        other => warn_of_deleted_data(other),
    }

    let next = next_run_at
        .map(|time| format!(" The next scheduled one starts at {}.", to_seconds_text(time)));
    print_line(&format!("Backups to {url} are enabled.{}", next.unwrap_or_default()))?;

    if let Some(id) = run_id {
        faults.extend(report_run(id, &BackupSelection::default(), &args.wait, cli).await.err());
    }
    CliError::join(faults)
}

pub(super) async fn disable(cli: &Cli) -> CliResult {
    let BackupSettingsStatus { url, .. } = cli.api.post(paths::DISABLE_BACKUPS, &()).await?;
    print_line(&format!("Backups are disabled. The existing ones stay in {url}."))
}
