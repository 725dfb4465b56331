//! Delays a write until the nodes have said whether the volumes that would refuse it have files.
//!
//! For example, `service scale web=3` directly follows `service create`. It waits about five
//! seconds, and succeeds if the volume of `web` is empty.

use crate::Context;
use std::time::Duration;
use swarm_admission::request::ApiRequest;
use swarm_data::volumes::AwaitedReport;
use swarm_types::ServiceSpec;
use tokio::time::{Instant, timeout_at};

/// Covers the default stop of a removed service's task, and leaves admission a part of the request's
/// time. Admission then refuses the write, and says that the volume may have files.
const REPORT_TIMEOUT: Duration = Duration::from_secs(12);

/// Decides nothing. Call it before admission, and without its locks.
pub(crate) async fn await_first_reports(
    context: &Context,
    request: &ApiRequest,
    specs: &[&ServiceSpec],
) {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let mut state_rx = context.store.watch_state();

    for spec in specs {
        while let Some(report) = find_own_report(context, request, spec) {
            let settling = state_rx.wait_for(|state| report.is_settled(state));
            let is_settled = matches!(timeout_at(deadline, settling).await, Ok(Ok(_)));
            if !is_settled || Instant::now() >= deadline {
                return;
            }
        }
    }
}

/// A delay must not tell a client about the volume of another stack.
fn find_own_report(
    context: &Context,
    request: &ApiRequest,
    spec: &ServiceSpec,
) -> Option<AwaitedReport> {
    let state = context.store.state();
    let report = AwaitedReport::find(&state, spec)?;

    // Admission reports a client without rights.
    let view = request.authorize(state).ok()?;
    view.principal.rights.covers(Some(report.stack.as_str())).then_some(report)
}
