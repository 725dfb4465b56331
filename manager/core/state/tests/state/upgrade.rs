//! Tests the conversions for which `tests/golden` has no example. `manager/src/tests/upgrade.rs`
//! has the others.

use crate::objects::{batch, cluster, id, node};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use swarm_state::{
    BackupSource, BackupSubject, Change, Cluster, CopyReplacement, CopyState, DataLocation, Object,
    ReplacingData, Requester, RestoreKind, RestoredSnapshot, State, Volume, VolumeCopy, VolumeMove,
    VolumeRestore, upgrade,
};
use swarm_types::{
    Actor, BackupSourceId, NodeId, StackPolicyId, Timestamp, Version, VolumeMoveId,
    access::{AuditRecord, Rights, StackPolicy},
    claims::CopyCondition,
    volumes::MovePhase,
};

const BACKED_UP_AT: Timestamp = Timestamp::from_nanos(20);
const RESTORED_AT: Timestamp = Timestamp::from_nanos(30);

/// Returns the state that the objects give as a log entry, and checks that a snapshot gives the
/// same. Also checks that a second conversion changes nothing.
fn load(objects: Vec<Object>) -> State {
    let entry = vec![batch(Actor::Operator, objects.into_iter().map(Change::create).collect())];
    let mut unconverted = State::default();
    let expected = unconverted.apply(1, entry.clone()).results;

    let mut replayed = State::default();
    let results = upgrade::apply_entry(&mut replayed, 1, entry).results;

    assert!(results == expected && results[0].is_ok(), "{results:?}");
    assert!(reload(&unconverted) == replayed, "the snapshot differs from the log");
    assert!(reload(&replayed) == replayed, "the second conversion has an effect");
    replayed
}

fn reload(state: &State) -> State {
    let mut bytes = Vec::new();
    state.write_to(&mut bytes).expect("written");
    State::read_from(&mut bytes.as_slice()).expect("read")
}

fn source_of_shop() -> BackupSource {
    let location = DataLocation {
        name: "data".into(),
        stack: "shop".into(),
        node: id(1),
        hostname: "n1".into(),
        slots: BTreeMap::new(),
        is_external: false,
    };
    let id = BackupSourceId::from_random([1; 16]);
    BackupSource::new(id, BackupSubject::Data(location), Timestamp::default())
}

/// Returns a restore of `data` from n1 to n2, decoded from the fields of release 0.2.
fn old_restore(kind: RestoreKind, phase: MovePhase) -> Object {
    #[derive(Serialize)]
    struct OldRestore {
        kind: RestoreKind,
        origin: NodeId,
        snapshots: BTreeMap<String, RestoredSnapshot>,
    }

    let snapshot = RestoredSnapshot {
        repository: source_of_shop().repository,
        id: "a".into(),
        taken_at: BACKED_UP_AT,
        bytes: 1,
    };
    let snapshots = [("data".to_owned(), snapshot)].into();
    let old = OldRestore { kind, origin: id(1), snapshots };
    let bytes = rmp_serde::to_vec_named(&old).expect("encoded");
    let restore: VolumeRestore = rmp_serde::from_slice(&bytes).expect("decoded");

    Object::VolumeMove(Arc::new(VolumeMove {
        id: VolumeMoveId::from_random([1; 16]),
        version: Version::default(),
        attempt: 1,
        volumes: ["data".to_owned()].into(),
        source: id(1),
        target: id(2),
        phase,
        phase_since: RESTORED_AT,
        error: String::new(),
        started_at: RESTORED_AT,
        restore: Some(restore),
    }))
}

#[test]
fn a_restore_without_a_client_has_rights_only_if_no_deployer_can_have_asked() {
    let source = Object::BackupSource(Arc::new(source_of_shop()));
    let policy = |restricted| {
        let empty = StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop");
        Object::StackPolicy(Arc::new(StackPolicy { restricted, ..empty }))
    };

    for (mut objects, kind, is_of_cluster) in [
        (vec![source.clone()], RestoreKind::Replace, true),
        (vec![source.clone(), policy(false)], RestoreKind::Replace, true),
        (vec![source.clone(), policy(true)], RestoreKind::Replace, false),
        (vec![source.clone(), policy(true)], RestoreKind::Recovery, true),
        (vec![policy(false)], RestoreKind::Replace, false),
    ] {
        objects.push(old_restore(kind, MovePhase::Completed));

        let state = load(objects);

        let restore = state.volumes().moves().next().unwrap().restore.as_ref().unwrap();
        match &restore.requester {
            Requester::Cluster => assert!(is_of_cluster),
            Requester::Limited { rights, .. } => {
                assert!(!is_of_cluster && *rights == Rights::default());
            }
        }
    }
}

#[test]
fn the_copy_that_a_restore_has_replaced_is_the_newer_one() {
    let kept = VolumeCopy::new(&node(1), CopyState::Kept, Timestamp::from_nanos(10));
    let derived = CopyReplacement {
        at: RESTORED_AT,
        by: ReplacingData::Backup(BACKED_UP_AT),
        successor: Some(id(2)),
        is_settled: false,
    };
    let settled = Some(CopyReplacement { is_settled: true, ..derived });

    for (copy, phase, expected) in [
        (kept.clone(), MovePhase::Completed, Some(derived)),
        (kept.clone(), MovePhase::Cancelling, None),
        (VolumeCopy { replacement: settled, ..kept.clone() }, MovePhase::Completed, settled),
        (VolumeCopy { state: CopyState::InUse, ..kept.clone() }, MovePhase::Completed, None),
        (VolumeCopy { condition: CopyCondition::Lost, ..kept.clone() }, MovePhase::Completed, None),
        (VolumeCopy { recorded_at: RESTORED_AT, ..kept.clone() }, MovePhase::Completed, None),
    ] {
        let volume = Volume { copies: [(id(1), copy.clone())].into(), ..Volume::new("data") };

        let state =
            load(vec![Object::Volume(Arc::new(volume)), old_restore(RestoreKind::Replace, phase)]);

        let loaded = &state.volumes().named("data").unwrap().copies[&id::<NodeId>(1)];
        assert_eq!(*loaded, VolumeCopy { replacement: expected, ..copy });
    }
}

#[test]
fn only_the_audit_records_of_the_local_sockets_join_the_admins() {
    let records = ["(local)", "(local-ui)", "ann"].map(|user| {
        Object::AuditRecord(Arc::new(AuditRecord { user: user.into(), ..AuditRecord::default() }))
    });

    let state = load(records.into());

    let records = state.access().audit_log().after(0);
    let groups = Vec::from_iter(records.iter().map(|record| record.group.as_str()));
    assert_eq!(groups, [AuditRecord::ADMINS, AuditRecord::ADMINS, ""]);
}

#[test]
fn a_cluster_without_a_spec_version_gets_that_of_its_last_write() {
    #[derive(Serialize)]
    struct Header {
        applied: u64,
        objects: u64,
        changed: [(); 0],
    }

    let mut old = Cluster { spec_version: Version::default(), ..cluster() };
    old.api.version = Version { index: 7 };
    let mut snapshot = vec![1];
    for frame in [
        rmp_serde::to_vec_named(&Header { applied: 9, objects: 1, changed: [] }).unwrap(),
        rmp_serde::to_vec_named(&Object::Cluster(Arc::new(old))).unwrap(),
    ] {
        snapshot.extend(u32::try_from(frame.len()).unwrap().to_be_bytes());
        snapshot.extend(frame);
    }

    let state = State::read_from(&mut snapshot.as_slice()).unwrap();

    assert_eq!(state.cluster().unwrap().spec_version, Version { index: 7 });
}
