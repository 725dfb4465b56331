//! Lists the tasks of each service, and chooses one for a request.
//!
//! Invariant: a task is leased and retired under the table's lock, so a retired task gets no
//! further request.

use super::{
    canary::CanarySplit,
    task::{POOL_IDLE_MAX, Task, TaskLease},
};
use crate::locks::RwLock;
use std::{
    collections::{BTreeSet, HashMap},
    convert::Infallible,
    net::SocketAddrV4,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use swarm_protocol::proxy::{
    AVOIDANCE_LEASE, HOLD_MAX, MapDelta, Readiness, RoutedCanary, RoutedTask,
};
use swarm_routing::Backend;
use swarm_types::{ServiceId, TaskId, canary::CanaryCounts};
use tokio::sync::Notify;

/// The time that a retired task gets for its requests before the update is acknowledged. The task's
/// agent waits longer, but it cannot see a request that has not connected yet.
const DRAIN_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct TaskTable {
    entries: RwLock<Entries>,
    pub(super) changed: Notify,
}

#[derive(Default)]
struct Entries {
    listed: HashMap<TaskId, Arc<RoutedTask>>,
    services: HashMap<ServiceId, ServiceTasks>,
    canaries: HashMap<ServiceId, CanarySplit>,
    hold_ends: HashMap<ServiceId, Instant>,
    /// The retired tasks with the ends of their drains.
    draining: Vec<(Arc<Task>, Instant)>,
}

#[derive(Default)]
struct ServiceTasks {
    in_service: Vec<Arc<Task>>,
    turn: AtomicUsize,
}

/// The tasks that may serve one request.
pub(super) struct Selector<'a> {
    pub backends: &'a [Backend],
    pub cookie: Option<&'a [u8]>,
    /// These tasks have failed this request, and are its last choice.
    pub failed: Vec<TaskId>,
}

impl Selector<'_> {
    pub(super) fn sticks_to(&self, task: &Task) -> bool {
        self.cookie == Some(task.cookie.as_bytes())
    }
}

impl TaskTable {
    /// Calls `publish_routes` while no request can choose a task, so that a new route finds its
    /// tasks.
    pub(crate) fn apply(
        &self,
        delta: MapDelta<TaskId, Arc<RoutedTask>>,
        canaries: MapDelta<ServiceId, Arc<RoutedCanary>>,
        holds: MapDelta<ServiceId, Duration>,
        publish_routes: impl FnOnce(),
    ) {
        let now = Instant::now();
        let mut entries = self.entries.write();
        publish_routes();

        let identity = |task: &Arc<RoutedTask>| {
            (task.service, task.address, task.is_encrypted, task.readiness)
        };
        for (id, task) in delta {
            if entries.listed.get(&id).map(identity) != task.as_ref().map(identity) {
                entries.remove(id, now);
                if let Some(task) = task {
                    entries.insert(id, task, now);
                }
            }
        }

        for (service, config) in canaries {
            let previous = entries.canaries.remove(&service);
            if let Some(config) = config {
                entries.canaries.insert(service, CanarySplit::new(config, previous, now));
            }
        }

        for (service, limit) in holds {
            match limit {
                Some(limit) => entries.hold_ends.insert(service, now + limit),
                None => entries.hold_ends.remove(&service),
            };
        }

        drop(entries);
        self.changed.notify_waiters();
    }

    pub(crate) fn mark_unreachable(&self, tasks: &BTreeSet<TaskId>) {
        let end = Instant::now() + AVOIDANCE_LEASE;
        for task in self.entries.read().services.values().flat_map(|service| &service.in_service) {
            task.set_unreachable_until(tasks.contains(&task.id).then_some(end));
        }
    }

    pub(crate) fn canary_counts(&self) -> Vec<(ServiceId, CanaryCounts)> {
        self.entries
            .read()
            .canaries
            .iter()
            .map(|(service, split)| (*service, split.counts()))
            .collect()
    }

    /// The future ends when the tasks that are retired at the call have answered their requests, or
    /// have had their time.
    pub(crate) fn wait_for_retired(&self) -> impl Future<Output = ()> + use<> {
        let draining = self.entries.read().draining.clone();
        async move {
            for (task, deadline) in draining {
                tokio::select! {
                    () = task.wait_until_drained() => {}
                    () = tokio::time::sleep_until(deadline.into()) => {}
                }
            }
        }
    }

