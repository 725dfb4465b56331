//! Tests persistence, locking and recovery from corruption.

use super::*;
use swarm_protocol::{Assignment, PayloadDelta};

fn owner() -> NodeId {
    NodeId::from_random([9; 16])
}

fn task(n: u8) -> AssignedTask {
    swarm_fixtures::assigned_task(
        TaskId::from_random([n; 16]),
        SpecId::from_random([1; 16]),
        n.into(),
    )
}

fn spec() -> SharedSpec {
    swarm_fixtures::spec(SpecId::from_random([1; 16]))
}

fn complete(generation: u64, tasks: Vec<AssignedTask>) -> Assignment {
    Assignment {
        from: None,
        generation: Generation::of(generation),
        specs: vec![spec()],
        tasks,
        removed: vec![],
        specs_removed: vec![],
        claims: None,
        networks: swarm_protocol::NetworkDelta::default(),
        payloads: PayloadDelta::default(),
    }
}

fn open(dir: &Path) -> (RecordStore, StoredState) {
    RecordStore::open(dir, owner()).expect("opens")
}

#[test]
fn a_readable_directory_becomes_private() {
    let dir = tempfile::tempdir().expect("a directory");
    let mode = || fs::metadata(dir.path()).expect("is there").permissions().mode() & 0o777;
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("sets the mode");
    open(dir.path());
    assert_eq!(mode(), 0o700);
}

#[test]
fn a_restarted_agent_finds_its_assignment_and_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let (records, found) = open(dir.path());
    assert_eq!(found, StoredState::default());
    let mut view = AgentView::default();
    for assign in [complete(5, vec![task(1), task(2)]), complete(6, vec![task(2), task(3)])] {
        let old = view.clone();
        view.apply(assign).expect("applies");
        records.save_view(&old, &view).expect("saves");
    }
    let record = TaskRecord::new(&task(2), &spec(), owner());
    records.save_record(task(2).id, &record).expect("saves");
    records.save_record(task(1).id, &record).expect("saves");
    records.delete_record(task(1).id).expect("forgets");
    let node = NodeContext { hostname: "alpha".into(), ..NodeContext::default() };
    records.save_node(&node).expect("saves");
    records.flush().expect("flushes");
    drop(records);
    let (_records, found) = open(dir.path());
    assert_eq!(found.view, view);
    assert_eq!(found.records, BTreeMap::from([(task(2).id, record)]));
    assert_eq!(found.node, Some(node));
}

#[test]
fn records_of_another_node_are_dropped() {
    let dir = tempfile::tempdir().expect("a directory");
    let (records, _) = open(dir.path());
    records.save_record(task(1).id, &TaskRecord::new(&task(1), &spec(), owner())).expect("saves");
    drop(records);
    let (_records, found) =
        RecordStore::open(dir.path(), NodeId::from_random([8; 16])).expect("opens");
    assert_eq!(found, StoredState::default());
}

#[test]
fn cleared_records_stay_empty() {
    let dir = tempfile::tempdir().expect("a directory");
    let (records, _) = open(dir.path());
    records.save_record(task(1).id, &TaskRecord::new(&task(1), &spec(), owner())).expect("saves");
    records.clear(owner()).expect("clears");
    drop(records);
    assert_eq!(open(dir.path()).1, StoredState::default());
}

#[test]
fn a_directory_in_use_is_rejected_and_unchanged() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_records, _) = open(dir.path());
    let error = RecordStore::open(dir.path(), owner()).err().expect("it is locked");
    assert!(error.to_string().starts_with("could not open the task records in "), "{error}");
    assert!(!dir.path().with_extension("broken").exists());
}

#[test]
fn a_database_in_use_is_waited_for() {
    let dir = tempfile::tempdir().expect("a directory");
    let (first, _) = open(dir.path());
    let second = std::thread::scope(|scope| {
        let second = scope.spawn(|| RecordStore::open(dir.path(), owner()).map(|_| ()));
        drop(first);
        second.join().expect("does not panic")
    });
    second.expect("opens once the first is gone");
}

#[test]
fn unreadable_records_are_set_aside() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("worker");
    let (records, _) = open(&dir);
    records.save_record(task(1).id, &TaskRecord::new(&task(1), &spec(), owner())).expect("saves");
    records
        .disk
        .as_ref()
        .expect("is on disk")
        .db
        .insert(record_key(task(2).id), b"nonsense".as_slice())
        .expect("saves");
    drop(records);
    let (records, found) = open(&dir);
    assert_eq!(found, StoredState::default());
    assert!(dir.with_extension("broken").join("db").exists());
    records.save_record(task(1).id, &TaskRecord::new(&task(1), &spec(), owner())).expect("saves");
}
