//! Tests the order, grouping and failure handling of the writer.

use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use super::*;
use crate::backend::StoredRecords;

/// A backend that records its operations, and fails at a chosen one.
#[derive(Default)]
struct Recorder {
    done: Mutex<Vec<String>>,
    fails_at: Option<&'static str>,
    purge_steps: AtomicUsize,
}

impl Recorder {
    fn record(&self, operation: String) -> Result<(), LogError> {
        let fails = self.fails_at == Some(operation.as_str());
        self.done.lock().unwrap().push(operation);
        if fails {
            return Err(LogError::Damaged {
                action: "test",
                path: PathBuf::new(),
                reason: "injected".to_owned(),
            });
        }
        Ok(())
    }
}

impl LogBackend for Arc<Recorder> {
    fn path(&self) -> &Path {
        Path::new("recorder")
    }

    fn append(&self, records: &[StoredRecord]) -> Result<(), LogError> {
        let indexes: Vec<_> = records.iter().map(|record| record.index).collect();
        self.record(format!("append {indexes:?}"))
    }

    fn truncate(&self, from: u64) -> Result<(), LogError> {
        self.record(format!("truncate {from}"))
    }

    fn purge(&self, upto: u64) -> Result<PurgeStep, LogError> {
        self.record(format!("purge {upto}"))?;
        match self.purge_steps.fetch_add(1, Ordering::Relaxed) {
            0..2 => Ok(PurgeStep::More),
            _ => Ok(PurgeStep::Done),
        }
    }

    fn read(&self, _: Range<u64>, _: usize) -> Result<StoredRecords, LogError> {
        Ok(StoredRecords::default())
    }

    fn put_meta(&self, key: MetaKey, _: &[u8]) -> Result<(), LogError> {
        self.record(format!("put {key}"))
    }

    fn get_meta(&self, _: MetaKey) -> Result<Option<Vec<u8>>, LogError> {
        Ok(None)
    }

    fn sync(&self) -> Result<(), LogError> {
        self.record("sync".to_owned())
    }
}

fn append(number: u64) -> Write {
    let records = vec![StoredRecord { index: number, bytes: vec![1] }];
    Write::Append { number, records }
}

fn meta(key: MetaKey) -> Write {
    let sealed = Vec::new();
    Write::Meta { key, sealed }
}

fn purge(upto: u64) -> Write {
    let sealed = Vec::new();
    Write::Purge { upto, sealed }
}

struct RunResult {
    operations: String,
    results: Vec<&'static str>,
    written: u64,
    failure: Option<Arc<LogError>>,
}

/// Queues all requests, then runs a writer until it closes.
fn run(fails_at: Option<&'static str>, requests: Vec<(Write, bool)>) -> RunResult {
    let recorder = Arc::new(Recorder { fails_at, ..Recorder::default() });
    let backend: Box<dyn LogBackend> = Box::new(Arc::clone(&recorder));
    let (sender, received) = mpsc::channel(WRITES_QUEUED_MAX);
    let (status_tx, status) = watch::channel(LogStatus::Open);
    let written = Arc::new(AtomicU64::new(0));
    let results = Arc::new(Mutex::new(Vec::new()));
    for (write, durable) in requests {
        let results = Arc::clone(&results);
        let done: WriteCallback = Box::new(move |result| {
            let outcome = match result.as_ref().map_err(Arc::as_ref) {
                Ok(()) => "done",
                Err(LogError::Stopped { .. }) => "stopped",
                Err(_) => "failed",
            };
            results.lock().unwrap().push(outcome);
        });
        let done = Some(done);
        let request = WriteRequest { write, durable, done };
        assert!(sender.try_send(request).is_ok());
    }
    drop(sender);
    let writer = Writer {
        backend: Arc::new(RwLock::new(Some(backend))),
        sealer: Sealer::new(&[1; 32]),
        requests: received,
        written: Arc::clone(&written),
        status: status_tx,
        sync_time: SyncTime::default(),
        latency: Duration::ZERO,
        purge_upto: None,
        failed: None,
        path: PathBuf::new(),
    };
    writer.run();
    let LogStatus::Closed(failure) = status.borrow().clone() else {
        panic!("not closed");
    };
    let operations = recorder.done.lock().unwrap().join(", ");
    let results = results.lock().unwrap().clone();
    let written = written.load(Ordering::Relaxed);
    RunResult { operations, results, written, failure }
}

