//! Tests the ports on which a node expects its tasks to listen.

use super::*;
use swarm_planner::commands::{new_service, update_service};
use swarm_state::Cluster;
use swarm_types::{ClusterId, ROUTE_LABEL, ServiceSpec};

/// The session of node 1 in a cluster with the service `web`.
struct RoutedService {
    world: World,
    sent: SentAssignments,
    /// The routed ports in the last rule that the node has received for each task.
    ports: BTreeMap<TaskId, Vec<u16>>,
}

fn web(image: &str, port: u16) -> ServiceSpec {
    let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
    spec.task_template.container_spec.get_or_insert_default().image = image.into();
    spec.labels.insert(ROUTE_LABEL.into(), format!("shop.example.com:{port}"));
    spec
}

impl RoutedService {
    /// The route leads to port 81, and task 1 runs.
    fn new(has_proxy: bool) -> Self {
        let now = Timestamp::default();
        let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), now);
        swarm.spec.proxy.get_or_insert_default().enabled = has_proxy;
        let cluster = Object::Cluster(Arc::new(Cluster::new(swarm, String::new())));
        let host = Object::Node(Arc::new(swarm_fixtures::ready_node(node(1), "n1", now)));
        let mut world = World::default();
        world.put(Actor::Operator, vec![cluster, host]);

        let mut service = Self { world, sent: SentAssignments::default(), ports: BTreeMap::new() };
        service.write(new_service(web("web:1", 81), now, &mut || [1_u8; 16]).1);
        service.add_task(1);
        service
    }

    fn write(&mut self, changes: Vec<Change>) {
        let objects = changes.into_iter().filter_map(|change| match change {
            Change::Put { object, .. } => Some(object),
            _ => None,
        });
        self.world.put(Actor::Operator, objects.collect());
    }

    fn update(&mut self, spec: ServiceSpec) {
        let service = self.world.state.service_named("web").expect("it is stored");
        let changes = update_service(service, spec, Timestamp::default(), &mut || [2_u8; 16]);
        self.write(changes);
    }

    /// Adds a running task with the current spec.
    fn add_task(&mut self, number: u8) {
        let service = self.world.state.service_named("web").expect("it is stored");
        let mut added = task(number, 1, 0, TaskState::Running);
        added.service_id = Some(service.id);
        added.spec = service.current.template;
        added.slot = number.into();

        self.world.put(Actor::Planner, vec![Object::Task(Arc::new(added))]);
    }

    /// Receives the next assignment, and returns the routed ports of the tasks with these numbers.
    fn receive<const N: usize>(&mut self, numbers: [u8; N]) -> [Vec<u16>; N] {
        let World { state, journal } = &mut self.world;
        let update = self.sent.network_update(journal, state, node(1));
        let assignment = self.sent.assign(state, node(1), update).expect("something has changed");

        for task in &assignment.tasks {
            let rule = task.port_rule.as_ref().expect("the task is no member and no job");
            self.ports.insert(task.id, rule.routed.iter().copied().collect());
        }
        numbers.map(|number| self.ports[&TaskId::from_random([number; 16])].clone())
    }
}

#[test]
fn a_task_needs_a_routed_port_only_while_the_proxy_is_on() {
    for (has_proxy, expected) in [(true, vec![81]), (false, Vec::new())] {
        let mut service = RoutedService::new(has_proxy);

        let [ports] = service.receive([1]);

        assert_eq!(ports, expected);
    }
}

#[test]
fn a_new_route_applies_to_a_running_task() {
    let mut service = RoutedService::new(true);
    service.receive([1]);

    service.update(web("web:1", 82));

    assert_eq!(service.receive([1]), [[82]]);
}

#[test]
fn an_outdated_task_that_is_ready_needs_no_new_port() {
    let mut service = RoutedService::new(true);
    service.receive([1]);

    service.update(web("web:2", 82));
    service.add_task(2);

    assert_eq!(service.receive([1, 2]), [vec![], vec![82]]);
}

#[test]
fn a_route_in_the_labels_of_another_service_applies_at_once() {
    let mut service = RoutedService::new(true);
    let mut backend = web("web:1", 81);
    backend.labels.insert("traefik.http.services.api.loadbalancer.server.port".into(), "90".into());
    service.update(backend);
    assert_eq!(service.receive([1]), [[81]]);

    let mut front = ServiceSpec { name: "front".into(), ..web("front:1", 80) };
    front.labels.remove(ROUTE_LABEL);
    front.labels.insert("traefik.http.routers.api.rule".into(), "Host(`api.example.com`)".into());
    front.labels.insert("traefik.http.routers.api.service".into(), "api".into());
    service.write(new_service(front, Timestamp::default(), &mut || [3_u8; 16]).1);

    assert_eq!(service.receive([1]), [[81, 90]]);
}
