//! One pass over the source of a copy. It spends one system call on an unchanged file.

use super::{
    chunk_cache::ChunkCache,
    contents::{Allocation, CancelCheck, ContentStore},
    manifest::{
        Description, ManifestReader, PreloadedFile, Record, stamp_of_metadata, stamp_of_status,
    },
};
use crate::{
    copy::is_stamp_reliable,
    error::{Result, refused},
    tree::{DEPTH_MAX, Inode, describe_file, walk},
};
use serde::{Deserialize, Serialize};
use std::{
    ffi::OsStr,
    fs::{File, Metadata},
    io::{self, BufWriter},
    ops::Range,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_files::{
    beneath::{Directory, LinkPolicy, is_refused_link},
    ignore_not_found,
};
use swarm_protocol::volumes::VolumeError;

/// A snapshot lists 67 bytes for each 8 MiB of a hole, and each reader of the snapshot parses them.
/// A copy with more holes fails.
const HOLE_BYTES_MAX: u64 = 8 << 40;

/// A directory, or a single file. The copy of a file is a directory with only that file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceTree {
    /// Has no symbolic link.
    pub(crate) path: PathBuf,
    pub(crate) is_file: bool,
}

impl SourceTree {
    pub(super) fn directory(&self) -> &Path {
        match self.path.parent() {
            Some(parent) if self.is_file => parent,
            _ => &self.path,
        }
    }

    /// Visits the entries in any order, each with its path in the copy.
    pub(super) fn walk(&self, visit: &mut dyn FnMut(&[u8], &Inode) -> Result) -> Result {
        let root = self.open_directory()?;
        match self.path.file_name() {
            Some(name) if self.is_file => visit(name.as_bytes(), &root.pin(name)?),
            _ => walk(&root, visit),
        }
    }

    pub(crate) fn open_directory(&self) -> Result<Directory> {
        match Directory::open(self.directory(), LinkPolicy::None) {
            Ok(directory) => Ok(directory),
            Err(error) if is_refused_link(&error) => {
                Err(refused(format!("{} was replaced during the backup", self.path.display())))
            }
            Err(error) => Err(refused(format!(
                "the agent cannot open {}: {error}",
                self.directory().display()
            ))),
        }
    }
}

pub(super) struct CopyPass<'a> {
    pub(super) previous: ManifestReader,
    pub(super) manifest: BufWriter<&'a File>,
    pub(super) contents: &'a mut ContentStore,
    pub(super) cache: &'a ChunkCache,
    pub(super) started_at: SystemTime,
    pub(super) check: CancelCheck<'a>,
    pub(super) totals: FileTotals,
}

#[derive(Clone, Copy, Default)]
pub(super) struct FileTotals {
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) disk_bytes: u64,
    hole_bytes: u64,
}

impl FileTotals {
    pub(super) fn add_file(&mut self, bytes: u64, sectors: u64, links: u64) -> Result {
        let stored_bytes = bytes.min(sectors * 512);

        self.hole_bytes += bytes - stored_bytes;
        if self.hole_bytes > HOLE_BYTES_MAX {
            return Err(refused(format!(
                "the sparse files of the volume have more than {} TiB of holes, \
                 which a backup cannot list; shorten them, or name a dump command",
                HOLE_BYTES_MAX >> 40
            )));
        }

        self.files += 1;
        self.bytes += bytes;
        self.disk_bytes += stored_bytes / links.max(1);
        Ok(())
    }
}

/// Returns the size of a file without its holes.
pub(super) fn stored_bytes(file: &Metadata) -> u64 {
    file.len().min(file.blocks() * 512)
}

impl CopyPass<'_> {
    pub(super) fn copy_tree(&mut self, source: &SourceTree) -> Result {
        let root = source.open_directory()?;
        self.copy_entry(b"", &Inode::of_directory(&root)?, None)?;

        match source.path.file_name() {
            Some(name) if source.is_file => {
                let previous = self.previous.find_record(name.as_bytes())?;
                self.copy_entry(name.as_bytes(), &root.pin(name)?, previous)
            }
            _ => self.copy_children(b"", &root, 1),
        }
    }

    fn copy_children(&mut self, parent_path: &[u8], parent: &Directory, depth: usize) -> Result {
        let failed = |error| VolumeError::from(error).at(parent_path);
        let separator: &[u8] = if parent_path.is_empty() { b"" } else { b"/" };

        for name in SortedNames::read(parent).map_err(failed)?.iter() {
            (self.check)()?;
            if depth > DEPTH_MAX {
                return Err(refused(format!(
                    "the volume has more than {DEPTH_MAX} levels of directories"
                )));
            }

            let path = [parent_path, separator, name].concat();
            let previous = self.previous.find_record(&path)?;
            if let Some(record) = &previous
                && let Ok(status) = parent.status(OsStr::from_bytes(name))
                && record.has_stamp(&stamp_of_status(&status))
            {
                // The file is unchanged since the previous pass.
                self.totals
                    .add_file(status.bytes, status.sectors, status.links)
                    .map_err(|error| error.at(&path))?;
                record.write(&mut self.manifest)?;
                continue;
            }

            // The entry may have vanished since the directory was read.
            let child = ignore_not_found(parent.pin(OsStr::from_bytes(name)))
                .map_err(|error| VolumeError::from(error).at(&path))?;
            let Some(child) = child else { continue };

            self.copy_entry(&path, &child, previous).map_err(|error| error.at(&path))?;
            if child.metadata.is_dir() {
                self.copy_children(&path, &child.into_directory()?, depth + 1)?;
            }
        }

        Ok(())
    }

    fn copy_entry(&mut self, path: &[u8], inode: &Inode, previous: Option<Record>) -> Result {
        let metadata = &inode.metadata;
        let mut description = Description {
            entry: describe_file(path, inode)?,
            device: metadata.dev(),
            inode: metadata.ino(),
            links: metadata.nlink(),
            bytes: 0,
            allocation: Allocation::default(),
            preloaded: None,
        };

        if !metadata.is_file() {
            return Record::new(&description, None).write(&mut self.manifest);
        }

        self.totals.add_file(metadata.len(), metadata.blocks(), metadata.nlink())?;
        description.bytes = metadata.len();
        let stamp = stamp_of_metadata(metadata);

        // The file is unchanged since a preload has read it.
        if let Some(offset) = self.cache.find_offset(metadata) {
            description.preloaded =
                Some(PreloadedFile { offset, data_bytes: stored_bytes(metadata) });
            return Record::new(&description, Some(stamp)).write(&mut self.manifest);
        }

        let file = inode.open()?;
        let is_reliable = is_stamp_reliable(&file, metadata, self.started_at)?;
        let previous = match previous {
            Some(record) => Some(record.describe()?.allocation),
            None => None,
        };
        description.allocation =
            self.contents.store_file(&file, metadata.len(), previous, self.check)?;

        Record::new(&description, is_reliable.then_some(stamp)).write(&mut self.manifest)
    }
}

/// The names in a directory, without an allocation for each.
struct SortedNames {
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl SortedNames {
    fn read(directory: &Directory) -> io::Result<Self> {
        let mut bytes = Vec::new();
        let mut ranges = Vec::new();
        for name in directory.names()? {
            let start = bytes.len();
            bytes.extend_from_slice(name?.as_bytes());
            ranges.push(start..bytes.len());
        }

        ranges.sort_unstable_by_key(|range| &bytes[range.clone()]);
        // A name appears twice if a process creates it again during the read.
        ranges.dedup_by_key(|range| &bytes[range.clone()]);
        Ok(Self { bytes, ranges })
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.bytes[range.clone()])
    }
}
