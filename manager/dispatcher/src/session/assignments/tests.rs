//! Tests the secrets and fallback addresses that a node receives.

use super::*;
use crate::networks::change_journal::EntryEffect;
use swarm_state::{Batch, Change, Object};
use swarm_store::Committed;
use swarm_types::{
    Actor, ContainerSpec, PayloadObject, PayloadSpec, SecretId, SecretReference, SharedSpec,
    TaskSpec, TaskStatus, Timestamp, Version,
};

mod port_rules;

fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn secret(n: u8) -> SecretId {
    SecretId::from_random([n; 16])
}

fn spec_id(n: u8) -> SpecId {
    SpecId::from_random([n; 16])
}

/// The state with a journal of its changes.
#[derive(Default)]
struct World {
    state: State,
    journal: Journal,
}

impl World {
    fn put(&mut self, by: Actor, objects: Vec<Object>) {
        let changes = objects.into_iter().map(Change::update).collect();
        let index = self.state.applied() + 1;
        let applied = self.state.apply(index, vec![Batch { by, guards: vec![], changes }]);
        assert!(applied.results[0].is_ok(), "{applied:?}");
        let committed =
            Committed { index, events: applied.events, state: self.state.clone(), replaced: false };
        self.journal.push(&self.state, EntryEffect::of(&committed, &self.journal.tables));
    }
}

/// A template whose container gets the secret of the same number.
fn template(n: u8) -> Object {
    let reference =
        SecretReference { secret_id: secret(n).to_string(), ..SecretReference::default() };
    let container = ContainerSpec { secrets: vec![reference], ..ContainerSpec::default() };
    Object::Spec(Arc::new(SharedSpec {
        service_name: String::new(),
        template: TaskSpec { container_spec: Some(container), ..TaskSpec::default() },
        ..swarm_fixtures::spec(spec_id(n))
    }))
}

fn payload(n: u8) -> Object {
    let spec =
        PayloadSpec { name: format!("s{n}"), data: vec![n].into(), ..PayloadSpec::default() };
    let created_at = Timestamp::default();
    let updated_at = Timestamp::default();
    Object::Secret(Arc::new(PayloadObject {
        id: secret(n),
        version: Version::default(),
        created_at,
        updated_at,
        spec,
    }))
}

/// Task `n` on node `on`, with the template `spec`.
fn task(n: u8, on: u8, spec: u8, observed: TaskState) -> Task {
    swarm_fixtures::task(TaskId::from_random([n; 16]), spec_id(spec), Timestamp::default()).with(
        |task| {
            task.node_id = Some(node(on));
            task.status = TaskStatus { state: observed, ..TaskStatus::default() };
        },
    )
}

/// Returns the secrets that the next assignment adds and removes.
fn secret_changes(
    sent: &mut SentAssignments,
    World { state, journal }: &mut World,
    n: u8,
) -> Option<(Vec<SecretId>, Vec<SecretId>)> {
    let update = sent.network_update(journal, state, node(n));
    let payloads = sent.assign(state, node(n), update)?.payloads;
    Some((payloads.secrets.iter().map(|s| s.id).collect(), payloads.secrets_removed))
}

#[test]
fn a_node_has_a_secret_only_while_a_task_needs_it() {
    let mut world = World::default();
    let nodes = [1, 2].map(|n| {
        Object::Node(Arc::new(swarm_fixtures::manager(
            node(n),
            n.into(),
            "10.0.0.1:2377",
            Timestamp::default(),
        )))
    });
    world.put(Actor::Operator, nodes.into());
    world.put(Actor::Operator, vec![payload(1), payload(2), template(1), template(2)]);
    world.put(Actor::Planner, vec![Object::Task(Arc::new(task(1, 1, 1, TaskState::Assigned)))]);
    let mut first = SentAssignments::default();
    let mut second = SentAssignments::default();
    assert_eq!(secret_changes(&mut first, &mut world, 1), Some((vec![secret(1)], vec![])));
    assert_eq!(secret_changes(&mut second, &mut world, 2), Some((vec![], vec![])));
    // Only the task with a different secret adds one.
    let more = [task(2, 1, 1, TaskState::Assigned), task(3, 1, 2, TaskState::Assigned)];
    world.put(Actor::Planner, more.map(|task| Object::Task(Arc::new(task))).into());
    assert_eq!(secret_changes(&mut first, &mut world, 1), Some((vec![secret(2)], vec![])));
    assert_eq!(secret_changes(&mut second, &mut world, 2), None);
    // The secret is removed when its last task ends, although the task stays in the history.
    // The node also learns of the end of the first task.
    for (task, lost) in [(1, Some((vec![], vec![]))), (2, Some((vec![], vec![secret(1)])))] {
        let mut ended =
            (**world.state.task(TaskId::from_random([task; 16])).expect("stored")).clone();
        ended.status.state = TaskState::Failed;
        world.put(Actor::Agent, vec![Object::Task(Arc::new(ended))]);
        assert_eq!(secret_changes(&mut first, &mut world, 1), lost);
    }
    // A new session receives all needed secrets.
    assert_eq!(
        secret_changes(&mut SentAssignments::default(), &mut world, 1),
        Some((vec![secret(2)], vec![]))
    );
}