    /// Closes idle connections, and forgets the services without tasks.
    pub(crate) async fn expire_periodically(&self) -> Infallible {
        loop {
            tokio::time::sleep(POOL_IDLE_MAX).await;

            for task in
                self.entries.read().services.values().flat_map(|service| &service.in_service)
            {
                task.close_connections_idle_for(POOL_IDLE_MAX);
            }

            let now = Instant::now();
            let mut entries = self.entries.write();
            entries.draining.retain(|(_, deadline)| now < *deadline);
            entries.services.retain(|_, service| !service.in_service.is_empty());
        }
    }

    /// Chooses the task of the cookie, or else the next in turn. A task with a recent failure is
    /// chosen only if no other remains.
    pub(super) fn choose(
        &self,
        selector: &Selector<'_>,
        excluded: &[SocketAddrV4],
        now: Instant,
    ) -> Option<TaskLease> {
        let entries = self.entries.read();
        let services: smallvec::SmallVec<_, 2> = entries.services_of(selector.backends).collect();
        let count = services.iter().map(|(service, _)| service.in_service.len()).sum();
        let turn = &services.first()?.0.turn;
        let start = turn.fetch_add(1, Relaxed).checked_rem(count)?;
        let tasks = services
            .iter()
            .flat_map(|(service, port)| service.in_service.iter().map(|task| (task, *port)));
        let in_turn = tasks.clone().skip(start).chain(tasks.take(start));

        // Avoided tasks lose their turns. Otherwise the task after them would get all their
        // requests.
        let avoided_count = in_turn.clone().take_while(|(task, _)| task.is_avoided(now)).count();
        turn.fetch_add(avoided_count, Relaxed);

        let allowed = in_turn
            .filter(|(task, port)| !excluded.contains(&SocketAddrV4::new(task.address, *port)));
        let untried = allowed.clone().filter(|(task, _)| !selector.failed.contains(&task.id));
        let sticky = if selector.cookie.is_some() {
            untried.clone().find(|(task, _)| selector.sticks_to(task) && !task.is_unreachable(now))
        } else {
            None
        };
        let preferred = sticky.or_else(|| untried.clone().find(|(task, _)| !task.is_avoided(now)));
        let (task, port) = preferred.or_else(|| untried.chain(allowed).next())?;

        let Some((split, siblings)) = entries.split_of(task.service) else {
            return Some(task.lease(port, None));
        };

        // The turn has chosen the service, and the share chooses among its tasks.
        let is_tried = |task: &Task| {
            excluded.contains(&SocketAddrV4::new(task.address, port))
                || selector.failed.contains(&task.id)
        };
        let usable = siblings.iter().filter(|task| !is_tried(task) && !task.is_avoided(now));
        let is_repeated = !excluded.is_empty() || !selector.failed.is_empty();
        let task =
            if sticky.is_some() { task } else { split.choose(usable, is_repeated).unwrap_or(task) };

        let group = split.group(split.is_canary(task));
        Some(task.lease(port, Some(Arc::clone(group))))
    }

    /// Whether the backend has tasks, and each of them has refused its last connect.
    pub(crate) fn is_refusing(&self, backend: Backend, now: Instant) -> bool {
        let entries = self.entries.read();
        let tasks = entries.services.get(&backend.service).map(|service| &service.in_service);
        tasks.is_some_and(|tasks| {
            !tasks.is_empty() && tasks.iter().all(|task| task.is_refusing(backend.port, now))
        })
    }

    /// Whether a task is about to serve, so that a request without a task should wait.
    pub(super) fn expects_task(
        &self,
        backends: &[Backend],
        arrived_at: Instant,
        now: Instant,
    ) -> bool {
        let entries = self.entries.read();
        let is_held = backends.iter().any(|backend| entries.is_holding(backend.service, now));
        if is_held && now < arrived_at + HOLD_MAX {
            return true;
        }

        let mut tasks = entries.services_of(backends).flat_map(|(service, _)| &service.in_service);
        tasks.any(|task| task.is_starting(now))
    }
}

impl Entries {
    fn is_holding(&self, id: ServiceId, now: Instant) -> bool {
        self.hold_ends.get(&id).is_some_and(|end| now < *end)
    }

    /// Returns the split and the tasks in service, if one of them is a canary task. Both versions
    /// thus count over the same time.
    fn split_of(&self, service: ServiceId) -> Option<(&CanarySplit, &[Arc<Task>])> {
        let split = self.canaries.get(&service)?;
        let tasks = &self.services.get(&service)?.in_service;
        tasks.iter().any(|task| split.is_canary(task)).then_some((split, tasks))
    }

    fn services_of(&self, backends: &[Backend]) -> impl Iterator<Item = (&ServiceTasks, u16)> {
        backends
            .iter()
            .filter_map(|backend| Some((self.services.get(&backend.service)?, backend.port)))
    }

