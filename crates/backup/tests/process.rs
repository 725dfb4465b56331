//! Runs the program as a daemon does.
#![cfg(test)]
#![allow(clippy::disallowed_methods, reason = "tests work in their own directories")]

use std::{
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
};
use swarm_backup_job::{
    Access, BackupProcess, Job, Operation, Report, Repository, STATE_REPOSITORY, Transfer,
};
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Labels, Timestamp,
    backups::{BackupKey, BackupTarget},
};
use tempfile::TempDir;

fn start(job: &Job, peer: Option<UnixStream>) -> BackupProcess {
    BackupProcess::start(env!("CARGO_BIN_EXE_swarm-backup").as_ref(), job, peer).unwrap()
}

fn wait(process: BackupProcess) -> Result<Report, VolumeError> {
    process.wait(&mut io::sink(), &mut |_| {})
}

fn manager_job(dir: &TempDir, operation: Operation) -> Job {
    let target =
        BackupTarget { url: format!("file://{}", dir.path().display()), ..BackupTarget::default() };
    let repository = Repository {
        target,
        key: BackupKey::from_random([7; 32]),
        path: STATE_REPOSITORY.to_owned(),
        is_read_only: false,
        epoch: None,
    };
    Job::Manager(repository.into(), operation.into())
}

/// Returns the processes of the leader and of the node.
fn start_backup(dir: &TempDir) -> [BackupProcess; 2] {
    let (server_end, node_end) = UnixStream::pair().unwrap();
    let access = Access::Append {
        time: Timestamp::from_nanos(1),
        hostname: "h1".to_owned(),
        limit: None,
        preloaded_bytes: 0,
    };
    let transfer = Transfer::SaveStream { name: "dump".to_owned(), labels: Labels::new() };
    [
        start(&manager_job(dir, Operation::Serve(access)), Some(server_end)),
        start(&Job::Node(transfer), Some(node_end)),
    ]
}

#[test]
fn only_a_complete_stream_becomes_a_snapshot() {
    let dir = TempDir::new().unwrap();
    wait(start(&manager_job(&dir, Operation::Prepare), None)).unwrap();
    let [server, mut node] = start_backup(&dir);
    node.write_all(b"partial").unwrap();
    drop(node.cancel_guard().unwrap());
    wait(server).unwrap_err();

    let [server, mut node] = start_backup(&dir);
    node.write_all(b"whole").unwrap();
    let snapshots = wait(node).unwrap().snapshots;
    assert_eq!(wait(server).unwrap().snapshots, snapshots);
    assert_eq!(
        wait(start(&manager_job(&dir, Operation::List), None)).unwrap().snapshots,
        snapshots
    );
    let restore = Operation::Local(
        Access::Read { snapshot: snapshots[0].id.clone() },
        Transfer::RestoreStream,
    );
    let mut output = Vec::new();
    start(&manager_job(&dir, restore), None).wait(&mut output, &mut |_| {}).unwrap();
    assert_eq!(output, b"whole");
}

#[test]
fn the_writer_of_a_stream_gets_the_error_of_the_target() {
    let dir = TempDir::new().unwrap();
    let [server, mut node] = start_backup(&dir);
    let error = VolumeError::from(io::copy(&mut io::repeat(0), &mut node).unwrap_err());
    assert_eq!(error, wait(server).unwrap_err());
}

#[test]
fn a_waiting_process_exits_when_its_daemon_is_gone() {
    let (mut server_end, node_end) = UnixStream::pair().unwrap();
    let node = start(&Job::Node(Transfer::RestoreStream), Some(node_end));
    server_end.read_exact(&mut [0]).unwrap();
    drop(node.cancel_guard().unwrap());
    // The node sends about a hundred bytes each second while it runs.
    assert!(io::copy(&mut server_end.take(5000), &mut io::sink()).unwrap() < 5000);
}
