//! Stores secrets and configs in a tmpfs, with one directory per task. The engine bind-mounts the files read-only.
//!
//! The contents never reach a disk. The agent mounts the tmpfs before it writes the first file, and disables swapping for it if the kernel
//! supports that.

use super::super::{ExecutorError, TaskFile};
use bollard::models::{Mount, MountType};
use nix::unistd::{Gid, Uid, chown};
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};
use swarm_pki::tmpfs;
use swarm_types::TaskId;

const TEMP_EXTENSION: &str = "new";

#[derive(Debug, Clone)]
pub(super) struct TaskFiles {
    root: PathBuf,
    /// The tasks whose files this process wrote and has not removed. The lock also guards the directory, so that a write never races with
    /// an unmount or with the cleanup of stale files.
    written: Arc<Mutex<BTreeSet<TaskId>>>,
}

impl TaskFiles {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, written: Arc::default() }
    }

    /// Writes or replaces the files of a task, and returns their bind mounts.
    pub(super) async fn write(&self, task: TaskId, files: &[TaskFile]) -> Result<Vec<Mount>, ExecutorError> {
        let files = files.to_vec();
        let writing = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            written.insert(task);
            write_all(root, task, &files)
        };
        self.with_lock("the files of secrets and configs cannot be written", writing).await
    }

    /// Writes the files of a task unless they exist, because a container may be mounting them.
    pub(super) async fn restore(&self, task: TaskId, files: &[TaskFile]) -> Result<(), ExecutorError> {
        let adopting = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            written.insert(task);
            root.join(task.as_str()).try_exists()
        };
        if !self.with_lock("could not check the files of a task", adopting).await? {
            self.write(task, files).await?;
        }
        Ok(())
    }

    pub(super) async fn has(&self, task: TaskId) -> Result<bool, ExecutorError> {
        let checking = move |root: &Path, _: &mut BTreeSet<TaskId>| root.join(task.as_str()).try_exists();
        self.with_lock("could not check the files of a task", checking).await
    }

    pub(super) async fn remove(&self, task: TaskId) -> Result<(), ExecutorError> {
        let removing = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            remove_directory(&root.join(task.as_str()))?;
            written.remove(&task);
            Ok(())
        };
        self.with_lock("the files of a task cannot be removed", removing).await
    }

    /// Removes the files that a previous agent process wrote, except those of `tasks`.
    pub(super) async fn retain(&self, tasks: &BTreeSet<TaskId>) -> Result<(), ExecutorError> {
        let tasks = tasks.clone();
        let removing = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            for (task, directory) in task_directories(root)? {
                if !tasks.contains(&task) && !written.contains(&task) {
                    remove_directory(&directory)?;
                }
            }
            Ok(())
        };
        self.with_lock("could not remove stale task files", removing).await
    }

    /// Removes all files and unmounts the tmpfs.
    pub(super) async fn clear(&self) -> Result<(), ExecutorError> {
        let clearing = |root: &Path, written: &mut BTreeSet<TaskId>| {
            for (_, directory) in task_directories(root)? {
                remove_directory(&directory)?;
            }
            written.clear();
            tmpfs::unmount_and_remove(root)
        };
        self.with_lock("could not remove the files of secrets and configs", clearing).await
    }

    /// Runs `act` on a blocking thread. Dropping the future does not cancel it.
    async fn with_lock<T: Send + 'static>(
        &self,
        what: &'static str,
        act: impl FnOnce(&Path, &mut BTreeSet<TaskId>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ExecutorError> {
        let Self { root, written } = self.clone();
        let acting = tokio::task::spawn_blocking(move || act(&root, &mut written.lock().expect("the lock is not poisoned")));
        let done = acting.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        done.map_err(|source| ExecutorError::Transient { what: format!("{what}: {source}"), source: Some(source.into()) })
    }
}

