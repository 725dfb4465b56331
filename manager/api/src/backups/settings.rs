//! Enables and disables the backups of the cluster.

use crate::{Context, node_access::streams};
use http::StatusCode;
use std::{collections::BTreeSet, time::Duration};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, linearizable_state},
    request::ApiRequest,
    status::{ApiResult, json},
};
use swarm_backup_job::{Operation, Report};
use swarm_data::backups::{self, BackupError, OwnershipDecision};
use swarm_health::describe_backup_settings;
use swarm_nodes::streams::backups::{
    BackupRunner as _, RepositoryOrder, observe_deletion_effect, probe_other_managers,
};
use swarm_state::{
    BackupSettings, Change, DeletionEffect, ExternalEffect, Guard, Key, State, Table,
    TargetOwnership,
};
use swarm_types::{
    Version,
    backups::{
        BackupLocation,
        epochs::EpochRecord,
        policy::{DEFAULT_MIN_AGE, DEFAULT_SCHEDULE, DEFAULT_TIMEZONE},
        status::{BackupEnableRequest, BackupEnableResponse},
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
    let settings = complete_settings(&view.state, &body);
    backups::enable(&view.state, settings.clone(), &[], crate::now())?;

    // The look-up runs beside the preparation, so that it takes none of its time.
    let (preparation, deletion_effect) = tokio::join!(
        tokio::time::timeout(TARGET_TIMEOUT, prepare_target(context, request, &body, &settings)),
        observe_deletion_effect(streams(context)?, &settings),
    );
    let mut target = preparation.map_err(|_| {
        let message = format!(
            "the leader got no response from {} within {TARGET_TIMEOUT:?}",
            body.target.url
        );
        ApiError::with_status(StatusCode::BAD_GATEWAY, message)
    })??;
    target.deletion_effect = Some(deletion_effect);

    let status =
        commit(&context.committer, request, |view| plan_enable(view, &body, &target)).await?;
    json(StatusCode::OK, &status)
}

fn complete_settings(state: &State, body: &BackupEnableRequest) -> BackupSettings {
    let stored = state.backups().settings();
    let BackupEnableRequest { target, key, schedule, timezone, keep, min_age, .. } = body.clone();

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
        ownership: stored.map(|stored| stored.ownership.clone()).unwrap_or_default(),
        deletion_effect: None,
    }
}

/// A target that this swarm owns.
#[derive(Default)]
pub(crate) struct PreparedTarget {
    /// The ids of the snapshots of the state.
    state_snapshots: Vec<String>,
    ownership: TargetOwnership,
    deletion_effect: Option<DeletionEffect>,
    unproven_managers: Vec<String>,
}

/// Proves that each manager can use the target and that the key opens it, and claims it.
async fn prepare_target(
    context: &Context,
    request: &ApiRequest,
    body: &BackupEnableRequest,
    settings: &BackupSettings,
) -> ApiResult<PreparedTarget> {
    if is_directory_without_states(context, settings).await {
        // The refusal of a mistyped path must come before the creation of a repository there.
        let view = request.authorize(linearizable_state(&context.store).await?)?;
        plan_enable(&view, body, &PreparedTarget::default())?;
    }

    // The leader creates the repository only in a target that the others reach.
    let unproven_managers =
        probe_other_managers(streams(context)?, settings).await.map_err(to_target_error)?;
    run_operation(context, settings, Operation::Prepare).await?;

    let survey_all = Operation::Survey { known: BTreeSet::new() };
    let survey = run_operation(context, settings, survey_all).await?.survey;

    let view = request.authorize(linearizable_state(&context.store).await?)?;
    let mut target = PreparedTarget {
        state_snapshots: survey.states.iter().map(|saved| saved.id.clone()).collect(),
        ownership: complete_settings(&view.state, body).ownership,
        deletion_effect: None,
        unproven_managers,
    };
    // A refused request must not take the target from its owner.
    plan_enable(&view, body, &target)?;

    let now = crate::now();
    let claim = match backups::decide_ownership(&view.state, &target.ownership, &survey, now) {
        OwnershipDecision::Keep { claim, .. } | OwnershipDecision::Claim(claim) => claim,
        OwnershipDecision::Stop { .. } if body.take_over => {
            backups::next_claim(&view.state, &target.ownership, &survey, now)
        }
        OwnershipDecision::Stop { .. } => {
            let message = format!(
                "another swarm owns {}: choose another path, or pass --take-over, which stops \
                 the backups of that swarm and makes `swarm restore` prefer those of this one",
                body.target.url
            );
            return Err(ApiError::with_status(StatusCode::CONFLICT, message));
        }
    };

    if survey.owner() != Some(&claim) {
        let record = EpochRecord::Claim(claim.clone());
        run_operation(context, settings, Operation::RecordEpoch(record)).await?;
    }
    target.ownership.claim = Some(claim);
    target.ownership.lost_to = None;
    Ok(target)
}