#[test]
fn queued_writes_keep_their_order_and_share_a_sync() {
    let outcome = run(
        None,
        vec![
            (append(1), true),
            (meta(MetaKey::Committed), false),
            (append(2), true),
            (Write::Truncate { from: 2 }, true),
            (append(3), true),
            (meta(MetaKey::Vote), true),
        ],
    );
    assert_eq!(
        outcome.operations,
        "append [1], put committed, append [2], truncate 2, append [3], put vote, sync, sync"
    );
    assert_eq!(outcome.results, ["done"; 6]);
    assert_eq!(outcome.written, 3);
}

#[test]
fn non_durable_writes_are_synced_on_close() {
    let outcome = run(None, vec![(meta(MetaKey::Committed), false)]);
    assert_eq!(outcome.operations, "put committed, sync");
}

#[test]
fn purged_entries_are_deleted_after_the_purge_is_durable() {
    // The channel is closed when the deletions would start; the next start does them.
    let outcome = run(None, vec![(purge(7), true), (append(8), true)]);
    assert_eq!(outcome.operations, "put purged, append [8], sync, sync");

    let recorder = Arc::new(Recorder::default());
    let (sender, received) = mpsc::channel(1);
    let mut writer = Writer {
        backend: Arc::new(RwLock::new(Some(Box::new(Arc::clone(&recorder))))),
        sealer: Sealer::new(&[1; 32]),
        requests: received,
        written: Arc::default(),
        status: watch::channel(LogStatus::Open).0,
        sync_time: SyncTime::default(),
        latency: Duration::ZERO,
        purge_upto: Some(7),
        failed: None,
        path: PathBuf::new(),
    };
    for _ in 0..2 {
        // The writer checks its queue between two purge steps.
        writer.purge_step(7);
        assert_eq!(writer.purge_upto, Some(7));
    }
    let write = append(9);
    let durable = true;
    let done = None;
    assert!(sender.try_send(WriteRequest { write, durable, done }).is_ok());
    let request = writer.next().unwrap();
    writer.perform(vec![request]);
    writer.purge_step(7);
    assert_eq!(writer.purge_upto, None);
    assert_eq!(
        recorder.done.lock().unwrap().join(", "),
        "purge 7, purge 7, append [9], sync, purge 7"
    );
}

#[test]
fn a_failed_sync_fails_all_later_writes() {
    let mut requests = vec![(append(1), true), (append(2), true)];
    // These requests do not fit into the first group.
    requests.extend((3..WRITES_QUEUED_MAX as u64).map(|number| (append(number), true)));
    let large = StoredRecord { index: 0, bytes: vec![0; GROUP_BYTES_MAX] };
    requests[1].0 = Write::Append { number: 2, records: vec![large] };
    let count = requests.len();
    let outcome = run(Some("sync"), requests);
    assert_eq!(outcome.operations, "append [1], append [0], sync");
    assert_eq!(outcome.results[..2], ["failed", "failed"]);
    assert_eq!(outcome.results[2..], vec!["stopped"; count - 2]);
    assert_eq!(outcome.written, 0, "nothing leaves the memory");
    assert!(outcome.failure.is_some_and(|error| error.needs_rebuild()));
}

#[test]
fn a_failed_write_fails_its_whole_group() {
    let requests = vec![(append(1), true), (append(2), true), (meta(MetaKey::Vote), true)];
    let outcome = run(Some("append [2]"), requests);
    assert_eq!(outcome.operations, "append [1], append [2]");
    assert_eq!(outcome.results, ["failed"; 3]);
}
