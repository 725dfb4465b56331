//! Caches the failed checks of the nodes. Only a read starts a refresh, so the nodes run no checks
//! without a reader.
//!
//! In a refresh, each node opens a TLS connection to each manager and probes the other nodes. So
//! the pauses grow with the cluster.

use crate::relay::{Diagnose, Nodes, Selection};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_health::NodeChecks;
use swarm_protocol::DiagnoseRequest;
use swarm_state::{Node, State, Table};
use swarm_store::Store;
use swarm_types::{
    Finding, NodeDiagnosis, NodeId, NodeState, Severity, limits::truncate_status_text,
};
use tokio::time::Instant;

/// The pauses between two refreshes in a small cluster.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_secs(3);
const PAUSE_WITH_FINDINGS: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_secs(60);
/// A node may cost a manager 3 ms per refresh before the refreshes take one percent of a core.
const PAUSE_PER_NODE: Duration = Duration::from_millis(300);
/// Further findings are dropped, warnings first.
const FINDINGS_PER_NODE_MAX: usize = 10;

pub struct FindingsCache {
    store: Store,
    relay: Nodes,
    cached: Mutex<CachedFindings>,
}

#[derive(Default)]
struct CachedFindings {
    findings: Arc<[Finding]>,
    /// The nodes at the start of the refresh that returned the findings.
    nodes: Vec<Arc<Node>>,
    /// The version of the node table that `nodes` was last compared with.
    compared_at: Option<u64>,
    has_changed_nodes: bool,
    refreshed_at: Option<Instant>,
    is_refreshing: bool,
}

impl FindingsCache {
    pub fn new(store: Store, relay: Nodes) -> Self {
        Self { store, relay, cached: Mutex::default() }
    }

    /// Returns the same allocation until the findings change. Starts a refresh in the background if
    /// one is due.
    pub fn current(self: &Arc<Self>) -> Arc<[Finding]> {
        let mut cached = self.cached.lock().expect("the lock is not poisoned");
        let state = self.store.state();
        cached.drop_outdated(&state);

        if cached.is_refresh_due(&state) {
            cached.is_refreshing = true;
            tokio::spawn(Arc::clone(self).refresh(state.nodes().cloned().collect()));
        }

        Arc::clone(&cached.findings)
    }

    pub fn describe(&self) -> NodeChecks {
        let state = self.store.state();
        let has_results =
            self.cached.lock().expect("the lock is not poisoned").has_recent_results(&state);
        NodeChecks { has_results, pause: stretch(Duration::ZERO, &state) }
    }

    async fn refresh(self: Arc<Self>, nodes: Vec<Arc<Node>>) {
        let diagnoses = self.relay.ask::<Diagnose>(Selection::All, &DiagnoseRequest::CHECKS).await;
        let findings = select_findings(&nodes, diagnoses.by_node);
        let refreshed = CachedFindings {
            findings,
            nodes,
            refreshed_at: Some(Instant::now()),
            ..CachedFindings::default()
        };

        *self.cached.lock().expect("the lock is not poisoned") = refreshed;
    }
}

impl CachedFindings {
    fn is_refresh_due(&self, state: &State) -> bool {
        let pause = match &*self.findings {
            _ if self.has_changed_nodes => PAUSE_AFTER_CHANGE,
            [] => PAUSE,
            _ => PAUSE_WITH_FINDINGS,
        };

        // A channel with a short wait needs results as fast.
        let pause = state
            .alerts()
            .shortest_wait()
            .map_or(pause, |wait| pause.min(wait.max(PAUSE_AFTER_CHANGE)));

        !self.is_refreshing
            && self.refreshed_at.is_none_or(|at| at.elapsed() >= stretch(pause, state))
    }

    fn has_recent_results(&self, state: &State) -> bool {
        self.refreshed_at.is_some_and(|at| at.elapsed() <= 2 * stretch(PAUSE, state))
    }

    /// Drops the findings from before a time without readers, and those that a change of a node may
    /// have resolved.
    fn drop_outdated(&mut self, state: &State) {
        if !self.has_recent_results(state) {
            self.retain(|_| false);
        }

        let version = state.changed(Table::Nodes);
        if self.compared_at.replace(version) == Some(version) {
            return;
        }

        let has_changed = |old: &&Arc<Node>| {
            state.node(old.id()).is_none_or(|new| {
                new.api.status != old.api.status
                    || new.state_since != old.state_since
                    || new.role != old.role
            })
        };
        let changed: BTreeMap<_, _> = self
            .nodes
            .iter()
            .filter(has_changed)
            .map(|node| (Some(node.id()), Arc::clone(node)))
            .collect();
        let has_changed_manager = changed.values().any(|node| node.manager_addr.is_some());
        self.has_changed_nodes |= !changed.is_empty() || self.nodes.len() != state.node_count();

        self.retain(|finding| {
            let is_of_changed_node = changed.contains_key(&finding.node_id);
            let is_outdated_path = has_changed_manager && finding.check == Finding::MANAGER_PATH;
            !is_of_changed_node && !is_outdated_path
        });
    }

