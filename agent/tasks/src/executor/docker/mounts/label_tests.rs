//! Checks the SELinux label of each kind of file that the agent mounts.

use super::{files::TaskFiles, service_account::restore_socket};
use crate::{
    executor::{
        Executor as _, TaskFile,
        docker::{DockerExecutor, container_state},
    },
    selinux::{ContainerLabels, Selinux, fake::read_label},
    task_sockets::TaskSockets,
};
use serde_json::{Value, json};
use std::{
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};
use swarm_agent_peers::stub_dockerd;
use swarm_host::task_labels::LABEL_TASK_ID;
use swarm_network::EngineNetworks as _;
use swarm_protocol::StartPriority;
use swarm_types::TaskId;

const FILE_LABEL: &str = "system_u:object_r:container_file_t:s0:c1,c2";
const PROCESS_LABEL: &str = "system_u:system_r:container_t:s0:c1,c2";
const SHARED_LABEL: &str = "system_u:object_r:container_file_t:s0";

fn task(number: u8) -> TaskId {
    TaskId::from_random([number; 16])
}

fn inspection(mount_label: &str, process_label: &str) -> Value {
    json!({
        "Id": "c0ffee",
        "Config": {"Labels": {LABEL_TASK_ID: task(1)}},
        "MountLabel": mount_label,
        "ProcessLabel": process_label,
    })
}

/// Returns the source of the secret's mount.
async fn write_secret(files: &TaskFiles, task: TaskId, contents: &[u8]) -> PathBuf {
    let mut mounts = files.write(task, &[secret(contents)]).await.unwrap();
    mounts.remove(0).source.unwrap().into()
}

fn secret(contents: &[u8]) -> TaskFile {
    TaskFile {
        target: "/a".into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
        contents: contents.to_vec().into(),
    }
}

/// Starts a task with a secret and a socket. Returns the labels that the secret and the socket's
/// file have when the engine mounts them, and that of the listener.
async fn start_task(root: &Path, inspected: Value) -> ([Option<String>; 2], String) {
    let selinux = Selinux::fake(root);
    let files = TaskFiles::new(root.join("files"));
    let sockets = Arc::new(TaskSockets::new(root.join("s")).with_selinux(selinux.clone()));
    sockets.ensure_listening(task(1), None, false).unwrap();
    let sources = [write_secret(&files, task(1), b"hidden").await, sockets.path(task(1))];

    let (labels_tx, labels_rx) = mpsc::channel();
    let (_dir, address) = stub_dockerd::engine(move |request| match request {
        text if text.contains("/c0ffee/json") => (200, inspected.to_string()),
        text if text.contains("/c0ffee/start") => {
            labels_tx.send(sources.each_ref().map(|source| read_label(source))).unwrap();
            (204, String::new())
        }
        _ => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
    });
    let mut executor = DockerExecutor::connect(&address, "sw", root).unwrap();
    executor.files = Some(files.clone());
    executor.task_sockets = Some(Arc::clone(&sockets));

    let id = crate::executor::ContainerId::new("c0ffee");
    let started = executor.start(task(1), &id, StartPriority::First).await;
    files.clear().await.unwrap();
    started.unwrap();

    let _client = UnixStream::connect(sockets.path(task(1))).unwrap();
    assert_eq!(sockets.accept().await.task, task(1));
    (labels_rx.try_recv().unwrap(), selinux.last_listener_label())
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_starts_with_the_labels_that_its_engine_has_chosen() {
    // The second container is privileged, and the third engine has no SELinux.
    for (of_files, of_process, expected) in [
        (FILE_LABEL, PROCESS_LABEL, Some(FILE_LABEL)),
        (FILE_LABEL, "", Some(FILE_LABEL)),
        ("", "", None),
    ] {
        let dir = tempfile::tempdir().unwrap();

        let (mounted, listener) = start_task(dir.path(), inspection(of_files, of_process)).await;

        assert_eq!(mounted.each_ref().map(Option::as_deref), [expected; 2]);
        assert_eq!(listener, of_process);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_label_survives_new_files_during_a_start_and_a_reload_and_reaches_no_other_task() {
    let dir = tempfile::tempdir().unwrap();
    let files = TaskFiles::new(dir.path().join("files"));
    let labels = ContainerLabels::new(Some(FILE_LABEL), Some(PROCESS_LABEL));

    let start = async {
        let own = write_secret(&files, task(1), b"old").await;
        let restored = read_label(&own);

        files.overwrite(task(1), &[secret(b"new")]).await.unwrap();
        let other = write_secret(&files, task(2), b"old").await;
        let of_other = async { read_label(&other) };
        let of_other = files.reveal_during(task(2), ContainerLabels::default(), of_other).await;
        [restored, read_label(&own), of_other.unwrap()]
    };
    let found = files.reveal_during(task(1), labels, start).await.unwrap();
    files.clear().await.unwrap();

    assert_eq!(found.each_ref().map(Option::as_deref), [Some(FILE_LABEL), Some(FILE_LABEL), None]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_restarted_agent_listens_with_the_labels_of_the_running_container() {
    let dir = tempfile::tempdir().unwrap();
    let selinux = Selinux::fake(dir.path());
    let sockets = Arc::new(TaskSockets::new(dir.path().join("s")).with_selinux(selinux.clone()));
    let mut executor = DockerExecutor::connect("unix:///nonexistent", "sw", dir.path()).unwrap();
    executor.task_sockets = Some(Arc::clone(&sockets));
    let mut inspected = inspection(FILE_LABEL, PROCESS_LABEL);
    inspected["Mounts"] = json!([{"Source": sockets.path(task(1))}]);
    inspected["State"] = json!({"Status": "running", "Running": true, "Pid": i32::MAX});
    let inspected = serde_json::from_value(inspected).unwrap();
    let mut container = container_state::container(&inspected).unwrap();

    restore_socket(&executor, &inspected, &mut container).await.unwrap();

    assert_eq!(read_label(&sockets.path(task(1))).as_deref(), Some(FILE_LABEL));
    assert_eq!(selinux.last_listener_label(), PROCESS_LABEL);
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_directory_of_the_resolvers_is_shared_only_on_a_host_with_selinux() {
    let dir = tempfile::tempdir().unwrap();
    let resolvers = dir.path().join("resolvers");
    let mut executor = DockerExecutor::connect("unix:///nonexistent", "sw", &resolvers).unwrap();

    executor.selinux = Selinux::absent(dir.path());
    let earlier = executor.ensure_resolv_conf("nameserver 10.0.1.1\n").await.unwrap();
    assert_eq!([read_label(&resolvers), read_label(&earlier)], [None, None]);

    executor.selinux = Selinux::fake(dir.path());
    executor.ensure_resolv_conf("nameserver 10.0.2.1\n").await.unwrap();
    for path in [resolvers, earlier] {
        assert_eq!(read_label(&path).as_deref(), Some(SHARED_LABEL), "{}", path.display());
    }
}
