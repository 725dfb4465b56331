//! Lists the summaries by name, and gives each its inputs.

use super::events;
use crate::{Context, summarizer::snapshot::Snapshot};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;
use swarm_access::{Principal, View};
use swarm_admission::{ApiError, resolve::ResolveError, status::ApiResult};
use swarm_engine_api::Query;
use swarm_health::{Problem, describe_alerts};
use swarm_monitoring::ClusterSurvey;
use swarm_summary::{
    ClusterUsage, Inputs, Kind, ManagerState, Page, Parameters, Reference, UsageSummary,
    VolumePage, backups, drain, lists, map, nodes, overview, problems, search, services, stacks,
    tasks,
};
use swarm_types::{
    access::{AuditRecord, Right, User},
    alerts::AlertStatus,
    deploy::Revision,
};

macro_rules! declare_summaries {
    (|$($input:tt: $kind:ty),*| $($(#[$doc:meta])* $name:ident: $shape:ty = $value:expr;)*) => {
        /// Every page takes `offset`, `limit`, `search` and `sort`. The first sort key is the
        /// default. A filter takes a name or an id.
        #[cfg(test)]
        #[derive(Serialize, schemars::JsonSchema)]
        pub(crate) struct Summaries { $($(#[$doc])* $name: $shape),* }

        fn select(name: &str, $($input: $kind),*) -> ApiResult<Box<RawValue>> {
            match name {
                $(stringify!($name) => encode::<$shape>($value),)*
                _ => Err(ResolveError::NotFound { kind: "summary", input: name.to_owned() }.into()),
            }
        }
    };
}

declare_summaries! {
    |context: &Context, survey: &ClusterSurvey, usage: &ClusterUsage, inputs: &Inputs<'_>, view: &View, parameters: &Parameters|
    overview: overview::Overview = overview::build(inputs);
    /// Errors first. Filters: `stack`, `service`, `node`.
    problems: Page<Problem> = problems::list(view, parameters, survey.list_problems(&context.problems, view))?;
    /// Newest first.
    events: Page<events::EventRow> = events::list(&context.events, view, parameters);
    /// Managers first, then by name. Filters: `service` (its nodes), `unsettled=1` (nodes whose
    /// letter is not `o`).
    map: map::ClusterMap = map::build(inputs, parameters)?;
    /// The ten best matches of `search` among all kinds.
    search: Vec<Reference> = search::find(view, parameters, &survey.routes, &usage.volumes);
    /// Sort keys: name, health, services, tasks, cpu, memory.
    stacks: Page<stacks::StackRow> = stacks::list(inputs, parameters)?;
    /// Takes `stack`. The deployment omits unchanged services, and all services once it has
    /// succeeded.
    stack: stacks::StackDetail = stacks::detail(inputs, parameters)?;
    /// Sort keys: name, health, tasks, cpu, memory, updated. Filters: `stack`, `network`, `secret`,
    /// `config`.
    services: Page<services::ServiceRow> = services::list(inputs, parameters)?;
    /// Takes `service`.
    service: services::ServiceDetail = {
        let traffic = parameters.service(view)?.and_then(|service| context.status.usage.canary_traffic(&view.state, service));
        services::detail(inputs, parameters, traffic.as_deref())?
    };
    /// Takes `stack` or `service`. Newest first.
    history: Page<Revision> = stacks::history(view, parameters)?;
    /// Takes `service` or `node`. Sort keys: name, state, node, cpu, memory.
    slots: Page<tasks::SlotRow> = tasks::slots(inputs, parameters)?;
    /// Takes `task`.
    task: tasks::TaskDetail = tasks::detail(inputs, parameters)?;
    /// Sort keys: name, state, role, tasks, cpu, memory.
    nodes: Page<nodes::NodeRow> = nodes::list(inputs, parameters)?;
    /// Takes `node`.
    node: nodes::NodeDetail = nodes::detail(inputs, parameters)?;
    /// What a drain of `node` would do now. Needs the right `cluster`. A `GET` with `containers=1`
    /// also names the standalone containers. `reboot=1` previews the drain of `swarm host reboot`.
    /// For the quorum, `moves=1` assumes that the volumes move first, and `with=NODE,NODE` that
    /// these nodes are drained too.
    drain: drain::DrainPreview = drain::preview(view, parameters)?;
    /// Sort keys: name, created. Filter: `stack`.
    networks: Page<lists::ObjectRow> = lists::objects(view, parameters, Kind::Network)?;
    secrets: Page<lists::ObjectRow> = lists::objects(view, parameters, Kind::Secret)?;
    configs: Page<lists::ObjectRow> = lists::objects(view, parameters, Kind::Config)?;
    /// Sort keys: name, node. Filters: `stack`, `node`.
    volumes: VolumePage = usage.volumes.summarize(view, parameters)?;
    /// Sort keys: name, state.
    backups: backups::BackupPage = backups::list(inputs, parameters)?;
    /// The last hour of `service`, `stack` or `node`, or else of everything that the client sees.
    usage: UsageSummary = usage.history.summarize(view, parameters)?;
    /// Sort keys: name, service, expiry. Filters: `stack`, `service`.
    routes: lists::RoutePage = lists::routes(view, parameters, &survey.routes)?;
    /// The channels, the silences and the last alerts. Needs the right `cluster`.
    alerts: AlertStatus = {
        view.principal.require(Right::Cluster)?;
        describe_alerts(&view.state, survey.now)
    };
    /// Sort keys: name, role. Needs the right `users`.
    users: Page<User> = lists::users(view, parameters)?;
    /// Newest first. `search` also matches the user and the action. Filter: `denied=1`. Needs the
    /// right `audit`.
    audit: Page<Arc<AuditRecord>> = lists::audit(view, parameters)?;
}

/// `snapshot` was taken for the rights of `principal`.
pub(super) fn compute(
    context: &Context,
    principal: &Principal,
    snapshot: &Snapshot,
    name: &str,
    query: Query,
) -> ApiResult<Box<RawValue>> {
    let parameters = &Parameters::parse(query)?;
    let view = &View { state: snapshot.state.clone(), principal: principal.clone() };

    let peers = snapshot.survey.peers.iter();
    let managers: Vec<_> = peers
        .map(|peer| ManagerState {
            node: peer.node_id,
            is_leader: peer.leader,
            is_reachable: peer.reachable != Some(false),
        })
        .collect();

    let usage = context.status.usage.current();
    let inputs = &Inputs {
        view,
        now: snapshot.survey.now,
        usage: &usage.latest,
        tally: &snapshot.survey.tally,
        managers: &managers,
    };

    select(name, context, &snapshot.survey, &usage, inputs, view, parameters)
}

pub(super) fn encode<T: Serialize>(value: T) -> ApiResult<Box<RawValue>> {
    to_raw_value(&value).map_err(|error| ApiError::Encode(error.to_string()))
}