    fn retain(&mut self, keep: impl Fn(&Finding) -> bool) {
        if !self.findings.iter().all(&keep) {
            self.findings = self.findings.iter().filter(|finding| keep(finding)).cloned().collect();
        }
    }
}

fn stretch(pause: Duration, state: &State) -> Duration {
    pause.max(PAUSE_PER_NODE * u32::try_from(state.node_count()).unwrap_or(u32::MAX))
}

/// Omits the failed connections to a manager whose node is down, because every node would repeat
/// that problem.
fn select_findings(
    nodes: &[Arc<Node>],
    mut diagnoses: BTreeMap<NodeId, NodeDiagnosis>,
) -> Arc<[Finding]> {
    let (ready, down): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.api.status.state == NodeState::Ready);
    let down_addrs: Vec<_> = down.iter().filter_map(|node| node.manager_addr.as_deref()).collect();
    let is_repeated = |finding: &Finding| {
        finding.check == Finding::MANAGER_PATH
            && down_addrs.contains(&finding.manager_addr.as_str())
    };

    let mut selected = Vec::new();
    for node in ready {
        let mut findings = diagnoses.remove(&node.id()).unwrap_or_default().findings;
        findings.retain(|finding| finding.severity != Severity::Ok && !is_repeated(finding));
        findings.sort_by_key(|finding| Reverse(finding.severity));

        for mut finding in findings.into_iter().take(FINDINGS_PER_NODE_MAX) {
            truncate_status_text(&mut finding.check);
            truncate_status_text(&mut finding.message);
            truncate_status_text(&mut finding.advice);
            truncate_status_text(&mut finding.manager_addr);
            selected.push(finding.on_node(Some(node.id()), &node.api.description.hostname));
        }
    }

    selected.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::BoxFuture;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use swarm_state::{Batch, Change, Object};
    use swarm_store::{sessions::OwnSessions, testing::LocalLog};
    use swarm_types::{Actor, Timestamp};
    use tokio::time::sleep;

    fn node(number: u8, state: NodeState) -> Node {
        swarm_fixtures::node(
            NodeId::from_random([number; 16]),
            &format!("n{number}"),
            state,
            Timestamp::from_nanos(1),
        )
    }

    fn diagnosis(findings: Vec<Finding>) -> NodeDiagnosis {
        NodeDiagnosis {
            node_id: Some(NodeId::from_random([1; 16])),
            findings,
            ..NodeDiagnosis::default()
        }
    }

    static RUNS: AtomicUsize = AtomicUsize::new(0);

    struct FullDisk;

    impl OwnSessions for FullDisk {
        fn diagnose(&self, _: DiagnoseRequest) -> BoxFuture<'_, Vec<NodeDiagnosis>> {
            RUNS.fetch_add(1, Relaxed);
            let findings = vec![Finding::ok("nft", ""), Finding::warning("disk", "full", "")];
            Box::pin(async { vec![diagnosis(findings)] })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_checks_run_only_for_a_reader_and_again_after_a_node_changes() {
        let (store, _log, _leadership) = LocalLog::store(State::default());
        let put = async |mut node: Node| {
            node.api.version =
                store.state().node(node.id()).map(|stored| stored.api.version).unwrap_or_default();
            let changes = vec![Change::update(Object::Node(Arc::new(node)))];
            store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await.unwrap();
        };
        put(node(1, NodeState::Ready)).await;
        let relay = Nodes::of_single_manager(&store, Arc::new(FullDisk));
        let cache = Arc::new(FindingsCache::new(store.clone(), relay));
        let read_and_wait = async |pause| {
            let findings = cache.current();
            assert!(Arc::ptr_eq(&findings, &cache.current()));
            sleep(pause).await;
            (findings.len(), RUNS.load(Relaxed))
        };
        assert_eq!(read_and_wait(PAUSE_AFTER_CHANGE).await, (0, 1));
        assert_eq!(read_and_wait(10 * PAUSE).await, (1, 1));
        assert_eq!(read_and_wait(PAUSE_WITH_FINDINGS).await, (0, 2), "the findings have expired");
        assert_eq!(read_and_wait(PAUSE_AFTER_CHANGE).await, (1, 3));
        put(node(1, NodeState::Down)).await;
        assert_eq!(read_and_wait(PAUSE_AFTER_CHANGE).await, (0, 4));
    }

    #[test]
    fn a_node_has_few_findings_and_only_under_its_own_name() {
        let nodes = [
            node(1, NodeState::Ready),
            Node { manager_addr: Some("n2:2377".into()), ..node(2, NodeState::Down) },
        ]
        .map(Arc::new);
        let mut findings = vec![Finding::warning("disk", "low", ""); 50];
        findings.push(Finding {
            manager_addr: "n2:2377".to_owned(),
            ..Finding::error(Finding::MANAGER_PATH, "no response", "")
        });
        findings.push(Finding::error("engine", "stopped", "").on_node(Some(nodes[1].id()), "n2"));
        let selected = select_findings(&nodes, [(nodes[0].id(), diagnosis(findings))].into());
        assert_eq!(
            (selected.len(), &*selected[0].check, &*selected[0].hostname),
            (FINDINGS_PER_NODE_MAX, "engine", "n1")
        );
    }
}
