//! Tests the certificate store, including crashes between the steps of a save.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::time::SystemTime;

use super::*;
use crate::ca::{NODE_VALIDITY_DEFAULT, RootCa};
use crate::identity::{NodeSubject, Role};

struct World {
    ca: RootCa,
    dir: tempfile::TempDir,
    store: CertStore,
}

impl World {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = CertStore::new(dir.path());
        Self { ca: RootCa::create(SystemTime::now()).unwrap(), dir, store }
    }

    /// A node with the roots and a pair in its store.
    fn member() -> (Self, Credentials) {
        let world = Self::new();
        let pair = world.credentials("old");
        world.store.save_roots(world.ca.roots()).unwrap();
        world.store.save(&pair).unwrap();
        (world, pair)
    }

    fn credentials(&self, node_id: &str) -> Credentials {
        self.credentials_as(node_id, Role::Worker)
    }

    fn credentials_as(&self, node_id: &str, role: Role) -> Credentials {
        let key = NodeKey::generate().unwrap();
        let subject = NodeSubject { node_id, role, cluster_id: "c", issued_from: None };
        let csr = key.csr_pem().unwrap();
        let chain =
            self.ca.sign_csr(&csr, subject, NODE_VALIDITY_DEFAULT, SystemTime::now()).unwrap();
        Credentials::new(&chain, key).unwrap()
    }

    fn files(&self) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(self.store.dir())
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
                format!("{} {mode:o}", entry.file_name().to_str().unwrap())
            })
            .collect();
        names.sort();
        names
    }

    fn loaded(&self) -> StoredIdentity {
        self.store.load().unwrap().unwrap()
    }
}

fn same(a: &Credentials, b: &Credentials) -> bool {
    a.chain_pem() == b.chain_pem() && a.key().pem() == b.key().pem()
}

#[test]
fn credentials_round_trip() {
    let (world, pair) = World::member();
    assert!(same(&world.loaded().credentials, &pair));
    assert_eq!(world.loaded().roots.pem(), world.ca.cert_pem());
    assert_eq!(
        world.files(),
        ["swarm-node.crt 644", "swarm-node.key 600", "swarm-root-ca.crt 644"]
    );
    let dir_mode = fs::metadata(world.store.dir()).unwrap().permissions().mode();
    assert_eq!(dir_mode & 0o777, 0o700);
}

#[test]
fn a_crash_after_any_step_leaves_a_matching_pair() {
    for steps_done in 0..=SaveStep::ALL.len() {
        let (world, old) = World::member();
        let new = world.credentials("new");
        for step in &SaveStep::ALL[..steps_done] {
            world.store.perform(*step, &new).unwrap();
        }
        let expected = if steps_done == 0 { &old } else { &new };
        assert!(same(&world.loaded().credentials, expected), "after {steps_done} steps");

        world.store.recover().unwrap();
        assert!(same(&world.loaded().credentials, expected), "after {steps_done} steps");
        assert_eq!(world.files().len(), 3);
        world.store.recover().unwrap();
    }
}

#[test]
fn a_crash_while_joining_leaves_no_pair_or_a_matching_one() {
    for steps_done in 0..=SaveStep::ALL.len() {
        let world = World::new();
        world.store.save_roots(world.ca.roots()).unwrap();
        let new = world.credentials("new");
        for step in &SaveStep::ALL[..steps_done] {
            world.store.perform(*step, &new).unwrap();
        }
        assert_eq!(world.store.load().unwrap().is_some(), steps_done > 0);
    }
}

#[test]
fn half_written_files_are_ignored_and_replaced() {
    let (world, old) = World::member();
    for name in [ROOTS, CERT, KEY, STAGED] {
        let torn = world.store.path(&format!(".{name}.new"));
        fs::write(&torn, "-----BEGIN").unwrap();
        fs::set_permissions(&torn, Permissions::from_mode(0o444)).unwrap();
    }
    assert!(same(&world.loaded().credentials, &old));
    let new = world.credentials("new");
    world.store.save_roots(world.ca.roots()).unwrap();
    world.store.save(&new).unwrap();
    assert!(same(&world.loaded().credentials, &new));
    assert_eq!(world.files().len(), 3);
}

#[test]
fn reading_while_another_process_saves_always_finds_a_pair() {
    let (world, _) = World::member();
    let pairs = [world.credentials("a"), world.credentials("b")];
    let saved = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..40 {
                world.store.save(&pairs[round % 2]).unwrap();
            }
        });
        let mut reads = 0;
        while !writer.is_finished() {
            world.loaded();
            reads += 1;
        }
        writer.join().unwrap();
        reads
    });
    assert!(saved > 0);
}

