//! `service run`, `runs`, `suspend` and `resume`: the commands for a job on a schedule.

use super::{
    extensions::schedule::read_schedule,
    logs::{LogsFlags, logs},
    progress::{POLL_INTERVAL, fetch_failure_report},
};
use crate::{
    cli::Cli,
    command_line::{BooleanFlag as _, Invocation, PositionalArgs},
    error::{CliError, CliResult},
    output::{print_line, warn},
    query::escape,
    render::list::{FORMAT_HELP, capitalized, choose_format, print_rows},
    times::to_seconds_text,
};
use std::time::{Duration, Instant, SystemTime};
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::schedule::{
    RunState, RunStatus, RunTask, ScheduleStatus, StartedRun, format_duration,
};
use swarm_types::{Service, Task, TaskState, Timestamp};

const FORMATS: Formats = Formats {
    table: "table {{.Run}}\t{{.Scheduled}}\t{{.Started}}\t{{.Duration}}\t{{.State}}\t\
            {{.ExitCodes}}\t{{.Message}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Run}}",
};
/// The wait for a run outlasts an election or a restart of the agent.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(crate) struct RunArgs {
    /// Exit immediately instead of waiting for the end of the run
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RunsArgs {
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    format: Option<String>,
    /// Print the logs of the run with this number
    #[arg(long, value_name = "uint")]
    logs: Option<u64>,
    #[arg(hide = true)]
    services: Vec<String>,
}

/// Suspends or resumes the jobs.
pub(super) async fn switch(
    path_of: fn(&str) -> String,
    args: &PositionalArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    invocation.at_least_one_arg(&args.args)?;

    let mut failures = Vec::new();
    for name in &args.args {
        match cli.api.post_empty(&path_of(name), None::<&()>).await {
            Ok(()) => print_line(name)?,
            Err(error) => failures.push(error),
        }
    }
    CliError::join(failures)
}

/// Prints the number of the new run. A failed run ends the command with the exit code of its task.
pub(super) async fn run(args: &RunArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name_or_id = invocation.one_arg(&args.services)?;
    let service: Service = cli.api.get(&format!("/services/{}", escape(name_or_id))).await?;
    let name = &service.spec.name;

    let StartedRun { number } = cli.api.post(&paths::start_run(service.id.as_str()), &()).await?;
    print_line(&number.to_string())?;
    if args.detach == Some(true) {
        return Ok(());
    }

    let RunStatus { run, tasks } = wait_for_end(&service, number, cli).await?;
    if run.state == RunState::Succeeded {
        return print_line(&format!("Run {number} of {name} succeeded."));
    }

    let mut text = format!("run {number} of {name} did not succeed: {}", run.message);
    let failed = if run.state == RunState::Failed { last_error(&tasks) } else { None };
    if let Some(failed) = failed
        && let Some(task) = cli.api.find::<Task>(&format!("/tasks/{}", failed.id)).await?
    {
        text = format!("{text}\n{}", fetch_failure_report(name, &task, cli).await.trim_end());
    }

    let code = failed.and_then(|task| u8::try_from(task.exit_code?).ok());
    Err(CliError::with_code(text, code.unwrap_or(1).max(1)))
}

async fn wait_for_end(service: &Service, number: u64, cli: &Cli) -> CliResult<RunStatus> {
    let start = Instant::now();
    let mut answered_at = start;
    let mut reported = String::new();

    loop {
        match cli.api.find::<ScheduleStatus>(&paths::list_runs(service.id.as_str())).await {
            Ok(None) => {
                return Err(CliError::new(format!(
                    "service {} was removed during run {number}",
                    service.spec.name
                )));
            }
            Ok(Some(status)) => {
                answered_at = Instant::now();
                let entry = find_run(status, &service.spec.name, number)?;
                if entry.run.state != RunState::Running {
                    return Ok(entry);
                }

                if let Some(task) = last_error(&entry.tasks)
                    && task.state == TaskState::Pending
                    && task.error != reported
                {
                    warn(&format!("run {number} waits: {}", task.error));
                    reported.clone_from(&task.error);
                }
            }
            Err(_) if answered_at.elapsed() < OUTAGE_MAX => {}
            Err(error) => {
                return Err(
                    error.context(&format!("could not follow run {number}, which may continue"))
                );
            }
        }

        let interval = (start.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX);
        tokio::time::sleep(interval).await;
    }
}

