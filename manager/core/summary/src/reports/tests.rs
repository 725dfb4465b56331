//! Tests the summaries `usage` and `volumes`.

use super::*;
use crate::Parameters;
use serde_json::{Value, json};
use swarm_access::{Principal, View};
use swarm_engine_api::Query;
use swarm_protocol::usage::{NamedVolume, RequestRates, VolumeList};
use swarm_state::{Batch, Change, Object};
use swarm_types::{Actor, Mount, MountType, STACK_LABEL, SpecId, TaskId};

/// Service N has task N1 on node 1 and task N2 on node 2. Only node 1 runs a proxy.
struct World {
    state: State,
    usage: ClusterUsage,
}

/// Each service belongs to the stack of the same name.
fn state_with(services: &[(u8, &str)]) -> State {
    let now = Timestamp::from_nanos(1);
    let mut spec = swarm_fixtures::spec(SpecId::from_random([1; 16]));
    let mount = Mount {
        kind: MountType::Volume,
        source: "data{{ .Task.Slot }}".into(),
        ..Mount::default()
    };
    spec.template.container_spec.get_or_insert_default().mounts.push(mount);
    let mut objects = vec![Object::Spec(Arc::new(spec.clone()))];
    objects.extend([1, 2].map(|n| {
        Object::Node(Arc::new(swarm_fixtures::ready_node(node(n), &format!("n{n}"), now)))
    }));
    for &(number, name) in services {
        let id = ServiceId::from_random([number; 16]);
        let mut service = swarm_fixtures::service(id, name, spec.id, now);
        Arc::make_mut(&mut service.current.spec).labels.insert(STACK_LABEL.into(), name.into());
        objects.push(Object::Service(Arc::new(service)));
        objects.extend([1, 2].map(|n| {
            let new =
                swarm_fixtures::task(TaskId::from_random([number * 10 + n; 16]), spec.id, now);
            Object::Task(Arc::new(new.with(|task| {
                task.service_id = Some(id);
                task.node_id = Some(node(n));
                task.slot = n.into();
            })))
        }));
    }
    let mut state = State::default();
    state.apply(
        1,
        vec![Batch {
            by: Actor::Operator,
            guards: vec![],
            changes: objects.into_iter().map(Change::update).collect(),
        }],
    );
    state
}

