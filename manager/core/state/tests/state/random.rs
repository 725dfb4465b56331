//! Applies random entries and checks that indexes match tables, conflicts change nothing, and
//! snapshots are complete.

use crate::objects::{batch, cluster, id, node, payload, service, spec, task, version_of};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{
    Certificate, Change, Key, Network, Object, Stack, StackDeployment, StackRevision, State,
    StoredSpec, Task, Volume, VolumeMove,
};
use swarm_types::{
    Actor, Config, NetworkSpec, NodeId, Secret, ServiceId, SpecId, TaskId, TaskState, Timestamp,
    Version,
};

/// Describes one change. There are few objects, so changes often collide. Some values of `fault`
/// produce an invalid change.
#[derive(Debug, Clone, Copy)]
struct ChangeSeed {
    kind: u8,
    which: u8,
    detail: u8,
    fault: u8,
}

fn seed() -> impl Strategy<Value = ChangeSeed> {
    (0_u8..20, 1_u8..5, any::<u8>(), 0_u8..16).prop_map(|(kind, which, detail, fault)| ChangeSeed {
        kind,
        which,
        detail,
        fault,
    })
}

const NAMES: [&str; 4] = ["web", "Web", "db", "api"];

fn key_of(ChangeSeed { kind, which, detail, .. }: ChangeSeed) -> Key {
    match kind {
        0 | 1 => Key::Node(id(which)),
        2 | 3 => Key::Service(id(which)),
        4..=6 => Key::Task(id(which)),
        7 => Key::Spec(id(which)),
        8 => Key::Network(id(which)),
        9 | 10 => Key::Secret(id(which)),
        11 if detail % 2 == 0 => Key::PayloadVersion(swarm_types::PayloadVersionId {
            payload: id::<swarm_types::ConfigId>(1).into(),
            number: which.into(),
        }),
        11 => Key::Config(id(which)),
        12 if detail % 3 == 0 => [Key::AlertSettings, Key::AlertLog][usize::from(which % 2)],
        12 => Key::Certificate(swarm_types::CertificateId::from_random([which; 16])),
        13 if detail % 2 == 0 => {
            Key::RegistryLogin(swarm_types::RegistryLoginId::from_random([which; 16]))
        }
        13 => Key::StackPolicy(swarm_types::StackPolicyId::from_random([which; 16])),
        14 => Key::AuditRecord,
        16 => Key::Stack(Stack::id_of(NAMES[usize::from(which % 4)])),
        17 => Key::StackRevision(swarm_types::StackRevisionId::from_random([which; 16])),
        18 => Key::Volume(Volume::id_of(NAMES[usize::from(which % 4)])),
        19 if detail % 2 == 0 => {
            Key::BackupSource(swarm_types::BackupSourceId::from_random([which; 16]))
        }
        19 => Key::VolumeMove(swarm_types::VolumeMoveId::from_random([which; 16])),
        _ => Key::Cluster,
    }
}

