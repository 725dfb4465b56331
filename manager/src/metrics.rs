//! Builds the manager's metrics, which the agent relays to Prometheus. `docs/reference/metrics.md`
//! lists them.
//!
//! Every manager reports its own Raft member and sessions. Only the leader reports the cluster, so
//! that sums count nothing twice. A scrape reads the local state and needs no quorum.

use crate::controllers::PlannerMetrics;
use axum::{Router, extract};
use http::StatusCode;
use std::{collections::BTreeMap, sync::Arc};
use swarm_access::{Principal, View};
use swarm_dispatcher::Dispatcher;
use swarm_metrics::{Exposition, LabelSet};
use swarm_monitoring::{
    AutoscaleStatuses, ClusterSurvey, ProblemSources, backups::metrics::add_backup_metrics,
    volumes::add_volume_metrics,
};
use swarm_nodes::schedule_monitoring::add_schedule_metrics;
use swarm_planner::{
    accounting::device_statuses, rebalance::rebalance_status, waiting::waiting_reason,
};
use swarm_protocol::calls;
use swarm_raft::RaftNode;
use swarm_raftlog::SnapshotError;
use swarm_specs::service_status::service_status;
use swarm_state::{Service, State};
use swarm_store::{Leadership, Store, blocking, call::TextBody, call_handler::CallRouter as _};
use swarm_types::{
    NodeState, STACK_LABEL, Timestamp, host_access::HostOption, placement::TaskMoveState,
};
use tokio::sync::Mutex;

struct MetricSources {
    raft: RaftNode,
    dispatcher: Dispatcher,
    planner: PlannerMetrics,
    autoscaling: AutoscaleStatuses,
    problems: ProblemSources,
}

pub(crate) fn router(
    raft: RaftNode,
    dispatcher: Dispatcher,
    planner: PlannerMetrics,
    autoscaling: AutoscaleStatuses,
    problems: ProblemSources,
) -> Router {
    // The lock allows one scrape at a time, so that clients can occupy at most one core.
    let sources =
        Arc::new(Mutex::new(MetricSources { raft, dispatcher, planner, autoscaling, problems }));
    Router::new().route_call(calls::GetMetrics, serve_metrics).with_state(sources)
}

async fn serve_metrics(
    extract::State(sources): extract::State<Arc<Mutex<MetricSources>>>,
) -> Result<TextBody, StatusCode> {
    let sources = sources.lock_owned().await;
    match blocking::run(move || sources.scrape()).await {
        Ok(Ok(text)) => {
            Ok(TextBody { content_type: swarm_metrics::CONTENT_TYPE, text: text.into() })
        }
        Ok(Err(error)) => {
            tracing::warn!(
                error = crate::chain(&error),
                "could not read the size of the newest snapshot for the metrics"
            );
            Err(StatusCode::INTERNAL_SERVER_ERROR)
        }
        // The manager is stopping.
        Err(_) => Err(StatusCode::SERVICE_UNAVAILABLE),
    }
}

impl MetricSources {
    fn scrape(&self) -> Result<String, SnapshotError> {
        let mut out = Exposition::default();
        let store = self.raft.store();
        let leadership = store.leadership().borrow().clone();

        out.add_gauges(
            "manager_info",
            "The version of the manager",
            [(LabelSet::new(&[("version", env!("CARGO_PKG_VERSION"))]), 1_u64)],
        );
        out.add_gauge(
            "raft_is_leader",
            "Whether this manager leads",
            u64::from(leadership.is_own()),
        );
        out.add_gauge(
            "raft_has_leader",
            "Whether this manager knows a leader",
            u64::from(leadership != Leadership::None),
        );
        self.raft.add_metrics(&mut out)?;

        out.add_gauge(
            "sessions",
            "Agents that have a session with this manager",
            self.dispatcher.session_count(),
        );
        out.add_histogram(
            "planner_pass_seconds",
            "The duration of the planner's passes",
            &self.planner.pass_durations,
        );
        out.add_counter(
            "planner_failed_commits",
            "Plans that conflicted or could not be stored",
            self.planner.failed_commits.get(),
        );

        if leadership.is_own() {
            add_cluster(&mut out, &store);
            self.add_problems(&mut out, &store);
            add_schedule_metrics(&mut out, &store.state());
            add_volume_metrics(&mut out, &store.state());
            add_backup_metrics(&mut out, &store.state());
            self.autoscaling.add_metrics(&mut out, &store.state());
            add_host_access(&mut out, &store.state());
            self.add_services(&mut out, &store.state());
            swarm_routes::add_route_metrics(&mut out, &store.state(), crate::now());
        }

        Ok(out.encode())
    }