#[test]
fn a_torn_read_is_repeated() {
    let torn = || Err(StoreError::Missing { path: KEY.into() });
    // The writer staged a pair after the reader checked for one.
    let mut staged = [None, Some("new")].into_iter();
    let pair = read_pair(|| Ok(staged.next().unwrap()), torn).unwrap();
    assert_eq!(pair, Some("new"));
    // The writer finished before the reader's second attempt.
    let mut installed = [torn(), Ok(Some("new"))].into_iter();
    let pair = read_pair(|| Ok(None), || installed.next().unwrap()).unwrap();
    assert_eq!(pair, Some("new"));
    // A pair that stays torn is damaged.
    let mut reads = 0;
    let damage = read_pair(
        || {
            reads += 1;
            Ok(None)
        },
        torn,
    );
    assert!(matches!(damage, Err(StoreError::Missing { .. })));
    assert_eq!(reads, READ_ATTEMPTS_MAX);
}

#[test]
fn a_mixed_pair_without_a_staged_one_is_refused() {
    let (world, _) = World::member();
    let other = world.credentials("other");
    fs::write(world.store.path(KEY), other.key().pem()).unwrap();
    let error = world.store.load().unwrap_err();
    assert!(matches!(error, StoreError::Credentials { source: CredentialsError::KeyMismatch, .. }));
}

#[test]
fn missing_and_damaged_files_are_named() {
    for (name, content) in [
        (ROOTS, None),
        (CERT, None),
        (KEY, None),
        (KEY, Some("x")),
        (CERT, Some("x")),
        (ROOTS, Some("x")),
        (STAGED, Some("x")),
    ] {
        let (world, _) = World::member();
        match content {
            None => fs::remove_file(world.store.path(name)).unwrap(),
            Some(text) => fs::write(world.store.path(name), text).unwrap(),
        }
        let error = world.store.load().unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn nothing_is_left_after_wiping_and_a_new_join_works() {
    let (world, _) = World::member();
    // A backup of the state directory includes the contents of the tmpfs.
    let copied = world.dir.path().join("certificates.open");
    fs::create_dir(&copied).unwrap();
    fs::write(copied.join("seals"), "unsealing\n").unwrap();
    world.store.wipe().unwrap();
    assert!(world.store.load().unwrap().is_none());
    assert_eq!(fs::read_dir(world.dir.path()).unwrap().count(), 0);
    world.store.wipe().unwrap();
    world.store.save_roots(world.ca.roots()).unwrap();
    world.store.save(&world.credentials("again")).unwrap();
    assert_eq!(world.loaded().credentials.identity().node_id, "again");
}

#[test]
fn an_interrupted_wipe_is_finished() {
    let (world, _) = World::member();
    let wiped = world.dir.path().join(WIPED_DIR);
    fs::rename(world.store.dir(), &wiped).unwrap();
    assert!(world.store.load().unwrap().is_none());
    world.store.recover().unwrap();
    assert!(!wiped.exists());
}

#[test]
#[ignore = "needs root"]
fn a_manager_key_is_sealed_while_a_wrapping_key_is_active() {
    let (world, _) = World::member();
    let manager = world.credentials_as("manager", Role::Manager);
    let wrapping_key = crate::WrappingKey::from_bytes([1; 32]);
    let newer = crate::WrappingKey::from_bytes([2; 32]);
    let on_disk = || fs::read_to_string(world.store.path(KEY)).unwrap();
    world.store.save(&manager).unwrap();
    assert_eq!(
        (world.store.active_wrapping_key().unwrap(), world.store.sealed_with().unwrap()),
        (None, None)
    );

    world.store.add_wrapping_keys(std::slice::from_ref(&wrapping_key), true).unwrap();
    assert!(same(&world.loaded().credentials, &manager), "an unsealed key stays readable");
    for steps_done in 1..=SaveStep::ALL.len() {
        for step in &SaveStep::ALL[..steps_done] {
            world.store.perform(*step, &manager).unwrap();
        }
        assert!(same(&world.loaded().credentials, &manager), "after {steps_done} steps");
        assert_eq!(world.store.sealed_with().unwrap(), Some(wrapping_key.name()));
    }
    assert!(!on_disk().contains("BEGIN PRIVATE KEY"));
    assert_eq!(world.store.active_wrapping_key().unwrap(), Some(wrapping_key.name()));

    // The host reboots, and the operator unlocks the manager.
    world.store.remove_key_ring().unwrap();
    assert!(matches!(world.store.load(), Err(StoreError::Locked { .. })));
    world.store.recover().unwrap();
    world.store.add_wrapping_keys(&[newer.clone(), wrapping_key], true).unwrap();
    assert!(same(&world.loaded().credentials, &manager));
    world.store.save(&manager).unwrap();
    assert_eq!(world.store.sealed_with().unwrap(), Some(newer.name()));

    world.store.stop_sealing().unwrap();
    assert!(same(&world.loaded().credentials, &manager));
    world.store.save(&manager).unwrap();
    assert!(on_disk().contains("BEGIN PRIVATE KEY"));
    world.store.add_wrapping_keys(&[newer], true).unwrap();
    world.store.save(&world.credentials("worker")).unwrap();
    assert!(on_disk().contains("BEGIN PRIVATE KEY"), "a worker's key is never sealed");
    world.store.wipe().unwrap();
    assert_eq!(fs::read_dir(world.dir.path()).unwrap().count(), 0);
}