fn change(state: &State, seed: ChangeSeed) -> Change {
    let ChangeSeed { which, detail, fault, .. } = seed;
    let key = key_of(seed);
    let version =
        if fault == 0 { Version { index: u64::from(detail) } } else { version_of(state, key) };
    if detail % 5 == 0 {
        return Change::Delete { replaces: version, key };
    }
    let template: SpecId = id(detail % 4 + 1);
    let object = match key {
        Key::Network(network) => Object::Network(Arc::new(Network {
            id: network,
            version,
            created_at: Timestamp::default(),
            spec: NetworkSpec {
                name: NAMES[usize::from(detail % 4)].to_owned(),
                ..NetworkSpec::default()
            },
            subnets: vec![],
            vni: 4096 + u32::from(which),
            cursors: vec![],
            quarantined: Default::default(),
            slot_addresses: Default::default(),
            removed_at: (detail % 7 == 0).then(Timestamp::default),
        })),
        Key::Node(_) => {
            let mut node = node(which);
            node.api.version = version;
            node.api.description.hostname = format!("host{detail}");
            Object::Node(Arc::new(node))
        }
        Key::Service(_) => {
            let mut service = service(which, NAMES[usize::from(detail % 4)], template);
            service.version = version;
            Arc::make_mut(&mut service.current.spec)
                .labels
                .insert(swarm_types::STACK_LABEL.into(), NAMES[usize::from(detail % 3)].into());
            if detail % 3 == 0 {
                service.previous =
                    Some(StoredSpec { template: id(detail % 3 + 1), ..service.current.clone() });
            }
            Object::Service(Arc::new(service))
        }
        Key::Task(task_id) => {
            Object::Task(Arc::new(changed_task(state, task_id, seed, template, version)))
        }
        Key::Spec(_) => Object::Spec(Arc::new(spec(which, "web"))),
        Key::PayloadVersion(id) => {
            let content = swarm_state::VersionContent::Stored(vec![detail].into());
            Object::PayloadVersion(Arc::new(swarm_state::PayloadVersion {
                id,
                version,
                content,
                limited_author: None,
            }))
        }
        Key::Secret(_) => {
            let secret = payload(which, NAMES[usize::from(detail % 4)]);
            Object::Secret(Arc::new(Secret { version, ..secret }))
        }
        Key::Config(_) => {
            let config = payload(which, NAMES[usize::from(detail % 4)]);
            Object::Config(Arc::new(Config { version, ..config }))
        }
        Key::Certificate(id) => {
            let certificate = Certificate::new(id, NAMES[usize::from(detail % 4)].to_owned());
            Object::Certificate(Arc::new(Certificate { version, ..certificate }))
        }
        Key::RegistryLogin(id) => {
            let login = swarm_state::RegistryLogin::new(
                "a.example",
                None,
                swarm_types::RegistryAuth::of_helper("a"),
                Timestamp::default(),
            );
            Object::RegistryLogin(Arc::new(swarm_state::RegistryLogin { id, ..login }))
        }
        Key::AlertSettings => Object::AlertSettings(Arc::default()),
        Key::AlertLog => Object::AlertLog(Arc::default()),
        Key::StackPolicy(id) => Object::StackPolicy(Arc::new(
            swarm_types::access::StackPolicy::new(id, NAMES[usize::from(detail % 4)]),
        )),
        Key::Stack(_) => Object::Stack(Arc::new(stack(NAMES[usize::from(which % 4)], detail))),
        Key::StackRevision(id) => Object::StackRevision(Arc::new(StackRevision {
            id,
            version,
            services: vec![],
            payload_versions: BTreeMap::new(),
            source: None,
        })),
        Key::Volume(_) => Object::Volume(Arc::new(Volume::new(NAMES[usize::from(which % 4)]))),
        Key::VolumeMove(id) => Object::VolumeMove(Arc::new(volume_move(id, detail))),
        Key::BackupSource(id) => Object::BackupSource(Arc::new(swarm_state::BackupSource::new(
            id,
            swarm_state::BackupSubject::State,
            Timestamp::default(),
        ))),
        Key::AuditRecord
        | Key::BackupSettings
        | Key::BackupRun(_)
        | Key::User(_)
        | Key::SsoProvider(_)
        | Key::SpentToken(_)
        | Key::ServiceHistory(_)
        | Key::BrowserSession(_) => Object::AuditRecord(Arc::default()),
        Key::Cluster => {
            let mut cluster = cluster();
            cluster.api.version = version;
            Object::Cluster(Arc::new(cluster))
        }
    };
    Change::Put {
        replaces: if matches!(key, Key::Spec(_)) { Version::default() } else { version },
        object,
    }
}

fn volume_move(move_id: swarm_types::VolumeMoveId, detail: u8) -> VolumeMove {
    VolumeMove {
        id: move_id,
        version: Version::default(),
        attempt: detail.into(),
        volumes: ["db".to_owned()].into(),
        source: id(1),
        target: id(2),
        phase: Default::default(),
        phase_since: Timestamp::default(),
        error: String::new(),
        started_at: Timestamp::default(),
        restore: None,
    }
}

fn stack(name: &str, detail: u8) -> Stack {
    let deployment = StackDeployment {
        number: detail.into(),
        author: Default::default(),
        target: swarm_types::StackRevisionId::from_random([detail; 16]),
        fallback: None,
        is_rollback: false,
        outcome: Default::default(),
        message: String::new(),
        timeout_seconds: 0,
        progressed_at: Timestamp::default(),
        steps: vec![Default::default()],
        failed_steps: vec![],
        prune: BTreeMap::new(),
        payload_baseline: BTreeMap::new(),
        displaced: Vec::new(),
    };
    Stack {
        id: Stack::id_of(name),
        version: Version::default(),
        name: name.to_owned(),
        revisions: vec![],
        deployment,
        former_deployments: vec![],
        offered_images: BTreeMap::new(),
        file_note: String::new(),
    }
}