    fn add_problems(&self, out: &mut Exposition, store: &Store) {
        let view = View { state: store.state(), principal: Principal::local() };
        let starts = ClusterSurvey::new(&view, store.peers())
            .list_problems(&self.problems, &view)
            .into_iter()
            .map(|problem| {
                let object = problem.object.as_ref().map_or("", |object| &object.name);
                let labels = [
                    ("check", &*problem.check),
                    ("object", object),
                    ("severity", problem.severity.as_str()),
                    ("key", &problem.key),
                ];
                (LabelSet::new(&labels), problem.since.since(Timestamp::default()).as_secs())
            });

        out.add_gauges(
            "problem_start_timestamp_seconds",
            "The Unix time at which a current problem began",
            starts,
        );
    }

    fn add_services(&self, out: &mut Exposition, state: &State) {
        let labels = |service: &Service, reason: Option<&str>| {
            let spec = &service.current.spec;
            let stack = spec.labels.get(STACK_LABEL).map_or("", String::as_str);
            let labels = [("stack", stack), ("service", &spec.name)]
                .into_iter()
                .chain(reason.map(|reason| ("reason", reason)));
            LabelSet::new(&labels.collect::<Vec<_>>())
        };
        let now = crate::now();
        let restarts = self.planner.restarts.borrow().clone();

        let mut desired = Vec::new();
        let mut running = Vec::new();
        let mut restarted = Vec::new();
        let mut waiting = Vec::new();
        for service in state.services() {
            let of_service = labels(service, None);
            let status = service_status(state, service);
            // A finished job desires no task.
            if service.job.is_none() {
                desired.push((of_service.clone(), status.desired_tasks));
            }
            running.push((of_service.clone(), status.running_tasks));
            restarted.push((of_service, restarts.get(&service.id).copied().unwrap_or_default()));

            let mut counts = BTreeMap::<_, u64>::new();
            for reason in
                state.tasks_of_service(service.id).filter_map(|task| waiting_reason(task, now))
            {
                *counts.entry(reason).or_default() += 1;
            }
            waiting.extend(
                counts.into_iter().map(|(reason, count)| (labels(service, Some(reason)), count)),
            );
        }

        out.add_gauges("service_desired_tasks", "Tasks that a service should run", desired);
        out.add_gauges("service_running_tasks", "Tasks of a service that run", running);
        out.add_gauges(
            "service_waiting_tasks",
            "Tasks of a service that do not run yet, by reason",
            waiting,
        );
        out.add_counters(
            "service_restarts",
            "Tasks that ended by themselves and were replaced or restarted in place",
            restarted,
        );
    }
}

fn add_host_access(out: &mut Exposition, state: &State) {
    let mut devices = BTreeMap::from(["free", "used", "missing"].map(|status| (status, 0_u64)));
    let ready = state.nodes().filter(|node| node.api.status.state == NodeState::Ready);
    for device in ready.flat_map(|node| device_statuses(state, node)) {
        let status = match (device.missing, device.task.is_empty()) {
            (true, _) => "missing",
            (false, true) => "free",
            (false, false) => "used",
        };
        *devices.entry(status).or_default() += 1;
    }

    let devices =
        devices.into_iter().map(|(status, count)| (LabelSet::new(&[("state", status)]), count));
    out.add_gauges("devices", "The counted devices of ready nodes, by state", devices);

    let count = |option: &HostOption| {
        state
            .services()
            .filter(|service| service.current.spec.labels.contains_key(option.label()))
            .count()
    };
    let services = HostOption::ALL
        .iter()
        .map(|option| (LabelSet::new(&[("option", option.as_str())]), count(option)));
    out.add_gauges("host_access_services", "Services with host access, by option", services);
}

fn add_cluster(out: &mut Exposition, store: &Store) {
    let state = store.state();
    let peers = store.peers();

    let voters = peers.iter().filter(|peer| peer.voter);
    out.add_gauge("raft_voters", "Managers that vote", voters.clone().count());
    out.add_gauge(
        "raft_reachable_voters",
        "Voters that the leader reaches",
        voters.filter(|peer| peer.reachable != Some(false)).count(),
    );

    let count_nodes =
        |of: &NodeState| state.nodes().filter(|node| node.api.status.state == *of).count();
    out.add_gauges(
        "nodes",
        "Nodes by state",
        NodeState::ALL.iter().map(|of| (LabelSet::new(&[("state", of.as_str())]), count_nodes(of))),
    );

    let moves = rebalance_status(&state).moves;
    let count_moves = |of: &TaskMoveState| {
        (
            LabelSet::new(&[("state", of.as_str())]),
            moves.iter().filter(|entry| entry.state == *of).count(),
        )
    };
    out.add_gauges(
        "rebalance_moves",
        "Moves of the last rebalance by state",
        TaskMoveState::ALL.iter().map(count_moves),
    );

    let backup = state
        .cluster()
        .and_then(|cluster| cluster.backed_up_at)
        .map_or(0, |at| at.since(Timestamp::from_nanos(0)).as_secs());
    out.add_gauge(
        "last_backup_timestamp_seconds",
        "The Unix time of the last saved backup, or zero",
        backup,
    );
}
