//! Enables and disables the backups of the cluster.

use crate::{Context, node_access::streams};
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, linearizable_state},
    request::ApiRequest,
    status::{ApiResult, json},
};
use swarm_backup_job::{Operation, Repository, STATE_REPOSITORY};
use swarm_health::describe_backup_settings;
use swarm_nodes::streams::backups::{BackupRunner as _, RepositoryOrder};
use swarm_planner::backups::{self, BackupError};
use swarm_state::{BackupSettings, Change, ExternalEffect, Guard, Key, State, Table};
use swarm_types::{
    Version,
    backups::{
        policy::{DEFAULT_MIN_AGE, DEFAULT_SCHEDULE, DEFAULT_TIMEZONE},
        status::{BackupEnableRequest, BackupSettingsStatus},
    },
    schedule::format_duration,
};

/// Leaves the write enough of the time of its request.
const TARGET_TIMEOUT: Duration = Duration::from_secs(17);

pub(crate) async fn enable(context: &Context, request: &ApiRequest) -> ApiResult {
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    view.state.check_rehearsal(ExternalEffect::BackupWrite).map_err(ApiError::bad_request)?;

    let body: BackupEnableRequest = request.json()?;
    body.target.location().map_err(ApiError::bad_request)?;
    // An invalid schedule must create nothing in the target.
    backups::enable(&view.state, complete_settings(&view.state, &body), &[], crate::now())?;

    let state_snapshots = prepare_target(context, &body).await?;
    let status =
        commit(&context.committer, request, |view| plan_enable(view, &body, &state_snapshots))
            .await?;
    json(StatusCode::OK, &status)
}

fn complete_settings(state: &State, body: &BackupEnableRequest) -> BackupSettings {
    let stored = state.backups().settings();
    let BackupEnableRequest { target, key, schedule, timezone, keep, min_age, force: _ } =
        body.clone();

    BackupSettings {
        version: Version::default(),
        target,
        key,
        schedule: schedule.unwrap_or_else(|| {
            stored.map_or(DEFAULT_SCHEDULE, |stored| &stored.schedule).to_owned()
        }),
        timezone: timezone.unwrap_or_else(|| {
            stored.map_or(DEFAULT_TIMEZONE, |stored| &stored.timezone).to_owned()
        }),
        retention: keep.or(stored.map(|stored| stored.retention)).unwrap_or_default(),
        min_age: min_age
            .map(Duration::from_nanos)
            .or(stored.map(|stored| stored.min_age))
            .unwrap_or(DEFAULT_MIN_AGE),
        enabled_at: Some(crate::now()),
    }
}

/// Proves that the leader can write the target, and that the key opens it. Returns the snapshots of
/// the state that it has.
async fn prepare_target(
    context: &Context,
    BackupEnableRequest { target, key, .. }: &BackupEnableRequest,
) -> ApiResult<Vec<String>> {
    let runner = streams(context)?;
    let repository = Repository {
        target: target.clone(),
        key: key.clone(),
        path: STATE_REPOSITORY.to_owned(),
        is_read_only: false,
    };
    let order = RepositoryOrder { repository, progress_tx: Arc::default() };

    let list = async {
        runner.maintain(&order, Operation::Prepare).await?;
        runner.maintain(&order, Operation::List).await
    };
    let message = match tokio::time::timeout(TARGET_TIMEOUT, list).await {
        Ok(Ok(report)) => {
            return Ok(report.snapshots.into_iter().map(|snapshot| snapshot.id).collect());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => {
            format!("the leader got no response from {} within {TARGET_TIMEOUT:?}", target.url)
        }
    };
    Err(ApiError::with_status(StatusCode::BAD_GATEWAY, message))
}

pub(crate) fn plan_enable(
    view: &View,
    body: &BackupEnableRequest,
    state_snapshots: &[String],
) -> ApiResult<WritePlan<BackupSettingsStatus>> {
    let state = &view.state;
    let settings = complete_settings(state, body);
    let changes = backups::enable(state, settings.clone(), state_snapshots, crate::now())?;

    let drops_snapshots = |change: &Change| match (change, change.key()) {
        (Change::Delete { .. }, Key::BackupSource(id)) => {
            state.backups().source(id).is_some_and(|source| !source.snapshots.is_empty())
        }
        _ => false,
    };
    if !body.force && changes.iter().any(drops_snapshots) {
        let message = format!(
            "{} has none of this cluster's backups: copy them there, or pass --force to start \
             without them",
            body.target.url
        );
        return Err(ApiError::with_status(StatusCode::CONFLICT, message));
    }

    Ok(plan_settings(view, &settings, changes))
}

pub(crate) async fn disable(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let stored = view.state.backups().settings().ok_or(BackupError::Disabled)?;
        let changes = backups::disable(&view.state, crate::now())?;
        Ok(plan_settings(view, &BackupSettings { enabled_at: None, ..(**stored).clone() }, changes))
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn plan_settings(
    view: &View,
    settings: &BackupSettings,
    changes: Vec<Change>,
) -> WritePlan<BackupSettingsStatus> {
    let BackupSettings { target, schedule, timezone, retention, min_age, .. } = settings;
    let detail = format!(
        "{}, schedule {schedule} {timezone}, keep {retention}, minimum age {}",
        target.url,
        format_duration(*min_age)
    );

    let guards = vec![Guard::Unchanged(Table::Backups, view.state.changed(Table::Backups))];
    WritePlan {
        detail,
        guards,
        ..WritePlan::new(changes, describe_backup_settings(view, settings, crate::now()))
    }
}