fn changed_task(
    state: &State,
    id_: TaskId,
    seed: ChangeSeed,
    template: SpecId,
    version: Version,
) -> Task {
    let made = task(seed.which, id(seed.detail % 3 + 1), template);
    let mut task = state.task(id_).map_or(made, |t| (**t).clone());
    task.version = version;
    task.spec = template;
    task.node_id = Some(seed.detail % 4).filter(|n| *n > 0).map(id);
    task.service_id = Some(seed.detail % 7).filter(|n| *n > 0).map(|n| id(n % 3 + 1));
    let states = TaskState::ALL;
    let at = states.iter().position(|s| *s == task.status.state).unwrap_or(0);
    task.status.state = states[(at + usize::from(seed.detail % 3)).min(states.len() - 1)];
    if seed.fault == 1 {
        task.status.state = states[usize::from(seed.detail) % states.len()];
    }
    task
}

/// Recomputes the indexes from the tables through the public interface.
fn check_indexes(state: &State) -> Result<(), TestCaseError> {
    let mut by_service: BTreeMap<ServiceId, BTreeSet<TaskId>> = BTreeMap::new();
    let mut by_node: BTreeMap<NodeId, BTreeSet<TaskId>> = BTreeMap::new();
    let mut uses: BTreeMap<SpecId, u64> = BTreeMap::new();
    for task in state.tasks() {
        if let Some(service) = task.service_id {
            by_service.entry(service).or_default().insert(task.id);
        }
        if let Some(node) = task.node_id {
            by_node.entry(node).or_default().insert(task.id);
        }
        *uses.entry(task.spec).or_default() += 1;
    }
    for service in state.services() {
        for stored in std::iter::once(&service.current).chain(&service.previous) {
            *uses.entry(stored.template).or_default() += 1;
        }
        let named = state.service_named(&service.current.spec.name.to_uppercase()).map(|s| s.id);
        prop_assert_eq!(named, Some(service.id));
    }
    for name in NAMES {
        let holder =
            state.services().find(|s| s.current.spec.name.eq_ignore_ascii_case(name)).map(|s| s.id);
        prop_assert_eq!(state.service_named(name).map(|s| s.id), holder);
        let holder =
            state.live_networks().find(|n| n.spec.name.eq_ignore_ascii_case(name)).map(|n| n.id);
        prop_assert_eq!(state.network_named(name).map(|n| n.id), holder);
        let holder = state.secrets().find(|s| s.spec.name.eq_ignore_ascii_case(name)).map(|s| s.id);
        prop_assert_eq!(state.secret_named(name).map(|s| s.id), holder);
        let holder = state.configs().find(|c| c.spec.name.eq_ignore_ascii_case(name)).map(|c| c.id);
        prop_assert_eq!(state.config_named(name).map(|c| c.id), holder);
    }
    for number in 0..6 {
        let of_service: BTreeSet<TaskId> =
            state.tasks_of_service(id(number)).map(|t| t.id).collect();
        prop_assert_eq!(of_service, by_service.get(&id(number)).cloned().unwrap_or_default());
        let mut counts: BTreeMap<swarm_state::TaskClass, u64> = BTreeMap::new();
        state
            .tasks_of_service(id(number))
            .for_each(|task| *counts.entry(swarm_state::TaskClass::of(task)).or_default() += 1);
        prop_assert_eq!(state.task_counts(id(number)).collect::<BTreeMap<_, _>>(), counts);
        let of_node: BTreeSet<TaskId> = state.tasks_of_node(id(number)).map(|t| t.id).collect();
        prop_assert_eq!(of_node, by_node.get(&id(number)).cloned().unwrap_or_default());
        let spec: SpecId = id(number);
        let expected = uses.get(&spec).copied().unwrap_or(0);
        prop_assert_eq!(state.spec_uses(spec), expected);
        prop_assert_eq!(
            state.unused_specs().any(|s| s == spec),
            expected == 0 && state.spec(spec).is_some()
        );
        prop_assert!(
            expected == 0 || state.spec(spec).is_some(),
            "a template that is named is stored"
        );
    }
    prop_assert_eq!(
        state.services_with_tasks().collect::<BTreeSet<_>>(),
        by_service.keys().copied().collect::<BTreeSet<_>>()
    );
    Ok(())
}

