//! Builds test objects whose ids derive from small numbers.

use std::{collections::BTreeMap, sync::Arc};
use swarm_state::{Batch, Change, Cluster, Key, Node, Object, Service, State, Task};
use swarm_types::*;

pub(crate) trait Numbered {
    fn numbered(bytes: [u8; 16]) -> Self;
}

macro_rules! numbered {
    ($($id:ty),+) => { $(impl Numbered for $id { fn numbered(bytes: [u8; 16]) -> Self { <$id>::from_random(bytes) } })+ };
}
numbered!(NodeId, ServiceId, TaskId, SpecId, NetworkId, SecretId, ConfigId);

pub(crate) fn id<T: Numbered>(number: u8) -> T {
    T::numbered([number; 16])
}

pub(crate) fn batch(by: Actor, changes: Vec<Change>) -> Batch {
    Batch { by, guards: vec![], changes }
}

pub(crate) fn version_of(state: &State, key: Key) -> Version {
    state.version(key).unwrap_or_default()
}

pub(crate) fn node(number: u8) -> Node {
    swarm_fixtures::node(
        id(number),
        &format!("n{number}"),
        NodeState::Unknown,
        Timestamp::from_nanos(1),
    )
}

pub(crate) fn spec(number: u8, service_name: &str) -> SharedSpec {
    SharedSpec {
        service_id: Some(id(1)),
        service_name: service_name.to_owned(),
        ..swarm_fixtures::spec(id(number))
    }
}

pub(crate) fn payload<Id: Numbered>(number: u8, name: &str) -> PayloadObject<Id> {
    PayloadObject {
        id: id(number),
        version: Version::default(),
        created_at: Timestamp::from_nanos(1),
        updated_at: Timestamp::from_nanos(1),
        spec: PayloadSpec {
            name: name.to_owned(),
            data: vec![number; 3].into(),
            ..PayloadSpec::default()
        },
    }
}

pub(crate) fn service(number: u8, name: &str, template: SpecId) -> Service {
    swarm_fixtures::service(id(number), name, template, Timestamp::from_nanos(1))
}

pub(crate) fn task(number: u8, service: ServiceId, spec: SpecId) -> Task {
    swarm_fixtures::task(id(number), spec, Timestamp::from_nanos(1)).with(|task| {
        task.service_id = Some(service);
        task.slot = u64::from(number);
    })
}

pub(crate) fn cluster() -> Cluster {
    let api = Swarm {
        join_tokens: Some(JoinTokens { worker: "worker".into(), manager: "manager".into() }),
        ..swarm_fixtures::swarm(ClusterId::from_random([1; 16]), Timestamp::from_nanos(1))
    };
    Cluster {
        removed_nodes: BTreeMap::from([(id(9), Timestamp::from_nanos(5))]),
        ..Cluster::new(api, "key".into())
    }
}

/// A state with a node, a service `web` and its template, and a task of it on the node, all at
/// index 1.
pub(crate) struct Fixture {
    pub(crate) state: State,
    pub(crate) node: NodeId,
    pub(crate) service: ServiceId,
    pub(crate) spec: SpecId,
    pub(crate) task: TaskId,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let mut state = State::default();
        let node_id = id(1);
        let web = id(1);
        let first = id(1);
        let changes = vec![
            Change::create(Object::Node(Arc::new(node(1)))),
            Change::create(Object::Spec(Arc::new(spec(1, "web")))),
            Change::create(Object::Service(Arc::new(service(1, "web", first)))),
            Change::create(Object::Task(Arc::new(
                task(1, web, first).with(|task| task.node_id = Some(node_id)),
            ))),
        ];
        let applied = state.apply(1, vec![batch(Actor::Operator, changes)]);
        assert_eq!(applied.results, [Ok(Version { index: 1 })]);
        Self { state, node: node_id, service: web, spec: first, task: id(1) }
    }
}
