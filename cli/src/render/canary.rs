//! Reads and describes the canary of a service.

use crate::{cli::Cli, error::CliResult, render::image};
use swarm_client::paths;
use swarm_types::{
    Service, UpdateState,
    canary::CanaryPolicy,
    deploy::{CanaryGroup, CanaryStatus},
};

/// Sends a request only for a service that can have a canary. Docker lacks the endpoint.
pub(crate) async fn read_canary(service: &Service, cli: &Cli) -> CliResult<Option<CanaryStatus>> {
    let is_updating =
        service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Updating);
    if !is_updating || CanaryPolicy::of(&service.spec).count == 0 {
        return Ok(None);
    }

    Ok(cli.api.find(&paths::inspect_canary(service.id.as_str())).await?.flatten())
}

/// Returns the section of `service inspect --pretty`.
pub(crate) fn describe_canary(status: &CanaryStatus) -> String {
    let describe = |group: &CanaryGroup| {
        let requests = if status.share_percent.is_some() {
            format!(", {} of {} requests failed", group.failed_requests, group.requests)
        } else {
            String::new()
        };
        let image = image::display_name(&group.image);
        format!("{}/{} tasks of {image}{requests}", group.running, group.desired)
    };

    let share = status
        .share_percent
        .map(|percent| format!(" Share:\t\t{percent}% of the requests\n"))
        .unwrap_or_default();
    format!(
        "Canary:\n State:\t\t{}\n New:\t\t{}\n Old:\t\t{}\n{share}",
        status.message,
        describe(&status.canary),
        describe(&status.stable)
    )
}