fn snapshot(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.write_to(&mut bytes).expect("writes to memory");
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_entries_keep_the_state_consistent(
        entries in prop::collection::vec(prop::collection::vec((0_u8..3, prop::collection::vec(seed(), 1..4)), 1..4), 1..25),
    ) {
        let mut state = State::default();
        let mut twin = State::default();
        let mut watched: BTreeMap<Key, Object> = BTreeMap::new();
        for (number, seeds) in entries.into_iter().enumerate() {
            let index = number as u64 * 2 + 1;
            let entry: Vec<_> = seeds.into_iter().map(|(by, seeds)| {
                let by = [Actor::Planner, Actor::Agent, Actor::Operator][usize::from(by)];
                batch(by, seeds.into_iter().map(|w| change(&state, w)).collect())
            }).collect();
            let before = state.clone();
            let applied = state.apply(index, entry.clone());
            prop_assert_eq!(applied.results.len(), entry.len());
            // Applying is deterministic, also on a state restored from a snapshot.
            if number % 4 == 3 {
                twin = State::read_from(&mut &snapshot(&twin)[..]).expect("reads back");
            }
            prop_assert_eq!(&twin.apply(index, entry), &applied);
            prop_assert!(twin == state);
            if applied.results.iter().all(Result::is_err) {
                prop_assert_eq!(&applied.events, &[]);
                let mut undone = state.clone();
                undone.skip(before.applied());
                prop_assert!(undone == before, "a conflict leaves no trace");
            }
            check_indexes(&state)?;
            // Replaying the events reproduces the tables. Audit records are appended, and have no
            // key of their own.
            let (records, events): (Vec<_>, Vec<_>) = applied.events.iter().partition(|event| event.key == Key::AuditRecord);
            let appended = state.access().audit_log().after(before.access().audit_log().last_sequence());
            prop_assert_eq!(appended.len(), records.len());
            for event in events {
                prop_assert_eq!(watched.get(&event.key), event.old.as_ref());
                match &event.new {
                    Some(new) => watched.insert(event.key, new.clone()),
                    None => watched.remove(&event.key),
                };
                prop_assert!(event.new.as_ref().is_none_or(|n| matches!(n, Object::Spec(_)) || n.version().index == index));
                prop_assert_eq!(state.changed(event.key.table()), index);
            }
            for (key, object) in &watched {
                prop_assert_eq!(state.get(*key), Some(object.clone()));
            }
        }
        let objects = state.secrets().count() + state.configs().count() + state.nodes().count() + state.services().count() + state.tasks().count() + state.specs().count() + state.networks().count();
        let objects = objects + state.certificates().count() + state.payload_versions().count() + state.access().policies().count();
        let objects = objects + state.stacks().iter().count() + state.stacks().revisions().count();
        let objects = objects + [Key::AlertSettings, Key::AlertLog].into_iter().filter_map(|key| state.get(key)).count();
        let objects = objects + state.access().registry_logins().count() + state.backups().sources().count();
        let objects = objects + state.volumes().iter().len() + state.volumes().moves().count();
        prop_assert_eq!(objects + usize::from(state.cluster().is_some()), watched.len());
    }

    #[test]
    fn a_truncated_snapshot_or_unknown_format_is_an_error(
        seeds in prop::collection::vec(seed(), 1..20),
        cut: prop::sample::Index,
        format: u8,
    ) {
        let mut state = State::default();
        for (number, seed) in seeds.into_iter().enumerate() {
            let changes = vec![change(&state, seed)];
            state.apply(number as u64 + 1, vec![batch(Actor::Planner, changes)]);
        }
        let whole = snapshot(&state);
        let read = State::read_from(&mut &whole[..]).expect("reads back");
        prop_assert!(read == state);
        check_indexes(&read)?;
        let cut = cut.index(whole.len());
        prop_assert!(State::read_from(&mut &whole[..cut]).is_err(), "{} of {} bytes are not a snapshot", cut, whole.len());
        let mut other = whole;
        other[0] = format;
        prop_assert_eq!(State::read_from(&mut &other[..]).is_ok(), format == 1);
    }
}
