use super::*;
use crate::{
    error::refused,
    store::{Directory, Store},
};
use bytes::Bytes;
use std::{
    cell::{Cell, OnceCell},
    ops::Range,
    rc::Rc,
};

/// Calls the function with the number of each change, before that change.
struct InterruptedStore<F> {
    directory: Directory,
    changes: Cell<usize>,
    interrupt: F,
}

impl<F: Fn(usize) -> Result> Store for InterruptedStore<F> {
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        self.directory.read(path, range)
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.directory.list(folder)
    }

    fn write(&self, path: &str, data: Bytes) -> Result {
        (self.interrupt)(self.changes.replace(self.changes.get() + 1))?;
        self.directory.write(path, data)
    }

    fn remove(&self, path: &str) -> Result {
        (self.interrupt)(self.changes.replace(self.changes.get() + 1))?;
        self.directory.remove(path)
    }
}

fn forget_interrupted(
    fixture: &Fixture,
    snapshot: Snapshot,
    interrupt: impl Fn(usize) -> Result + 'static,
) -> Result {
    let store = InterruptedStore {
        directory: Directory(fixture.path("target")),
        changes: Cell::new(0),
        interrupt,
    };
    forget_snapshots(
        &fixture.open().with_store(Box::new(store)),
        &[snapshot.id],
        rustic_core::jiff::Timestamp::now(),
    )
    .map(drop)
}

#[test]
fn space_returns_a_day_after_a_snapshot_is_forgotten() {
    let fixture = Fixture::new();
    let data = random_chunks(4);
    let old = fixture.save_file(&data);
    let new = fixture.save_file(&data[..CHUNK]);
    fixture.forget(&[&old], 0);
    fixture.forget(&[&old], 0);
    assert_eq!(fixture.stored_chunks(), 5);
    fixture.forget(&[], 1);
    assert_eq!(fixture.stored_chunks(), 1);
    assert_fails(fixture.restore(&old), "the target has no snapshot");
    fixture.assert_restores(&new, &data[..CHUNK]);
}

#[test]
fn a_cleanup_may_end_at_any_point() {
    let data = random_chunks(2);
    for point in 0.. {
        let fixture = Fixture::new();
        let old = fixture.save_file(&data);
        let new = fixture.save_file(&data[..CHUNK]);
        let outcome = forget_interrupted(&fixture, old.clone(), move |change| {
            if change < point { Ok(()) } else { Err(refused("lost")) }
        });
        fixture.assert_restores(&new, &data[..CHUNK]);
        (0..3).for_each(|day| fixture.forget(&[&old], day));
        fixture.assert_restores(&new, &data[..CHUNK]);
        assert_eq!(fixture.stored_chunks(), 1);
        if outcome.is_ok() {
            break;
        }
    }
}

#[test]
fn the_cleanup_of_a_deposed_leader_spares_the_backup_of_its_successor() {
    let data = random_chunks(2);
    for successor_cleans_up in [false, true] {
        for point in 0.. {
            let fixture = Rc::new(Fixture::new());
            let old = fixture.save_file(&data);
            fixture.save_file(&data[..CHUNK]);
            fs::write(fixture.path("volume/file"), &data).unwrap();
            let newest = Rc::new(OnceCell::new());
            let run_successor = {
                let fixture = fixture.clone();
                let newest = newest.clone();
                move |change| {
                    if change == point {
                        newest.set(fixture.save()?).unwrap();
                        (0..2)
                            .filter(|_| successor_cleans_up)
                            .for_each(|day| fixture.forget(&[], day));
                    }
                    Ok(())
                }
            };
            forget_interrupted(&fixture, old, run_successor).unwrap();
            let Some(newest) = newest.get() else { break };
            fixture.assert_restores(newest, &data);
            (2..4).for_each(|day| fixture.forget(&[], day));
            fixture.assert_restores(newest, &data);
        }
    }
}
