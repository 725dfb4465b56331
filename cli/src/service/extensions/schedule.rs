//! The flags of a job on a schedule, and its part of `inspect --pretty`.

use super::label::merge_label;
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::CliResult;
use crate::times::to_seconds_text;
use std::time::Duration;
use swarm_client::paths;
use swarm_types::schedule::{
    CATCH_UP_LABEL, OVERLAP_LABEL, SCHEDULE_LABEL, SCHEDULE_LABELS, SUSPENDED_LABEL,
    SchedulePolicy, ScheduleStatus, TIMEOUT_LABEL, TIMEZONE_LABEL, format_duration, is_scheduled,
};
use swarm_types::{Labels, Service};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct ScheduleFlags {
    /// Run as a job at the times of a cron expression, such as "30 2 * * *"
    #[arg(long, value_name = "string")]
    schedule: Option<String>,
    /// Time zone of the schedule (default "UTC")
    #[arg(long, value_name = "string")]
    timezone: Option<String>,
    /// Action if a run is due while another is active ("forbid", "replace", "allow") (default
    /// "forbid")
    #[arg(long, value_name = "string")]
    overlap: Option<String>,
    /// Stop a run of the schedule after this time (s|m|h) (0 for no limit) (default 12h)
    #[arg(long, value_name = "duration")]
    timeout: Option<String>,
    /// Start a missed run of the schedule up to this late (s|m|h) (default 1h)
    #[arg(long, value_name = "duration")]
    catch_up: Option<String>,
    /// Suspend the schedule in the spec
    #[arg(long, boolean_flag())]
    suspended: Option<bool>,
}

impl ScheduleFlags {
    /// Rejects an empty schedule for a new service, which would start at once.
    pub(crate) fn default_mode(&self) -> CliResult<&'static str> {
        match self.schedule.as_deref() {
            Some("") => Err("--schedule needs a cron expression".into()),
            Some(_) => Ok("replicated-job"),
            None => Ok("replicated"),
        }
    }

    /// An empty schedule also removes its settings.
    pub(super) fn merge(&self, labels: &mut Labels) {
        if self.schedule.as_deref() == Some("") {
            labels.retain(|name, _| !SCHEDULE_LABELS.contains(&name.as_str()));
        }

        merge_label(labels, SCHEDULE_LABEL, self.schedule.as_deref());
        merge_label(labels, TIMEZONE_LABEL, self.timezone.as_deref());
        merge_label(labels, OVERLAP_LABEL, self.overlap.as_deref());
        merge_label(labels, TIMEOUT_LABEL, self.timeout.as_deref());
        merge_label(labels, CATCH_UP_LABEL, self.catch_up.as_deref());
        let suspended = self.suspended.map(|is_suspended| if is_suspended { "true" } else { "" });
        merge_label(labels, SUSPENDED_LABEL, suspended);
    }
}

pub(crate) async fn read_schedule(service: &str, cli: &Cli) -> CliResult<ScheduleStatus> {
    cli.api.get(&paths::list_runs(service)).await
}

pub(crate) fn describe_next_run(status: &ScheduleStatus) -> String {
    let absent = if status.suspended { "none (suspended)" } else { "none" };
    status.next_run_at.map_or_else(|| absent.to_owned(), to_seconds_text)
}

pub(super) async fn describe(service: &Service, cli: &Cli) -> CliResult<String> {
    if !is_scheduled(&service.spec) {
        return Ok(String::new());
    }

    let status = read_schedule(service.id.as_str(), cli).await?;
    let policy = SchedulePolicy::of(&service.spec);
    let span_text =
        |span: Duration| if span.is_zero() { "none".to_owned() } else { format_duration(span) };
    let last_run = status
        .runs
        .iter()
        .find_map(|entry| Some(format!("{} ({})", entry.run.number?, entry.run.state)));

    let fields = [
        ("Time zone", status.timezone.clone()),
        ("Overlap", policy.overlap.to_string()),
        ("Timeout", span_text(policy.timeout)),
        ("Catch-up", span_text(policy.catch_up)),
        ("Next run", describe_next_run(&status)),
        ("Last run", last_run.unwrap_or_else(|| "none".to_owned())),
        ("Last success", status.last_success_at.map_or_else(|| "none".to_owned(), to_seconds_text)),
    ];
    let lines = fields.map(|(name, value)| format!(" {name}:\t{value}\n"));
    Ok(format!("Schedule:\t{}\n{}", status.schedule, lines.concat()))
}
