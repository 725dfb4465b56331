//! Reads and extends the targets that past releases have written.

use crate::tests::{Fixture, assert_fails};
use std::{fs, os::unix::fs::MetadataExt as _};
use swarm_backup_job::{Operation, STATE_REPOSITORY, Snapshot, Transfer};
use swarm_engine_settings::IdMapping;
use swarm_testkit::GoldenTarget;
use swarm_types::backups::{
    BackupKey,
    epochs::{EpochRecord, TargetClaim, TargetSurvey},
};

/// The repositories of data, without their ids.
const DATA: [&str; 6] = [
    "volumes/files",
    "volumes/remapped",
    "volumes/rows",
    "volumes/archived",
    "binds/mnt_site",
    "binds/mnt_site_conf",
];

/// A copy of a recorded target.
struct Target {
    golden: GoldenTarget,
    fixture: Fixture,
}

impl Target {
    fn all() -> impl Iterator<Item = Self> {
        GoldenTarget::all().unwrap().into_iter().map(|golden| {
            let mut fixture = Fixture::new();
            fs::remove_dir_all(fixture.path("target")).unwrap();
            golden.unpack(&fixture.path("target")).unwrap();
            fixture.location.key = BackupKey::parse(&golden.key().unwrap()).unwrap();
            Self { golden, fixture }
        })
    }

    fn of_release(release: &str) -> Self {
        Self::all().find(|target| target.golden.release() == release).unwrap()
    }

    /// Directs the next operations to a repository, and returns its snapshots.
    fn select(&mut self, name: &str) -> Vec<Snapshot> {
        self.fixture.location.path = match name.split_once('/') {
            Some((folder, source)) => {
                let entries = fs::read_dir(self.fixture.path("target").join(folder)).unwrap();
                let mut names =
                    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
                let with_id = names.find(|name| name.starts_with(&format!("{source}-"))).unwrap();
                format!("{folder}/{with_id}")
            }
            None => name.to_owned(),
        };

        self.fixture.run(Operation::List).unwrap().snapshots
    }

    fn survey(&mut self) -> TargetSurvey {
        self.select(STATE_REPOSITORY);
        self.fixture.run(Operation::Survey { known: [].into() }).unwrap().survey
    }

    /// Makes the next operations those of a new owner.
    fn claim(&mut self, sequence: u64, epoch: u64) {
        let states_until = self.survey().newest_state_time();
        let claim = TargetClaim { sequence, epoch, states_until, ..TargetClaim::default() };

        self.fixture.run(Operation::RecordEpoch(EpochRecord::Claim(claim))).unwrap();
        self.fixture.location.epoch = Some(epoch);
    }

    fn read_stream(&self, snapshot: &Snapshot) -> Vec<u8> {
        self.fixture.read(snapshot, Transfer::RestoreStream).unwrap();
        fs::read(self.fixture.path("output")).unwrap()
    }

    /// Restores each snapshot of the target, and compares it with the recording.
    fn assert_is_whole(&mut self) {
        for name in [STATE_REPOSITORY, "images"] {
            let snapshots = self.select(name);
            self.fixture.run(Operation::Verify(None)).unwrap();

            assert!(!snapshots.is_empty(), "{name}");
            for snapshot in snapshots {
                assert!(snapshot.bytes > 0);
                assert_eq!(self.read_stream(&snapshot).len() as u64, snapshot.bytes);
            }
        }

        for name in DATA {
            let snapshots = self.select(name);
            self.fixture.run(Operation::Verify(None)).unwrap();

            assert_eq!(snapshots.len(), GoldenTarget::RUNS, "{name}");
            for (run, snapshot) in (1..).zip(&snapshots) {
                self.assert_restores(name.split_once('/').unwrap().1, run, snapshot);
            }
        }
    }

    fn assert_restores(&self, source: &str, run: usize, snapshot: &Snapshot) {
        if snapshot.stream.is_some() {
            assert_eq!(self.read_stream(snapshot), self.golden.contents(source, run).unwrap());
            return;
        }

        self.fixture.restore(snapshot).unwrap();

        // A directory wraps the file of a bind.
        let path = if source == "mnt_site_conf" { "restored/site.conf" } else { "restored" };
        self.golden.expect_tree(source, run, &self.fixture.path(path)).unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn each_golden_snapshot_returns_with_its_contents_and_metadata() {
    for mut target in Target::all() {
        target.assert_is_whole();
    }
}

#[test]
#[ignore = "needs root"]
fn a_new_backup_and_its_cleanup_keep_the_golden_snapshots() {
    for mut target in Target::all() {
        target.claim(1, u64::MAX);

        for name in DATA.into_iter().chain([STATE_REPOSITORY, "images"]) {
            let recorded = target.select(name);
            let added = target.fixture.save_file(b"new");
            target.fixture.assert_restores(&added, b"new");
            assert_eq!(target.select(name).len(), recorded.len() + 1, "{name}");

            target.fixture.forget(&[&added], 0);
            target.fixture.forget(&[], 1);
            assert_eq!(target.select(name), recorded);
        }

        target.assert_is_whole();
    }
}

#[test]
fn a_restore_chooses_the_last_golden_state() {
    for mut target in Target::all() {
        let states = target.select(STATE_REPOSITORY);

        let survey = target.survey();

        assert!(states.len() >= GoldenTarget::RUNS);
        assert_eq!(survey.choose_state(None).unwrap().id, states.last().unwrap().id);
        assert_eq!(survey.owner().is_some(), target.golden.release() != "0.2");
    }
}

#[test]
fn the_states_of_0_2_belong_to_the_swarm_that_was_upgraded() {
    let mut target = Target::of_release("0.2");

    target.claim(0, 7);

    let epochs = Vec::from_iter(target.survey().states.iter().map(|saved| saved.epoch));
    assert_eq!(epochs, [7; GoldenTarget::RUNS]);
}

#[test]
fn the_states_of_0_2_belong_to_no_swarm_that_was_restored() {
    let mut target = Target::of_release("0.2");

    target.claim(1, 7);

    let epochs = Vec::from_iter(target.survey().states.iter().map(|saved| saved.epoch));
    assert_eq!(epochs, [0; GoldenTarget::RUNS]);
}

#[test]
#[ignore = "needs root"]
fn the_host_ids_of_0_2_return_to_a_node_with_the_same_range() {
    let mut target = Target::of_release("0.2");
    let snapshot = target.select("volumes/remapped").remove(0);
    let root = target.fixture.path("restored");
    let restore = |first| {
        let ids = IdMapping::with_range(first, 65_536);
        target.fixture.read(&snapshot, Transfer::RestoreTree { root: root.clone(), ids })
    };

    restore(100_000).unwrap();

    let file = fs::metadata(root.join("file")).unwrap();
    assert_eq!((file.uid(), file.gid()), (100_999, 100_070));
    assert_fails(restore(200_000), "the user 100000 is beyond the range");
}
