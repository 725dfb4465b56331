use super::*;
use std::{
    os::{
        fd::AsRawFd as _,
        unix::fs::{FileExt as _, PermissionsExt as _},
    },
    ptr::null_mut,
};
use swarm_backup_job::PreloadOrder;
use swarm_protocol::volumes::VolumeError;
use swarm_volumes::{ChunkId, ChunkStore, FileContents, Preload};

impl Fixture {
    /// The further file `large` makes the first preload wait until all stamps are reliable.
    fn with_files(names: &[&str]) -> Self {
        // `/tmp` may be a tmpfs, where no stamp is reliable.
        let fixture = Self::in_directory(tempfile::tempdir_in("/var/tmp").unwrap());
        fs::write(fixture.path("cache"), "").unwrap();

        for name in names {
            let path = fixture.path("volume").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, random_chunks(1)).unwrap();
        }
        fs::write(fixture.path("volume/large"), random_chunks(17)).unwrap();
        fixture
    }

    fn preload_order(&self) -> PreloadOrder {
        let path = self.path("volume").canonicalize().unwrap();
        PreloadOrder { path, is_file: false, cache: Some(self.path("cache")) }
    }

    fn preload(&self) {
        let transfer = Transfer::Preload(self.preload_order());
        self.run(Operation::Local(Access::Preload { limit: None }, transfer)).unwrap();
        fs::rename(self.path("output"), self.path("cache")).unwrap();
    }

    fn freeze(&self) -> FrozenFiles {
        FrozenFiles::of_idle(&self.path("volume"), Some(&self.path("cache"))).unwrap()
    }

    fn open_for_writing(&self, name: &str) -> fs::File {
        fs::File::options().read(true).write(true).open(self.path("volume").join(name)).unwrap()
    }

    /// Also expects that the snapshot equals the volume.
    #[track_caller]
    fn assert_copies(&self, expected: &[&str]) {
        let files = self.freeze();
        self.restore(&self.save_copy(&files).unwrap()).unwrap();
        assert_eq!(describe_tree(&self.path("restored")), describe_tree(&self.path("volume")));

        let copied = FrozenEntries::open(&files.copy())
            .unwrap()
            .map(Result::unwrap)
            .filter(|file| file.bytes > 0 && matches!(file.contents, FrozenContents::Copied(_)))
            .map(|file| String::from_utf8(file.entry.path.into_vec()).unwrap());
        assert_eq!(Vec::from_iter(copied), expected);
    }
}

struct CompleteStore;

impl ChunkStore for CompleteStore {
    fn has_chunks(&self, _: &[ChunkId]) -> bool {
        true
    }

    fn add_file(&mut self, _: &FileContents) -> Result<Vec<ChunkId>> {
        panic!("the preload reads a file");
    }
}

/// The start of a file, mapped for writing. No descriptor stays open.
struct Mapping(*mut libc::c_void);

impl Mapping {
    fn of(file: &fs::File) -> Self {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses an unused address.
        let address =
            unsafe { libc::mmap(null_mut(), 1, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        assert_ne!(address, libc::MAP_FAILED);
        Self(address)
    }

    fn store(&self, value: u64) {
        // SAFETY: the page is mapped, and the file covers it.
        unsafe { self.0.cast::<u64>().write_volatile(value) };
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: no reference leads into the page.
        unsafe { libc::munmap(self.0, 1) };
    }
}

#[test]
#[ignore = "needs /var/tmp on ext4, XFS or Btrfs"]
fn an_unchanged_file_is_neither_read_nor_copied_under_any_name() {
    let fixture = Fixture::with_files(&["album/photo", "sparse"]);
    fs::hard_link(fixture.path("volume/album/photo"), fixture.path("volume/link")).unwrap();
    fixture.open_for_writing("sparse").write_all_at(b"end", 30 * CHUNK as u64).unwrap();
    fixture.preload();

    fs::rename(fixture.path("volume/album"), fixture.path("volume/renamed")).unwrap();
    let mut cache = Vec::new();
    Preload::prepare(&fixture.preload_order())
        .unwrap()
        .run(&mut CompleteStore, &mut cache)
        .unwrap();
    fs::write(fixture.path("cache"), cache).unwrap();

    fixture.assert_copies(&[]);
}

#[test]
#[ignore = "needs /var/tmp on ext4, XFS or Btrfs"]
fn each_kind_of_change_after_the_preload_reaches_the_snapshot() {
    let changed = ["backdated", "mapped before", "mapped later", "mode", "replaced"];
    let fixture = Fixture::with_files(&changed);
    let early_mapping = Mapping::of(&fixture.open_for_writing("mapped before"));
    early_mapping.store(1);
    // The write makes the preload wait for the stamp of the mapped file as well.
    fixture.open_for_writing("large").write_all_at(b"new", 0).unwrap();
    fixture.preload();

    // The page is still dirty, so this store moves no time.
    early_mapping.store(2);
    drop(early_mapping);
    Mapping::of(&fixture.open_for_writing("mapped later")).store(3);

    let backdated = fixture.open_for_writing("backdated");
    let modified = backdated.metadata().unwrap().modified().unwrap();
    backdated.write_all_at(b"other contents", 0).unwrap();
    backdated.set_modified(modified).unwrap();

    fixture.open_for_writing("mode").set_permissions(fs::Permissions::from_mode(0o700)).unwrap();
    fs::remove_file(fixture.path("volume/replaced")).unwrap();
    fs::write(fixture.path("volume/replaced"), random_chunks(1)).unwrap();

    fixture.assert_copies(&changed);
}

#[test]
#[ignore = "needs /var/tmp on ext4, XFS or Btrfs"]
fn a_lost_pack_interrupts_the_backup_and_the_next_preload_replaces_it() {
    let fixture = Fixture::with_files(&[]);
    fixture.preload();

    fs::remove_dir_all(fixture.path("target/volumes/db/data")).unwrap();
    let outcome = fixture.save_copy(&fixture.freeze());
    fixture.preload();

    assert!(matches!(outcome, Err(VolumeError::Interrupted(_))), "{outcome:?}");
    fixture.assert_copies(&[]);
}

#[test]
#[ignore = "needs /var/tmp on ext4, XFS or Btrfs"]
fn a_damaged_cache_only_costs_a_read() {
    let fixture = Fixture::with_files(&[]);
    fixture.preload();
    let intact = fs::read(fixture.path("cache")).unwrap();
    let mut swapped_chunks = intact.clone();
    swapped_chunks[intact.len() - 64..].rotate_left(32);

    for damaged in [&swapped_chunks[..], &intact[..intact.len() - 32], &[0xff; 99], &[0; 99]] {
        fs::write(fixture.path("cache"), damaged).unwrap();
        fixture.preload();

        assert_eq!(fs::read(fixture.path("cache")).unwrap(), intact);
    }
}
