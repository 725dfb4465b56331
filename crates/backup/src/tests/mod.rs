//! Runs both sides of each operation in this process, with a directory as the target.

mod cleanup;
mod epochs;
mod faults;
mod hostile_node;
mod markers;
mod preload;
mod round_trip;
mod services;
mod share;
mod size_limits;

use crate::{
    error::Result,
    job::run_job,
    node::Streams,
    repository::{Folder, OpenRepository},
    server::forget_snapshots,
};
use rustic_core::jiff::SignedDuration;
use std::{
    fmt::Debug,
    fs,
    io::{self, Read},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};
use swarm_backup_job::{
    Access, Job, Operation, Report, Repository, STATE_REPOSITORY, Snapshot, Transfer,
};
use swarm_types::{
    Labels, Timestamp,
    backups::{BackupKey, BackupTarget},
};
use swarm_volumes::{FrozenContents, FrozenEntries, FrozenFiles};

const CHUNK: usize = 64 << 10;

pub(crate) struct Fixture {
    dir: tempfile::TempDir,
    pub(crate) location: Repository,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::in_directory(tempfile::tempdir().unwrap())
    }

    fn in_directory(dir: tempfile::TempDir) -> Self {
        fs::create_dir(dir.path().join("volume")).unwrap();
        let target = BackupTarget {
            url: format!("file://{}/target", dir.path().display()),
            ..BackupTarget::default()
        };
        let state = Repository {
            target,
            key: BackupKey::from_random([7; 32]),
            path: STATE_REPOSITORY.to_owned(),
            is_read_only: false,
            epoch: None,
        };
        OpenRepository::prepare(&state).unwrap();
        Self { dir, location: Repository { path: "volumes/db".to_owned(), ..state } }
    }

    pub(crate) fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join(relative)
    }

    fn open(&self) -> OpenRepository {
        OpenRepository::open(&self.location).unwrap()
    }

    /// A restored stream goes to the file `output`.
    fn run_with_input(
        &self,
        operation: Operation,
        input: impl Read + Send + 'static,
    ) -> Result<Report> {
        let streams = Streams {
            input: Box::new(input),
            output: Box::new(fs::File::create(self.path("output"))?),
        };
        run_job(
            Job::Manager(self.location.clone().into(), operation.into()),
            UnixStream::pair()?.0,
            streams,
            &|_| {},
        )
    }

    pub(crate) fn run(&self, operation: Operation) -> Result<Report> {
        self.run_with_input(operation, io::empty())
    }

    fn save(&self) -> Result<Snapshot> {
        let files = FrozenFiles::of_idle(&self.path("volume"), None)?;
        self.save_copy(&files)
    }

    fn save_copy(&self, files: &FrozenFiles) -> Result<Snapshot> {
        let labels = Labels::from([("stack".to_owned(), "shop".to_owned())]);
        self.run(Operation::Local(
            append_access(),
            Transfer::SaveTree { copy: files.copy(), labels },
        ))?
        .into_snapshot()
    }

    pub(crate) fn save_file(&self, contents: &[u8]) -> Snapshot {
        fs::write(self.path("volume/file"), contents).unwrap();
        self.save().unwrap()
    }

    fn save_stream(&self, input: impl Read + Send + 'static) -> Result<Snapshot> {
        let transfer = Transfer::SaveStream { name: "dump".to_owned(), labels: Labels::new() };
        self.run_with_input(Operation::Local(append_access(), transfer), input)?.into_snapshot()
    }

    pub(crate) fn read(&self, snapshot: &Snapshot, transfer: Transfer) -> Result<Snapshot> {
        self.run(Operation::Local(Access::Read { snapshot: snapshot.id.clone() }, transfer))?
            .into_snapshot()
    }

    pub(crate) fn restore(&self, snapshot: &Snapshot) -> Result<Snapshot> {
        self.read(
            snapshot,
            Transfer::RestoreTree { root: self.path("restored"), ids: Default::default() },
        )
    }

    #[track_caller]
    pub(crate) fn assert_restores(&self, snapshot: &Snapshot, contents: &[u8]) {
        self.restore(snapshot).unwrap();
        assert!(fs::read(self.path("restored/file")).unwrap() == contents);
        self.run(Operation::Verify(None)).unwrap();
    }

    pub(crate) fn forget(&self, snapshots: &[&Snapshot], days_later: i64) {
        let ids: Vec<_> = snapshots.iter().map(|snapshot| snapshot.id.clone()).collect();
        forget_snapshots(
            &self.open(),
            &ids,
            rustic_core::jiff::Timestamp::now() + SignedDuration::from_hours(24 * days_later),
        )
        .unwrap();
    }

    fn stored_chunks(&self) -> usize {
        self.open().list(Folder::Packs).unwrap().values().sum::<u64>() as usize / CHUNK
    }
}

fn append_access() -> Access {
    Access::Append {
        time: Timestamp::from_system(std::time::SystemTime::now()),
        hostname: "h1".to_owned(),
        limit: None,
        preloaded_bytes: 0,
    }
}

/// The result does not compress.
fn random_chunks(count: usize) -> Vec<u8> {
    let mut data = vec![0; count * CHUNK];
    fs::File::open("/dev/urandom").unwrap().read_exact(&mut data).unwrap();
    data
}

/// Has a line for each entry, with all that a restore must keep.
fn describe_tree(root: &Path) -> Vec<String> {
    let files = FrozenFiles::of_idle(root, None).unwrap();
    let entries = FrozenEntries::open(&files.copy()).unwrap().map(|frozen| {
        let mut frozen = frozen.unwrap();
        let FrozenContents::Copied(copied) = &frozen.contents else { panic!("no copy") };
        let mut contents = vec![0; frozen.bytes as usize];
        copied.read_at(&mut contents, 0).unwrap();
        frozen.entry.attributes.accessed = (0, 0);
        format!(
            "{:?} {} {:?}",
            frozen.entry,
            frozen.links,
            aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &contents)
        )
    });
    entries.collect()
}

#[track_caller]
pub(crate) fn assert_fails<T: Debug>(outcome: Result<T>, expected: &str) {
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}
