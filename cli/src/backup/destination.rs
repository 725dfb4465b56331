//! Names backup files, and publishes them atomically.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use swarm_files::beneath::{Directory, LinkPolicy, PartialFile};
use swarm_types::{ClusterId, backups::BackupKey};

const PARTIAL_PREFIX: &str = ".swarm-backup-";
const PARTIAL_SUFFIX: &str = ".partial";
const KEY_FILE_BYTES_MAX: u64 = 4096;
/// The width is fixed, so names sort by time.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S.%6fZ";

/// The file or the directory that receives backups.
pub(super) struct Destination {
    directory: Directory,
    directory_path: PathBuf,
    /// `None` if each backup gets a new name.
    file_name: Option<OsString>,
}

impl Destination {
    pub(super) fn resolve(target: &str) -> io::Result<Self> {
        let path = Path::new(target);
        match Directory::open(path, LinkPolicy::Protected) {
            Ok(directory) => {
                return Ok(Self { directory, directory_path: path.to_owned(), file_name: None });
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => return Err(error),
        }
        if target.ends_with('/') {
            return Err(io::Error::other("no such directory"));
        }

        let (parent, name) = Directory::open_parent(path, LinkPolicy::Protected)?;
        // The rename would replace a device or a link such as `/dev/stdout`.
        if parent.find(name)?.is_some_and(|existing| !existing.is_file()) {
            return Err(io::Error::other("not a regular file or a directory"));
        }
        if parent.read_file(name, KEY_FILE_BYTES_MAX).is_ok_and(|content| is_key(&content)) {
            return Err(io::Error::other("the file holds a key, and is never overwritten"));
        }

        Ok(Self {
            directory: parent,
            directory_path: path.with_file_name(""),
            file_name: Some(name.to_owned()),
        })
    }

    /// Creates a temporary file with mode 0600, and removes those of killed runs. A lock marks the
    /// file as in use.
    pub(super) fn create_partial_file(&self) -> io::Result<PartialFile> {
        let is_partial =
            |name: &str| name.starts_with(PARTIAL_PREFIX) && name.ends_with(PARTIAL_SUFFIX);
        for name in self.list_files(is_partial)? {
            // The file may belong to another user, which must not prevent this backup.
            let _ = self.remove_if_unlocked(&name);
        }

        loop {
            let partial = PartialFile::create(&self.directory, PARTIAL_PREFIX, PARTIAL_SUFFIX)?;
            // On a file system without locks, other runs cannot lock the file either and leave it
            // alone.
            let _ = partial.file().lock();
            // Another run may have removed the file before it was locked.
            if partial.has_its_name()? {
                return Ok(partial);
            }
        }
    }

    /// Makes a complete file durable under its final path, and returns that path.
    pub(super) fn publish_file(
        &self,
        partial: PartialFile,
        cluster: &ClusterId,
    ) -> io::Result<PathBuf> {
        let name = match &self.file_name {
            Some(name) => name.clone(),
            None => {
                let time = jiff::Timestamp::now().strftime(TIME_FORMAT);
                format!("swarm-{cluster}-{time}.backup").into()
            }
        };

        partial.publish(&name)?;
        self.directory.sync()?;
        Ok(self.directory_path.join(name))
    }

    /// Returns the sorted names of regular files.
    fn list_files(&self, matches_name: impl Fn(&str) -> bool) -> io::Result<Vec<OsString>> {
        let mut names = self.directory.sorted_names()?;
        names.retain(|name| name.to_str().is_some_and(&matches_name));
        names.retain(|name| self.directory.status(name).is_ok_and(|status| status.is_file()));
        Ok(names)
    }

    fn remove_if_unlocked(&self, name: &OsString) -> io::Result<()> {
        let file = self.directory.open_file(name)?;
        file.try_lock_shared()?;
        self.directory.remove_file(name)
    }
}

fn is_key(content: &[u8]) -> bool {
    let text = swarm_text::decode_lossy(content);
    BackupKey::parse(&text).is_ok() || text.contains("AGE-SECRET-KEY-")
}