fn find_run(status: ScheduleStatus, name: &str, number: u64) -> CliResult<RunStatus> {
    let found = status.runs.into_iter().find(|entry| entry.run.number == Some(number));
    found.ok_or_else(|| {
        CliError::new(format!(
            "the history of {name} has no run {number}: see `swarm service runs {name}`"
        ))
    })
}

fn last_error(tasks: &[RunTask]) -> Option<&RunTask> {
    tasks.iter().rfind(|task| !task.error.is_empty())
}

pub(super) async fn runs(args: &RunsArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.services)?;
    let status = read_schedule(name, cli).await?;
    if let Some(number) = args.logs {
        return print_logs(&find_run(status, name, number)?.tasks, cli).await;
    }

    if status.suspended {
        warn(&format!("the schedule of {name} is suspended"));
    }

    let now = Timestamp::from_system(SystemTime::now());
    let header = Header::new([
        ("Run", "RUN"),
        ("Scheduled", "SCHEDULED"),
        ("Started", "STARTED"),
        ("Duration", "DURATION"),
        ("State", "STATE"),
        ("ExitCodes", "EXIT CODES"),
        ("Message", "MESSAGE"),
    ]);
    let format = choose_format(args.format.as_deref(), "", false);
    let rows = status.runs.iter().map(|entry| row(entry, now));
    print_rows(&FORMATS, format, false, &header, rows)
}

/// Prints one task after the other. A node that is down does not hide the logs on the others.
async fn print_logs(tasks: &[RunTask], cli: &Cli) -> CliResult {
    let mut failures = Vec::new();
    for task in tasks {
        let task: Task = cli.api.get(&format!("/tasks/{}", task.id)).await?;
        if task.status.container_status.is_some() {
            failures.extend(logs(&LogsFlags::for_task(&task), task.id.as_str(), cli).await.err());
        }
    }
    CliError::join(failures)
}

fn row(RunStatus { run, tasks }: &RunStatus, now: Timestamp) -> Row {
    let seconds = run.ended_at.unwrap_or(now).since(run.started_at).as_secs();
    let duration = format_duration(Duration::from_secs(seconds));
    let (number, started, duration) = match run.number {
        Some(number) => (number.to_string(), to_seconds_text(run.started_at), duration),
        None => (String::new(), String::new(), String::new()),
    };
    let state = with_count(capitalized(&run.state.as_str().replace('-', " ")), run.skipped);

    let codes: Vec<i64> = tasks.iter().filter_map(|task| task.exit_code).collect();
    let codes: Vec<String> = codes
        .chunk_by(i64::eq)
        .map(|same| with_count(same[0].to_string(), same.len() as u64))
        .collect();

    let error = last_error(tasks)
        .filter(|task| run.state != RunState::Succeeded && task.exit_code.is_none());
    let messages = [run.message.as_str(), error.map_or("", |task| &task.error)];
    let messages: Vec<_> = messages.into_iter().filter(|text| !text.is_empty()).collect();

    Row::new("formatter.runContext")
        .column("Run", number)
        .column("Scheduled", run.scheduled_at.map_or_else(|| "by hand".to_owned(), to_seconds_text))
        .column("Started", started)
        .column("Duration", duration)
        .column("State", state)
        .column("ExitCodes", codes.join(", "))
        .column("Message", messages.join(": "))
}

fn with_count(text: String, count: u64) -> String {
    if count > 1 { format!("{text} ({count}x)") } else { text }
}