    fn insert(&mut self, id: TaskId, task: Arc<RoutedTask>, now: Instant) {
        if task.readiness == Readiness::InService {
            let service = self.services.entry(task.service).or_default();
            service.in_service.push(Arc::new(Task::new(id, &task, now)));
        }
        self.listed.insert(id, task);
    }

    fn remove(&mut self, id: TaskId, now: Instant) {
        let Some(service) =
            self.listed.remove(&id).and_then(|task| self.services.get_mut(&task.service))
        else {
            return;
        };

        if let Some(index) = service.in_service.iter().position(|task| task.id == id) {
            let task = service.in_service.swap_remove(index);
            task.retire();
            self.draining.push((task, now + DRAIN_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{NetworkId, NodeId};

    fn id(number: u8) -> TaskId {
        TaskId::from_random([number; 16])
    }

    fn backend() -> Backend {
        Backend { service: ServiceId::from_random([1; 16]), port: 80 }
    }

    fn routed(number: u8) -> RoutedTask {
        RoutedTask {
            service: backend().service,
            node: NodeId::from_random([number; 16]),
            network: NetworkId::from_random([1; 16]),
            address: [10, 0, 1, number].into(),
            is_encrypted: false,
            ports: [80].into(),
            readiness: Readiness::InService,
            lifecycle: Default::default(),
        }
    }

    fn table_with_tasks(count: u8) -> TaskTable {
        let table = TaskTable::default();
        table.apply(
            (1..=count).map(|number| (id(number), Some(Arc::new(routed(number))))).collect(),
            Vec::new(),
            Vec::new(),
            || (),
        );
        table
    }

    #[test]
    fn the_other_tasks_share_the_requests_of_avoided_ones_evenly() {
        let table = table_with_tasks(6);
        let now = Instant::now();
        let selector = Selector { backends: &[backend()], cookie: None, failed: Vec::new() };
        let choose_six = || [(); 6].map(|()| table.choose(&selector, &[], now).unwrap().task.id);
        table.mark_unreachable(&[1, 2, 6].map(id).into());
        assert_eq!(choose_six(), [3, 4, 5, 3, 4, 5].map(id));
        table.mark_unreachable(&(1..=6).map(id).collect());
        assert_eq!(choose_six(), [6, 1, 2, 3, 4, 5].map(id));
    }

    #[test]
    fn a_hold_needs_no_task_and_ends_at_its_limit_or_with_its_removal() {
        let table = table_with_tasks(1);
        let (service, limit) = (backend().service, Duration::from_secs(10));
        let before = Instant::now();

        table.apply(vec![(id(1), None)], Vec::new(), vec![(service, Some(limit))], || ());
        assert!(table.expects_task(&[backend()], before, before + limit / 2));
        assert!(!table.expects_task(&[backend()], before, Instant::now() + limit));

        table.apply(Vec::new(), Vec::new(), vec![(service, None)], || ());
        assert!(!table.expects_task(&[backend()], before, before));
    }

    #[test]
    fn each_request_of_a_long_hold_gets_its_own_wait() {
        let table = TaskTable::default();
        table.apply(Vec::new(), Vec::new(), vec![(backend().service, Some(HOLD_MAX * 10))], || ());

        let arrived_at = Instant::now() + HOLD_MAX * 5;

        assert!(table.expects_task(&[backend()], arrived_at, arrived_at + HOLD_MAX / 2));
        assert!(!table.expects_task(&[backend()], arrived_at, arrived_at + HOLD_MAX));
    }

    #[test]
    fn an_unreachable_task_is_the_last_choice_until_the_lease_ends() {
        let table = table_with_tasks(2);
        let now = Instant::now();
        let cookie = Task::new(id(1), &routed(1), now).cookie;
        let selector = Selector {
            backends: &[backend()],
            cookie: Some(cookie.as_bytes()),
            failed: Vec::new(),
        };
        let choose = |excluded: &[SocketAddrV4], now| {
            table.choose(&selector, excluded, now).map(|lease| lease.task.id)
        };
        table.mark_unreachable(&[id(1)].into());
        assert_eq!([choose(&[], now), choose(&[], now)], [Some(id(2)); 2]);
        assert_eq!(choose(&[SocketAddrV4::new(routed(2).address, 80)], now), Some(id(1)));
        assert_eq!(choose(&[], Instant::now() + AVOIDANCE_LEASE), Some(id(1)));
        table.mark_unreachable(&BTreeSet::new());
        assert_eq!(choose(&[], now), Some(id(1)));
    }
}
