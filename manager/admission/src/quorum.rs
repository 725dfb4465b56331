//! Refuses a write that would stop a member which its service cannot spare, or records the
//! override. Every write passes here, so a new command needs no check of its own.

use crate::{ApiError, request::ApiRequest, status::ApiResult};
use swarm_access::View;
use swarm_planner::quorum::{
    QuorumForecast, UpdateScope, concerns_members, forecast_deployment, forecast_write,
    plan_overrides,
};
use swarm_state::{Change, Guard, Key, Service, State, Table};

/// The parameter `quorum` of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumChoice {
    /// The write fails.
    Keep,
    /// The write is stored, and the planner holds the stop.
    Wait,
    /// The tasks of this write stop in any case.
    Ignore,
}

impl QuorumChoice {
    /// Returns `None` if the request has no such parameter.
    pub fn of(request: &ApiRequest) -> ApiResult<Option<Self>> {
        match request.query.get("quorum") {
            "" => Ok(None),
            "keep" => Ok(Some(Self::Keep)),
            "wait" => Ok(Some(Self::Wait)),
            "ignore" => Ok(Some(Self::Ignore)),
            other => Err(ApiError::bad_request(format!(
                "the parameter quorum must be keep, wait or ignore, not {other:?}"
            ))),
        }
    }
}

/// Adds the overrides to `changes`, and returns the guard on which the decision depends.
pub(crate) fn enforce(
    view: &View,
    request: &ApiRequest,
    changes: &mut Vec<Change>,
) -> ApiResult<Option<Guard>> {
    let state = &view.state;
    if !concerns_members(state, changes) {
        return Ok(None);
    }

    // Docker's clients expect that the update of a node succeeds.
    let writes_node = changes.iter().any(|change| matches!(change.key(), Key::Node(_)));
    let default = if writes_node { QuorumChoice::Wait } else { QuorumChoice::Keep };
    let choice = QuorumChoice::of(request)?.unwrap_or(default);

    let ignores = choice == QuorumChoice::Ignore;
    let scope = if ignores { UpdateScope::All } else { UpdateScope::Started };
    // The secret of a deployer may have users in other stacks. Their updates wait.
    let is_shown = |service: &Service| view.shows_service(service);
    let ids = &mut rand::random::<[u8; 16]>;
    let forecast = forecast_write(state, changes, scope, is_shown, crate::now(), ids);

    changes.extend(plan_overrides(state, &forecast, ignores));
    if choice != QuorumChoice::Keep {
        return Ok(None);
    }
    require_no_obstacle(&forecast)?;

    // Two concurrent drains must conflict, because each counts on the member of the other.
    if writes_node && !forecast.stopped.is_empty() {
        return Ok(Some(Guard::Unchanged(Table::Nodes, state.applied())));
    }
    Ok(None)
}

/// Checks all steps of a deployment before its first one. `outcome` has the new specs.
pub fn check_deployment(state: &State, outcome: &State, request: &ApiRequest) -> ApiResult<()> {
    match QuorumChoice::of(request)? {
        None | Some(QuorumChoice::Keep) => {
            require_no_obstacle(&forecast_deployment(state, outcome, &request.target))
        }
        Some(QuorumChoice::Wait | QuorumChoice::Ignore) => Ok(()),
    }
}

fn require_no_obstacle(forecast: &QuorumForecast) -> ApiResult<()> {
    match forecast.describe_refusal() {
        Some(refusal) => Err(ApiError::MemberNeeded(refusal)),
        None => Ok(()),
    }
}
