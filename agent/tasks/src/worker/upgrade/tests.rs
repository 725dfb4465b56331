//! Loads the task records that past releases have written.

use super::*;
use crate::worker::record_store::{RecordStore, StoredState};
use serde::Serialize;
use std::{collections::BTreeSet, time::Duration};
use swarm_testkit::GoldenSet;
use swarm_types::{NodeId, TaskStatus, limits::STATUS_TEXT_BYTES_MAX};

fn load_worker(golden: &GoldenSet) -> (NodeId, StoredState) {
    let dir = tempfile::tempdir().expect("a directory");
    golden.unpack("agent", dir.path()).expect("unpacks");

    let nodes = golden.objects("nodes").expect("reads");
    let worker = nodes.iter().find(|node| node["Spec"]["Role"] == "worker").expect("a worker");
    let owner = worker["ID"].as_str().expect("text").parse().expect("an id");

    let (_store, stored) = RecordStore::open(&dir.path().join("worker"), owner).expect("opens");
    (owner, stored)
}

/// Has only the fields that each release requires.
fn encode_first_format(error: &str) -> Vec<u8> {
    #[derive(Serialize)]
    struct Record {
        status: TaskStatus,
        name: &'static str,
        grace: Duration,
    }

    let status = TaskStatus { err: error.to_owned(), ..TaskStatus::default() };
    let record = Record { status, name: "web.1.id", grace: Duration::ZERO };
    rmp_serde::to_vec_named(&record).expect("encodes")
}

#[test]
fn golden_task_records_load() {
    for golden in GoldenSet::all().expect("golden sets") {
        let (node_id, stored) = load_worker(&golden);
        let mut tasks = golden.objects("tasks").expect("reads");
        tasks.retain(|task| {
            task["NodeID"] == node_id.as_str()
                && task["Status"]["State"] == "running"
                && task["Spec"]["ContainerSpec"].is_object()
        });
        assert!(tasks.len() >= 4, "each recording has at least four tasks on its worker");

        for task in tasks {
            let id: TaskId = task["ID"].as_str().expect("text").parse().expect("an id");
            let record = &stored.records[&id];
            let assigned = &stored.view.tasks[&id];
            assert_eq!(record.status.state, swarm_types::TaskState::Running);
            assert_eq!(
                serde_json::json!(record.container),
                task["Status"]["ContainerStatus"]["ContainerID"]
            );
            let template = &stored.view.specs[&assigned.spec].template;
            assert_eq!(
                template.container_spec,
                serde_json::from_value(task["Spec"]["ContainerSpec"].clone()).expect("a spec")
            );
            assert!(
                stored.view.networks.tables.values().any(|table| table.endpoints.contains_key(&id))
            );
        }
        assert!(stored.node.is_some());
    }
}

#[test]
fn golden_task_records_name_the_volumes_of_their_tasks() {
    for golden in GoldenSet::all().expect("golden sets") {
        let (_, stored) = load_worker(&golden);

        let assigned = stored.records.iter().filter(|(id, _)| stored.view.tasks.contains_key(id));
        let of_web = assigned.filter(|(_, record)| record.name.starts_with("web."));
        let data =
            BTreeSet::from_iter(of_web.map(|(_, record)| Vec::from_iter(&record.written_data)));

        assert_eq!(Vec::from_iter(data), [["data"]], "{golden:?}");
    }
}

#[test]
fn a_removed_task_with_unknown_data_becomes_an_unknown_task() {
    let id = TaskId::from_random([1; 16]);

    let record = read_record(&encode_first_format(""), id, &AgentView::default());

    assert_eq!(record.expect("decodes"), None);
}

#[test]
fn a_long_error_is_cut() {
    let (_, stored) = load_worker(&GoldenSet::all().expect("golden sets")[0]);
    let id = *stored.view.tasks.keys().next().expect("a task");

    let record = read_record(&encode_first_format(&"x".repeat(62_000)), id, &stored.view);

    let error = record.expect("decodes").expect("is kept").status.err;
    assert!(error.starts_with('x') && error.len() <= STATUS_TEXT_BYTES_MAX);
}
