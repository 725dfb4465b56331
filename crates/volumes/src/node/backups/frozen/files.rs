//! Owns the files of a copy, and checks the space for them.

use super::{
    chunk_cache::ChunkCache,
    contents::{CancelCheck, ContentStore, LARGE_FILE_BYTES_MIN},
    manifest::ManifestReader,
    pass::{CopyPass, FileTotals, SourceTree, stored_bytes},
};
use crate::{
    error::{Result, refused},
    tree::usable_bytes,
};
use std::{
    collections::BTreeMap,
    fs::{File, Metadata},
    io::{BufWriter, Write as _},
    os::fd::AsRawFd as _,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::SystemTime,
};
use swarm_backup_job::FrozenCopy;
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{Directory, LinkPolicy, descriptor_path, real_path};

/// An estimate for one entry in the manifests of two passes.
const RECORD_BYTES: u64 = 512;

/// Dropping it deletes the copy.
pub struct FrozenFiles {
    source: SourceTree,
    /// Selects the file system of the copy.
    directory: Directory,
    manifest: File,
    contents: ContentStore,
    cache: ChunkCache,
    totals: FileTotals,
}

impl FrozenFiles {
    /// Copies a directory that has no writer. `cache` is the output of its preload.
    pub fn of_idle(directory: &Path, cache: Option<&Path>) -> Result<Self> {
        let source =
            SourceTree { path: real_path(directory, LinkPolicy::Protected)?, is_file: false };
        let mut files = Self::create(source, cache, &std::env::temp_dir())?;

        files.run_pass(SystemTime::now(), &|| Ok(()))?;
        Ok(files)
    }

    /// The result is valid until the next pass, and while this value lives.
    #[must_use]
    pub fn copy(&self) -> FrozenCopy {
        let manifest = descriptor_path(&self.manifest);
        let FileTotals { files, bytes, disk_bytes, .. } = self.totals;
        FrozenCopy {
            manifest,
            contents: descriptor_path(&self.contents.file),
            cache: self.cache.file.as_ref().map(descriptor_path),
            files,
            bytes,
            disk_bytes,
            ids: IdMapping::default(),
        }
    }

    /// Uses the file system of the source. If that is read-only or has no unnamed files, it uses
    /// that of `fallback`.
    pub(crate) fn create(
        source: SourceTree,
        cache: Option<&Path>,
        fallback: &Path,
    ) -> Result<Self> {
        let nearby = open_nearby_directory(&source)?;
        let is_nearby = nearby.create_unnamed_file().is_ok();
        let directory =
            if is_nearby { nearby } else { Directory::open(fallback, LinkPolicy::Protected)? };

        let manifest = create_unnamed(&directory)?;
        let contents = create_unnamed(&directory)?;
        let has_reflinks = is_nearby && try_reflink(&manifest, &contents);

        Ok(Self {
            directory,
            source,
            manifest,
            contents: ContentStore::new(contents, has_reflinks),
            cache: ChunkCache::open(cache)?,
            totals: FileTotals::default(),
        })
    }

    /// Makes the copy equal to the source. The copy is useless after an error.
    pub(crate) fn run_pass(&mut self, started_at: SystemTime, check: CancelCheck<'_>) -> Result {
        let previous = ManifestReader::open(&descriptor_path(&self.manifest))?;
        self.manifest = create_unnamed(&self.directory)?;
        let manifest = BufWriter::new(&self.manifest);

        let mut pass = CopyPass {
            previous,
            manifest,
            contents: &mut self.contents,
            cache: &self.cache,
            started_at,
            check,
            totals: FileTotals::default(),
        };
        pass.copy_tree(&self.source)?;

        pass.manifest.flush()?;
        self.totals = pass.totals;
        pass.contents.finish_pass()
    }

    fn measure_needed_bytes(&self, check: CancelCheck<'_>) -> Result<u64> {
        let needed_for = |file: &Metadata| {
            let shares_blocks = self.contents.has_reflinks && file.len() >= LARGE_FILE_BYTES_MIN;
            let is_preloaded = self.cache.find_offset(file).is_some();
            if !file.is_file() || shares_blocks || is_preloaded {
                RECORD_BYTES
            } else {
                RECORD_BYTES + stored_bytes(file)
            }
        };

        let mut bytes = 0;
        self.source.walk(&mut |_, inode| {
            bytes += needed_for(&inode.metadata);
            check()
        })?;
        Ok(bytes)
    }
}

/// Fails unless each file system can hold all of its copies.
pub(crate) fn check_space(copies: &[FrozenFiles], check: CancelCheck<'_>) -> Result {
    let mut needed_by_device = BTreeMap::<u64, u64>::new();
    for copy in copies {
        let needed = needed_by_device.entry(copy.manifest.metadata()?.dev()).or_default();
        *needed += copy.measure_needed_bytes(check)?;

        let usable = usable_bytes(&copy.directory)?;
        if *needed > usable {
            return Err(refused(format!(
                "a consistent copy needs {} MB, and the disk can spare {} MB; \
                 free some space, or name a dump command",
                needed.div_ceil(1_000_000),
                usable / 1_000_000
            )));
        }
    }

    Ok(())
}

/// Prefers the parent of the source, because a copy outside the source causes no inotify event
/// there.
fn open_nearby_directory(source: &SourceTree) -> Result<Directory> {
    let directory = source.open_directory()?;
    let Some(parent_path) = source.path.parent() else { return Ok(directory) };

    let parent = Directory::open(parent_path, LinkPolicy::None)?;
    let is_same_file_system = parent.id()?.device == directory.id()?.device;
    Ok(if is_same_file_system { parent } else { directory })
}

fn create_unnamed(directory: &Directory) -> Result<File> {
    directory
        .create_unnamed_file()
        .map_err(|error| refused(format!("could not create a file for the copy: {error}")))
}

/// Returns whether `target` now shares the blocks of `source`.
fn try_reflink(source: &File, target: &File) -> bool {
    // SAFETY: both descriptors are open, and the request takes no pointer.
    unsafe { libc::ioctl(target.as_raw_fd(), libc::FICLONE, source.as_raw_fd()) == 0 }
}