#[test]
fn some_workers_are_listed_as_fallback_addresses() {
    let mut world = World::default();
    let nodes = (1..=20).map(|n| {
        let mut node =
            swarm_fixtures::manager(node(n), n.into(), "10.0.0.1:4242", Timestamp::default());
        node.api.status.addr = if n == 3 { "fd00::3".to_owned() } else { format!("10.0.0.{n}") };
        if n > 1 {
            node.manager_addr = None;
        }
        Object::Node(Arc::new(node))
    });
    world.put(Actor::Operator, nodes.collect());
    let fallback_addrs = fallback_addrs(&world.state, node(2));
    // The list is limited, and excludes the manager and the receiving node.
    assert_eq!(fallback_addrs.len(), FALLBACK_ADDRS_MAX);
    assert!(fallback_addrs.contains(&"[fd00::3]:4242".to_owned()), "{fallback_addrs:?}");
    assert!(fallback_addrs.contains(&"10.0.0.4:4242".to_owned()), "{fallback_addrs:?}");
    assert!(
        !fallback_addrs
            .iter()
            .any(|addr| addr.starts_with("10.0.0.1:") || addr.starts_with("10.0.0.2:")),
        "{fallback_addrs:?}"
    );
}

#[test]
fn a_node_gets_only_the_versions_of_its_tasks() {
    let mut world = World::default();
    world.put(
        Actor::Operator,
        vec![Object::Node(Arc::new(swarm_fixtures::ready_node(
            node(1),
            "n1",
            Timestamp::default(),
        )))],
    );
    world.put(
        Actor::Operator,
        vec![payload(1), template(1), Object::Task(Arc::new(task(1, 1, 1, TaskState::Running)))],
    );
    let objects = |changes: Vec<Change>| {
        Vec::from_iter(changes.into_iter().filter_map(|change| {
            if let Change::Put { object, .. } = change { Some(object) } else { None }
        }))
    };
    world.put(
        Actor::Operator,
        objects(
            swarm_planner::payloads::stage_payload(&world.state, secret(1).into(), &vec![2].into())
                .1,
        ),
    );
    world.put(
        Actor::Operator,
        objects(
            swarm_planner::payloads::make_payload_current(
                &world.state,
                secret(1).into(),
                2,
                Timestamp::default(),
            )
            .unwrap(),
        ),
    );
    let mut sent = SentAssignments::default();
    let mut assign = |World { state, journal }: &mut World| {
        let update = sent.network_update(journal, state, node(1));
        sent.assign(state, node(1), update).unwrap()
    };
    let first = assign(&mut world);
    assert_eq!(
        (first.payloads.secrets[0].spec.data.bytes(), first.payloads.versions.len()),
        (&[1][..], 0)
    );

    let reloaded = SharedSpec {
        id: spec_id(2),
        payload_versions: [(secret(1).to_string(), 2)].into(),
        ..first.specs[0].clone()
    };
    let mut moved = Task::clone(world.state.task(first.tasks[0].id).unwrap());
    moved.spec = reloaded.id;
    world
        .put(Actor::Planner, vec![Object::Spec(Arc::new(reloaded)), Object::Task(Arc::new(moved))]);
    let Assignment { tasks, payloads, .. } = assign(&mut world);
    assert_eq!(
        (tasks[0].spec, payloads.versions[0].1.data.bytes(), payloads.secrets_removed),
        (spec_id(2), &[2][..], vec![secret(1)])
    );
}

#[test]
fn a_login_reaches_only_the_nodes_with_its_images_and_changes_no_task() {
    let mut world = World::default();
    let now = Timestamp::default();
    let id = swarm_types::ServiceId::from_random([1; 16]);
    let mut spec = SharedSpec { service_id: Some(id), ..swarm_fixtures::spec(spec_id(1)) };
    spec.template.container_spec =
        Some(ContainerSpec { image: "r.test/web".into(), ..ContainerSpec::default() });
    let mut service = swarm_fixtures::service(id, "web", spec.id, now);
    service.current.registry_auth =
        Some(Arc::new(RegistryAuth::of_password("r.test", "ci", "token")));
    let nodes = [1, 2].map(|n| {
        Object::Node(Arc::new(swarm_fixtures::manager(node(n), n.into(), "10.0.0.1:2377", now)))
    });
    world.put(Actor::Operator, nodes.into());
    world.put(
        Actor::Operator,
        vec![Object::Spec(Arc::new(spec)), Object::Service(Arc::new(service))],
    );
    world.put(Actor::Planner, vec![Object::Task(Arc::new(task(1, 1, 1, TaskState::Assigned)))]);
    let mut sessions = [1, 2].map(|n| (node(n), SentAssignments::default()));
    // The users that each node receives, and the number of its changed tasks.
    let mut assign = |World { state, journal }: &mut World| {
        sessions.each_mut().map(|(node, sent)| {
            let update = sent.network_update(journal, state, *node);
            let assignment = sent.assign(state, *node, update)?;
            let users: String = assignment
                .payloads
                .registry_auths
                .iter()
                .filter_map(|(_, auth)| auth.field("username"))
                .collect();
            Some((users, assignment.tasks.len()))
        })
    };
    assert_eq!(assign(&mut world), [Some(("ci".to_owned(), 1)), Some((String::new(), 0))]);
    for (registry, expected) in [("other.test", None), ("r.test", Some(("stored".to_owned(), 0)))] {
        let login = swarm_state::RegistryLogin::new(
            registry,
            None,
            RegistryAuth::of_password(registry, "stored", "password"),
            now,
        );
        world.put(Actor::Operator, vec![Object::RegistryLogin(Arc::new(login))]);
        assert_eq!(assign(&mut world), [expected, None]);
    }
}
