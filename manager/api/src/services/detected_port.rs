//! Refuses an update whose new image lacks the port that a deployment has detected for the route.
//!
//! For example, `--compose` has read port 80 from `web:1`, and `web:2` exposes only 8080. After
//! `service update --image web:2` the tasks would run, and the route would respond with 503.

use crate::{
    Context,
    registries::{ImageAccess, read_image_ports},
};
use swarm_admission::{
    ApiError, commit::linearizable_state, pipeline::plan_write, request::ApiRequest, resolve,
    services::UpdateService, status::ApiResult,
};
use swarm_deploy::InheritedPort;
use swarm_types::{access::stack_of, deploy::DETECTED_PORT_LABEL};

pub(super) async fn check_detected_port(
    context: &Context,
    request: &ApiRequest,
    update: &UpdateService,
) -> ApiResult<()> {
    // A rollback restores the port together with its image.
    let Some(spec) = update.sent_spec() else { return Ok(()) };
    if !spec.labels.contains_key(DETECTED_PORT_LABEL) {
        return Ok(());
    }

    // Admission reports its own refusals afterwards, and such a request must cause no look-up.
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    if plan_write(update, &context.committer, &view, &request.target).is_err() {
        return Ok(());
    }

    let stored = &resolve::service(&view, &request.target)?.current.spec;
    let Some(port) = InheritedPort::find(stored, spec) else { return Ok(()) };

    let credentials = Some(request.registry_auth()).filter(|header| !header.is_empty());
    let access = ImageAccess { stack: stack_of(&stored.labels), credentials };
    let exposed = read_image_ports(context, &view, port.new_image, access).await;
    port.check(&exposed).map_err(ApiError::failed_precondition)
}