fn node(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

/// Every report has two requests and one error per second for service 1.
fn report(number: u8, tasks: &[(u8, u64)]) -> NodeReport {
    let usage = |value| ResourceUsage { nano_cpus: value, memory_bytes: value };
    let report = UsageReport {
        is_selection: false,
        has_requests: true,
        host: Some(usage(900)),
        disk: None,
        canaries: Vec::new(),
        tasks: tasks
            .iter()
            .map(|&(task, value)| (TaskId::from_random([task; 16]), usage(value)))
            .collect(),
        requests: vec![(
            ServiceId::from_random([1; 16]),
            RequestRates { requests_per_minute: 120, errors_per_minute: 60 },
        )],
    };
    NodeReport { node: node(number), age: Duration::ZERO, usage: Arc::new(report), volumes: None }
}

impl World {
    fn new() -> Self {
        Self { state: state_with(&[(1, "shop"), (2, "blog")]), usage: ClusterUsage::default() }
    }

    fn record(&mut self, seconds: i64, reports: &[NodeReport]) {
        self.usage.record(
            &self.state,
            Timestamp::from_nanos(seconds * 1_000_000_000),
            reports.to_vec(),
            |n| n.id() == node(1),
        );
    }

    fn view(&self, stack: Option<&str>) -> View {
        let mut principal = Principal::local();
        principal.rights.cluster = stack.is_none();
        principal.rights.stacks.extend(stack.map(str::to_owned));
        View { state: self.state.clone(), principal }
    }

    fn samples(&self, stack: Option<&str>, query: &str) -> Value {
        let summary = self.usage.history.summarize(&self.view(stack), &parameters(query));
        summary.map_or_else(
            |error| json!(error.to_string()),
            |summary| json!(summary)["Samples"].take(),
        )
    }

    fn cpu(&self, query: &str) -> Vec<(u64, u64)> {
        let samples: BTreeMap<u64, Value> =
            serde_json::from_value(self.samples(None, query)).unwrap();
        samples.into_iter().map(|(time, sample)| (time, sample[0].as_u64().unwrap())).collect()
    }

    fn volumes(&self, stack: Option<&str>, query: &str) -> Value {
        json!(self.usage.volumes.summarize(&self.view(stack), &parameters(query)).unwrap())
    }
}

fn parameters(query: &str) -> Parameters {
    Parameters::parse(Query::parse(query)).unwrap()
}

#[test]
fn late_reports_cause_no_dips_and_missing_reports_cause_gaps() {
    let mut world = World::new();
    let reports = [report(1, &[(11, 1)]), report(2, &[(12, 2)])];
    world.record(102, &reports);
    world.record(112, &reports[..1]);
    world.record(
        123,
        &[reports[1].clone(), NodeReport { age: Duration::from_secs(9), ..report(2, &[(12, 50)]) }],
    );
    world.record(162, &[NodeReport { age: Duration::from_secs(50), ..reports[0].clone() }]);
    assert_eq!(*world.usage.latest, LatestUsage::default());
    world.record(172, &reports);
    assert_eq!(world.cpu("service=shop"), [(100, 3), (110, 3), (120, 3), (170, 3)]);
}

#[test]
fn a_node_reports_only_its_own_tasks_and_resources() {
    let mut world = World::new();
    world.record(100, &[report(2, &[(12, u64::MAX), (21, 7), (99, 7)]), report(3, &[(22, 7)])]);
    assert_eq!(world.samples(None, ""), json!({"100": [4_000_000_000_u64, 8_u64 << 30, 0.0, 0.0]}));
    assert_eq!((world.usage.latest.tasks.len(), world.usage.latest.nodes.len()), (1, 1));
}

#[test]
fn a_client_sees_only_the_usage_of_its_stacks() {
    let mut world = World::new();
    world.record(100, &[report(1, &[(11, 1), (21, 4)])]);
    assert_eq!(world.samples(None, ""), json!({"100": [5, 5, 2.0, 1.0]}));
    assert_eq!(world.samples(None, "node=n1"), json!({"100": [900, 900, 2.0, 1.0]}));
    let samples = ["", "stack=shop", "node=n1", "service=shop"]
        .map(|query| world.samples(Some("blog"), query));
    assert_eq!(
        json!(samples),
        json!([{"100": [4, 4, 0.0, 0.0]}, {}, {}, "service shop not found"])
    );
}

#[test]
fn a_new_service_does_not_inherit_the_samples_of_a_removed_one() {
    let mut world = World::new();
    world.record(100, &[report(2, &[(22, 4)])]);
    world.state = state_with(&[(3, "wiki")]);
    world.record(110, &[report(2, &[(32, 5)])]);
    assert_eq!([world.cpu("service=wiki"), world.cpu("stack=wiki")], [[(110, 5)]; 2]);
    assert_eq!(world.cpu(""), [(100, 4), (110, 5)]);
}

#[test]
fn the_history_covers_one_hour_and_follows_a_step_of_the_clock() {
    let mut world = World::new();
    (100..500).for_each(|step| world.record(step * 10, &[report(1, &[(11, 1)])]));
    assert_eq!(world.cpu("stack=shop").len(), 360);
    world.record(50, &[report(1, &[(11, 2)])]);
    assert_eq!(world.cpu("stack=shop"), [(50, 2)]);
}

#[test]
fn volumes_are_listed_by_stack_while_their_node_reports() {
    let mut world = World::new();
    let volume = |(name, stack): (&str, &str)| NamedVolume {
        name: name.into(),
        driver: "local".into(),
        stack: stack.into(),
    };
    let volumes = [("data1", "shop"), ("data10", "blog"), ("data2", "")].map(volume).to_vec();
    let list = Arc::new(VolumeList { revision: 7, volumes, is_incomplete: false });
    world.record(100, &[NodeReport { volumes: Some(list), ..report(1, &[]) }]);
    world.record(200, &[report(1, &[])]);
    assert_eq!(world.usage.volumes.next_request().volume_revisions, [(node(1), 7)].into());
    let on_node = json!({"Kind": "node", "ID": node(1), "Name": "n1"});
    let row = json!({"Name": "data1", "Stack": "shop", "Driver": "local", "State": null, "Node": on_node, "UsedBy": {"Total": 1, "Rows": ["shop"]}});
    assert_eq!(
        world.volumes(Some("shop"), ""),
        json!({"Total": 1, "Rows": [row], "SilentNodes": 1})
    );
    assert!(world.usage.volumes.visible_names(&world.view(Some("blog"))).eq(["data10"]));
    let last = &world.volumes(None, "sort=-name")["Rows"][0];
    assert_eq!(json!([last["Name"], last["UsedBy"]["Total"]]), json!(["data10", 0]));
    assert_eq!(
        ["", "search=A1", "stack=blog", "node=n2"]
            .map(|query| world.volumes(None, query)["Total"].take()),
        [3, 2, 1, 0]
    );
    world.record(300, &[]);
    assert_eq!(world.volumes(None, ""), json!({"Total": 0, "Rows": [], "SilentNodes": 2}));
}