/// Returns `false` if the listing fails, because the probe of the target explains that better.
async fn is_directory_without_states(context: &Context, settings: &BackupSettings) -> bool {
    if !matches!(settings.target.location(), Ok(BackupLocation::Directory(_))) {
        return false;
    }

    let listing = run_operation(context, settings, Operation::ListIds).await;
    listing.is_ok_and(|report| report.snapshot_ids.is_empty())
}

async fn run_operation(
    context: &Context,
    settings: &BackupSettings,
    operation: Operation,
) -> ApiResult<Report> {
    let order = RepositoryOrder::for_target(settings);
    streams(context)?.maintain(&order, operation).await.map_err(to_target_error)
}

fn to_target_error(error: impl ToString) -> ApiError {
    ApiError::with_status(StatusCode::BAD_GATEWAY, error.to_string())
}

pub(crate) fn plan_enable(
    view: &View,
    body: &BackupEnableRequest,
    target: &PreparedTarget,
) -> ApiResult<WritePlan<BackupEnableResponse>> {
    let state = &view.state;
    let settings = BackupSettings {
        ownership: target.ownership.clone(),
        deletion_effect: target.deletion_effect,
        ..complete_settings(state, body)
    };
    let now = crate::now();
    let mut changes = backups::enable(state, settings.clone(), &target.state_snapshots, now)?;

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

    // One batch has the settings and the run, so that no crash leaves the cluster without a backup.
    let ids = &mut rand::random::<[u8; 16]>;
    let first_run = backups::plan_first_run(state, &settings, &target.state_snapshots, now, ids);
    let (run_id, run_changes) = first_run.unzip();
    changes.extend(run_changes.unwrap_or_default());

    let response = BackupEnableResponse {
        settings: describe_backup_settings(view, &settings, now),
        run_id,
        unproven_managers: target.unproven_managers.clone(),
    };
    Ok(plan_settings(view, &settings, changes, response))
}

pub(crate) async fn disable(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let stored = view.state.backups().settings().ok_or(BackupError::Disabled)?;
        let changes = backups::disable(&view.state, crate::now())?;

        let settings = BackupSettings { enabled_at: None, ..(**stored).clone() };
        let status = describe_backup_settings(view, &settings, crate::now());
        Ok(plan_settings(view, &settings, changes, status))
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn plan_settings<T>(
    view: &View,
    settings: &BackupSettings,
    changes: Vec<Change>,
    output: T,
) -> WritePlan<T> {
    let BackupSettings { target, schedule, timezone, retention, min_age, .. } = settings;
    let detail = format!(
        "{}, schedule {schedule} {timezone}, keep {retention}, minimum age {}",
        target.url,
        format_duration(*min_age)
    );

    let guards = vec![Guard::Unchanged(Table::Backups, view.state.changed(Table::Backups))];
    WritePlan { detail, guards, ..WritePlan::new(changes, output) }
}
