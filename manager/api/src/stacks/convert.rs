//! Converts a stack file for a client without a Compose parser. No file and no variable of this
//! manager takes part.

use crate::{Context, summaries::run_in_turn};
use http::StatusCode;
use std::time::Duration;
use swarm_access::{View, stack_host_access};
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    request::ApiRequest,
    services::{check_labels, service_spec, validate_stack_service},
    stacks::staging::{fill_ids, require_stack},
    status::{ApiResult, json},
};
use swarm_compose::{Dialect, Upload};
use swarm_routing::check_route_labels;
use swarm_summary::stacks::is_compose_stack;
use swarm_types::{
    ServiceSpec,
    access::stack_of,
    deploy::{ConvertRequest, ConvertResponse, ObjectKind, StackSource},
};
use tokio::time::Instant;

/// Ends a conversion that is slow although it is within its budget. The largest ordinary files need
/// a fraction of a second.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// `POST /swarm/stacks/{id}/convert`
pub(crate) async fn convert(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    require_stack(view, &request.target)?;

    let request = request.clone();
    let own_view = view.clone();
    run_in_turn(context, &view.principal, move |_, _| {
        json(StatusCode::OK, &convert_file(&own_view, &request.target, &request.json()?))
    })
    .await?
}

fn convert_file(view: &View, name: &str, request: &ConvertRequest) -> ConvertResponse {
    let state = &view.state;
    let is_stored = |kind, object: &str| {
        let spec = match kind {
            ObjectKind::Secret => state.secret_named(object).map(|secret| &secret.spec),
            _ => state.config_named(object).map(|config| &config.spec),
        };
        spec.is_some_and(|spec| stack_of(&spec.labels) == Some(name))
    };

    let deadline = Instant::now() + CONVERSION_TIMEOUT;
    let upload = Upload {
        stack: name,
        dialect: Dialect::from_flag(is_compose_stack(state, name)),
        request,
        host_options: &stack_host_access(view, name).options,
        is_stored: &is_stored,
        find_service: &|service| {
            Some(&*state.service_named(service)?.current.spec)
                .filter(|spec| stack_of(&spec.labels) == Some(name))
        },
        find_error: &|spec| validate(view, spec).err().map(|error| error.to_string()),
        is_late: &|| Instant::now() > deadline,
    };

    let (stack, diagnostics) = upload.convert();
    // The text of a file with an inline secret must not be stored as the source.
    let source = match &stack {
        Some(stack) if !stack.has_inline_secret => {
            Some(StackSource { text: request.text.clone(), ..StackSource::default() })
        }
        _ => None,
    };
    ConvertResponse { source, stack: stack.map(|stack| stack.spec), diagnostics }
}

/// Finds the errors that depend on no other object. The plan finds the others.
fn validate(view: &View, spec: &ServiceSpec) -> ApiResult<()> {
    let mut spec = service_spec::complete(spec.clone());
    // Validation needs ids, and the secrets and configs may not exist yet.
    if let Some(container) = &mut spec.task_template.container_spec {
        fill_ids(container, |name| Ok(name.to_owned()), |name| Ok(name.to_owned()))?;
    }

    validate_stack_service(view, &spec)?;
    check_route_labels(&spec.labels).map_err(|error| ApiError::Routes(vec![error.to_string()]))?;
    check_labels(&spec, None)
}
