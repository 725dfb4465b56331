//! Collects what `manager/core/health` needs beside the state, for the doctor, the web UI, the
//! metrics and the alerts.

use crate::{
    LeaderFaults, LeaderStatus,
    checks::{check_exposure, check_quorum, check_root, merge_adoption},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use swarm_access::{Principal, View};
use swarm_deploy::DefaultRollbacks;
use swarm_health::{Kind, NodeChecks, Observations, Problem, StartTimes, Tally, find_problems};
use swarm_nodes::reports::FindingsCache;
use swarm_routes::{check_proxy, visible_routes};
use swarm_state::{Node, State};
use swarm_store::{Peer, Store};
use swarm_types::{
    Finding, NodeState, Timestamp,
    access::{Rights, UserRole},
    routes::RouteList,
};

/// What this manager knows about problems beside the state. Clones share their values.
#[derive(Clone)]
pub struct ProblemSources {
    store: Store,
    status: LeaderStatus,
    findings: Arc<FindingsCache>,
    /// The faults of the leader when this follower last asked.
    reported_faults: Arc<Mutex<LeaderFaults>>,
    problem_starts: Arc<Mutex<StartTimes>>,
}

impl ProblemSources {
    pub fn new(store: Store, status: LeaderStatus, findings: FindingsCache) -> Self {
        Self {
            store,
            status,
            findings: Arc::new(findings),
            reported_faults: Arc::default(),
            problem_starts: Arc::default(),
        }
    }

    /// Keeps the response of the leader, which counts while this manager follows.
    pub fn record_leader_faults(&self, faults: LeaderFaults) {
        *self.reported_faults.lock().expect("the lock is not poisoned") = faults;
    }
}

/// The passes over the whole view that the problems share with the other summaries.
pub struct ClusterSurvey {
    pub now: Timestamp,
    pub peers: Vec<Peer>,
    pub tally: Tally,
    pub routes: RouteList,
}

impl ClusterSurvey {
    pub fn new(view: &View, peers: Vec<Peer>) -> Self {
        let now = crate::now();
        Self { now, peers, tally: Tally::new(view, now), routes: visible_routes(view, now) }
    }

    /// Uses the last findings of the nodes, except where the state has newer facts. The nodes run
    /// their checks only for the API port and for alerts.
    pub fn list_problems(&self, sources: &ProblemSources, view: &View) -> Vec<Problem> {
        let is_responsive =
            |node: &Node| node.api.status.state == NodeState::Ready && !node.is_unresponsive();
        let is_current = |finding: &&Finding| match finding.check.as_str() {
            "node" | "quorum" | "session" => false,
            "manager-path" if self.peers.iter().any(|peer| peer.reachable == Some(false)) => false,
            _ => finding
                .node_id
                .and_then(|id| view.state.node(id))
                .is_some_and(|node| is_responsive(node)),
        };

        let has_readers =
            view.state.api_port().is_some() || view.state.alerts().shortest_wait().is_some();
        let mut findings: Vec<Finding> = if view.principal.is_cluster_admin() && has_readers {
            sources.findings.current().iter().filter(is_current).cloned().collect()
        } else {
            Vec::new()
        };

        self.evaluate(sources, view, &mut findings)
    }

    /// Adds the checks of the managers to the `findings` of the nodes.
    pub fn evaluate(
        &self,
        sources: &ProblemSources,
        view: &View,
        findings: &mut Vec<Finding>,
    ) -> Vec<Problem> {
        let Self { now, ref peers, ref tally, ref routes } = *self;
        findings.extend(check_quorum(&view.state, peers));
        findings.push(check_exposure(&view.state));
        findings.extend(check_proxy(&view.state, routes));
        if let Some(cluster) = view.state.cluster() {
            findings.push(check_root(&cluster.api.tls_info.trust_root, now));
            merge_adoption(findings, &cluster.api.spec.labels);
        }

        let is_leader = sources.store.leadership().borrow().is_own();
        let LeaderFaults {
            controllers,
            sso,
            ref login_failures,
            ref autoscale_obstacles,
            ref slow_backups,
        } = if is_leader {
            sources.status.observe_faults(&view.state)
        } else {
            sources.reported_faults.lock().expect("the lock is not poisoned").clone()
        };
        findings.extend(controllers);
        findings.extend(sso);

        let observations = Observations {
            view,
            now,
            tally,
            routes,
            findings,
            login_failures,
            autoscale_obstacles,
            slow_backups,
            rollbacks: &DefaultRollbacks,
        };
        let mut problems = find_problems(&observations);
        sources
            .problem_starts
            .lock()
            .expect("the lock is not poisoned")
            .backdate(&mut problems, now);
        problems
    }
}

/// Returns the problems of an admin. Those of workloads have the texts of a viewer, which quote no
/// environment and no output.
pub fn survey_for_alerts(sources: &ProblemSources, state: &State) -> (Vec<Problem>, NodeChecks) {
    let checks = sources.findings.describe();
    if state.alerts().shortest_wait().is_none() {
        return (Vec::new(), checks);
    }

    let mut view = View { state: state.clone(), principal: Principal::local() };
    let survey = ClusterSurvey::new(&view, sources.store.peers());
    let mut problems = survey.list_problems(sources, &view);

    let is_of_workload =
        |problem: &Problem| problem.object.as_ref().is_some_and(|object| object.kind != Kind::Node);
    if problems.iter().any(is_of_workload) {
        view.principal.rights =
            Rights { role: UserRole::Viewer, cluster: true, ..Rights::default() };
        let of_viewer = survey.list_problems(sources, &view).into_iter().filter(is_of_workload);
        let mut redacted: BTreeMap<_, _> =
            of_viewer.map(|problem| (problem.key.clone(), problem)).collect();
        problems = problems
            .into_iter()
            .map(|problem| redacted.remove(&problem.key).unwrap_or(problem))
            .collect();
    }

    (problems, checks)
}
