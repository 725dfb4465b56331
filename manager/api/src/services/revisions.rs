//! Handles the history of a service.

use super::respond_to_update;
use crate::{
    Context, shown_values::hide_unless_requested, volumes::project_survey::check_new_writers,
};
use http::StatusCode;
use std::sync::Arc;
use swarm_access::View;
use swarm_admission::{
    commit::{commit, linearizable_state, require_cluster},
    request::{ApiRequest, parse_number},
    resolve, routes,
    services::{StackStep, check_rollback_writers, check_version, plan_stack_service},
    status::{ApiResult, json},
};
use swarm_deploy::{choose_service_rollback, diff_service_revisions, repository_of, restored_spec};
use swarm_planner::{
    commands::{set_registry_auth, start_rollback},
    revisions::service_revisions,
};
use swarm_state::{Change, Object};

pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let revisions = service_revisions(&view.state, resolve::service(view, &request.target)?);
    json(StatusCode::OK, &Vec::from_iter(revisions.into_iter().map(|revision| revision.api)))
}

pub(crate) fn diff(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let service = resolve::service(view, &request.target)?;
    let from = parse_number(request, "from")?;
    let to = parse_number(request, "to")?;

    let mut changes = diff_service_revisions(view, service, from, to)?;
    hide_unless_requested(request, &mut changes)?;
    json(StatusCode::OK, &changes)
}

pub(crate) fn inspect_rollback(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let service = resolve::service(view, &request.target)?;

    let (rollback, _) = choose_service_rollback(&view.state, service)?;
    json(StatusCode::OK, &rollback)
}

/// The old spec passes admission again, because its dependencies or its grants may have been
/// removed.
pub(crate) async fn restore(context: &Context, request: &ApiRequest) -> ApiResult {
    let number = parse_number(request, "to")?;
    let version = parse_number(request, "version")?.map(|index| swarm_types::Version { index });

    let plan_write = |view: &View| {
        let service = resolve::service(view, &request.target)?;
        check_version(service, version)?;

        let old = restored_spec(&view.state, service, number)?;
        check_rollback_writers(&view.state, &old.spec)?;
        let mut plan = plan_stack_service(
            &context.committer,
            view,
            (*old.spec).clone(),
            None,
            StackStep::Restore(old.payload_versions, old.limited_author),
        )?;

        // The current credentials are newer, but they are only meant for their own repository.
        if repository_of(&old.spec) != repository_of(&service.current.spec) {
            set_registry_auth(&mut plan.changes, old.registry_auth);
        }

        for change in &mut plan.changes {
            if let Change::Put { object: Object::Service(restored), .. } = change {
                routes::check_service(view, &restored.current.spec, Some(service))?;
                start_rollback(
                    Arc::make_mut(restored),
                    "manually requested rollback",
                    crate::now(),
                );
            }
        }

        Ok(plan)
    };

    // The commit reports a refusal, which must cause no survey.
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    if plan_write(&view).is_ok() {
        let old = restored_spec(&view.state, resolve::service(&view, &request.target)?, number)?;
        check_new_writers(context, &view, &[&old.spec]).await?;
    }

    let _lock = context.committer.ports_lock.lock().await;
    respond_to_update(context, request, commit(&context.committer, request, plan_write).await?)
}