/// Includes unfinished directories.
fn task_directories(root: &Path) -> io::Result<Vec<(TaskId, PathBuf)>> {
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let task = path.file_stem().and_then(|name| name.to_str()).and_then(|name| TaskId::parse(name).ok());
        found.extend(task.map(|task| (task, path)));
    }
    Ok(found)
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn write_all(root: &Path, task: TaskId, files: &[TaskFile]) -> io::Result<Vec<Mount>> {
    if tmpfs::ensure_mounted(root)? {
        tracing::info!(path = %root.display(), "mounted a tmpfs for secrets and configs");
    }
    // The rename ensures that a task's directory is complete, even after a crash.
    let directory = root.join(task.as_str());
    let unfinished = directory.with_extension(TEMP_EXTENSION);
    remove_directory(&unfinished)?;
    fs::DirBuilder::new().mode(0o700).create(&unfinished)?;
    for (number, file) in files.iter().enumerate() {
        write_one(&unfinished.join(number.to_string()), file)?;
    }
    remove_directory(&directory)?;
    fs::rename(&unfinished, &directory)?;
    Ok(files.iter().enumerate().map(|(number, file)| mount(&directory.join(number.to_string()), file)).collect())
}

fn write_one(path: &Path, file: &TaskFile) -> io::Result<()> {
    let mut opened = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    io::Write::write_all(&mut opened, file.contents.bytes())?;
    chown(path, Some(Uid::from_raw(file.uid)), Some(Gid::from_raw(file.gid)))?;
    // The mode comes last, because `chown` clears the setuid and setgid bits.
    opened.set_permissions(fs::Permissions::from_mode(file.mode))
}

fn mount(path: &Path, file: &TaskFile) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(path.display().to_string()),
        target: Some(file.target.clone()),
        read_only: Some(true),
        ..Mount::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;

    fn task(n: u8) -> TaskId {
        TaskId::from_random([n; 16])
    }

    fn file(target: &str, uid: u32, mode: u32) -> TaskFile {
        TaskFile { target: target.into(), uid, gid: 7, mode, contents: b"hidden".to_vec().into() }
    }

    fn has_directory(files: &TaskFiles, task: TaskId) -> bool {
        files.root.join(task.as_str()).exists()
    }

    #[tokio::test]
    async fn files_are_in_memory_and_leave_nothing() {
        if !Uid::effective().is_root() {
            return; // Mounting requires root.
        }
        let dir = tempfile::tempdir().expect("a directory");
        let files = TaskFiles::new(dir.path().join("files"));
        files.clear().await.expect("nothing to clear");
        let mounts = files.write(task(1), &[file("/a", 5, 0o400), file("/b", 0, 0o4755)]).await.expect("written");
        let source = PathBuf::from(mounts[0].source.as_deref().expect("a source"));
        let metadata = fs::metadata(&source).expect("a file");
        assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o7777), (5, 7, 0o400));
        assert_eq!(fs::metadata(mounts[1].source.as_deref().expect("a source")).expect("a file").mode() & 0o7777, 0o4755);
        assert_eq!((mounts[0].target.as_deref(), mounts[0].read_only), (Some("/a"), Some(true)));
        assert_eq!(fs::read(&source).expect("readable"), b"hidden");
        assert!(tmpfs::is_mounted(&files.root).expect("a directory"));
        // A restarted agent reuses the tmpfs and removes stale files.
        let later = TaskFiles::new(files.root.clone());
        later.write(task(2), &[file("/a", 0, 0o444)]).await.expect("written");
        later.write(task(3), &[file("/a", 0, 0o444)]).await.expect("written");
        later.remove(task(3)).await.expect("removed");
        assert!(has_directory(&later, task(1)) && !has_directory(&later, task(3)));
        assert!(later.has(task(1)).await.expect("readable") && !later.has(task(3)).await.expect("readable"));
        fs::create_dir(later.root.join(task(3).as_str()).with_extension(TEMP_EXTENSION)).expect("a directory");
        assert!(!later.has(task(3)).await.expect("readable"), "an unfinished directory does not count");
        later.retain(&BTreeSet::new()).await.expect("cleaned");
        assert_eq!(task_directories(&later.root).expect("readable"), [(task(2), later.root.join(task(2).as_str()))]);
        later.clear().await.expect("cleared");
        assert!(!files.root.exists());
    }
}
