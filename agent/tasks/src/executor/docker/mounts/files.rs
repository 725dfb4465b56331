//! Stores secrets and configs in a tmpfs, with one directory per task. The engine bind-mounts the
//! files read-only.
//!
//! The contents never reach a disk. The agent mounts the tmpfs before it writes the first file, and
//! disables swapping for it if the kernel supports that.
//!
//! The engine mounts the source of a bind again for `--volumes-from` and `docker cp`, which would
//! reveal the contents. The sources therefore lead through a symbolic link, which points at the
//! contents only while the agent starts the task's container. At other times it points at
//! *stand-ins*. They are sockets, so that a program fails to open them instead of running with an
//! empty password.
//!
//! A reload overwrites the contents in place, because a bind mount of a file does not show a
//! rename. It leaves the link alone, and opens only paths in the task's directory, which no
//! container can change.

#![expect(
    clippy::disallowed_methods,
    reason = "the directories are private, and a container gets only single files"
)]

use crate::{
    executor::{ExecutorError, TaskFile},
    selinux::ContainerLabels,
};
use nix::{
    fcntl::OFlag,
    sys::stat::{Mode, SFlag, mknod},
    unistd::{Gid, Uid, chown},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{
        DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink,
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};
use swarm_engine::models::{Mount, MountType};
use swarm_files::ignore_not_found;
use swarm_pki::tmpfs;
use swarm_types::TaskId;

const TEMP_EXTENSION: &str = "new";
/// The entries of a task's directory.
const CONTENTS: &str = "contents";
const STAND_INS: &str = "stand-ins";
const LINK: &str = "current";
/// Exists from the first write of a reload until its signal.
const SIGNAL_DUE: &str = "signal-due";

#[derive(Debug, Clone)]
pub struct TaskFiles {
    root: PathBuf,
    /// The tasks whose files this process wrote and has not removed. The lock also guards the
    /// directory, so that a write never races with an unmount or with the cleanup of stale files.
    written: Arc<Mutex<BTreeSet<TaskId>>>,
    /// The lock also guards the links.
    starts: Arc<Mutex<Starts>>,
}

/// The starts in progress. Each holds a clone of its task's value.
#[derive(Debug, Default)]
struct Starts(BTreeMap<TaskId, Arc<ContainerLabels>>);

impl Starts {
    fn find(&mut self, task: TaskId) -> Option<Arc<ContainerLabels>> {
        self.0.retain(|_, start| Arc::strong_count(start) > 1);
        self.0.get(&task).cloned()
    }

    fn join(&mut self, task: TaskId, labels: ContainerLabels) -> Arc<ContainerLabels> {
        let start = self.find(task).unwrap_or_else(|| Arc::new(labels));
        self.0.insert(task, Arc::clone(&start));
        start
    }

    fn link_target(&mut self, task: TaskId) -> &'static str {
        if self.find(task).is_some() { CONTENTS } else { STAND_INS }
    }
}

impl TaskFiles {
    pub fn new(root: PathBuf) -> Self {
        Self { root, written: Arc::default(), starts: Arc::default() }
    }

    /// Whether any task may have files.
    pub fn is_used(&self) -> bool {
        self.root.exists()
    }

    /// Labels the contents for the container, and reveals them to the engine while `start` runs.
    /// Dropping the future leaves them revealed until the next `conceal`, because the
    /// engine goes on with the start.
    pub async fn reveal_during<T>(
        &self,
        task: TaskId,
        labels: ContainerLabels,
        start: impl Future<Output = T>,
    ) -> Result<T, ExecutorError> {
        let in_progress = {
            let mut starts = self.starts.lock().expect("the lock is not poisoned");
            labels.label_entries(&self.root.join(task.as_str()).join(CONTENTS)).map_err(
                |error| ExecutorError::Rejected(format!("secrets and configs: {error}")),
            )?;

            self.point_link(task, CONTENTS)?;
            starts.join(task, labels)
        };

        let started = start.await;

        drop(in_progress);
        self.conceal(task)?;
        Ok(started)
    }

    /// Does nothing during a start.
    pub(crate) fn conceal(&self, task: TaskId) -> Result<(), ExecutorError> {
        let mut starts = self.starts.lock().expect("the lock is not poisoned");
        self.point_link(task, starts.link_target(task))
    }

    /// Whether the process has the stand-ins, because its container was started without the agent.
    pub(crate) fn has_stand_ins(&self, task: TaskId, pid: i64) -> bool {
        // A process that has just exited has no mount table.
        let is_mounted = |table: Vec<u8>| {
            String::from_utf8_lossy(&table).contains(&format!(" /{task}/{STAND_INS}/"))
        };
        self.root.join(task.as_str()).exists()
            && fs::read(format!("/proc/{pid}/mountinfo")).is_ok_and(is_mounted)
    }

    /// Never blocks, because the link is in memory.
    fn point_link(&self, task: TaskId, directory: &str) -> Result<(), ExecutorError> {
        let link = self.root.join(task.as_str()).join(LINK);
        let replace = |target: PathBuf| {
            if target == Path::new(directory) {
                return Ok(());
            }

            let unfinished = link.with_extension(TEMP_EXTENSION);
            remove_directory(&unfinished)?;
            symlink(directory, &unfinished)?;
            fs::rename(&unfinished, &link)
        };

        match fs::read_link(&link).and_then(replace) {
            // Most tasks have no files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => {
                result.map_err(|source| transient("could not switch the files of a task", source))
            }
        }
    }

    /// Writes or replaces the files of a task, and returns their bind mounts.
    pub async fn write(
        &self,
        task: TaskId,
        files: &[TaskFile],
    ) -> Result<Vec<Mount>, ExecutorError> {
        let files = files.to_vec();
        let starts = Arc::clone(&self.starts);
        let writing = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            written.insert(task);
            write_all(root, task, &files, &starts)
        };
        self.with_lock("the files of secrets and configs cannot be written", writing).await
    }

    /// Writes the files of a task unless they exist, because a container may be mounting them.
    pub async fn restore(&self, task: TaskId, files: &[TaskFile]) -> Result<(), ExecutorError> {
        let adopting = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            written.insert(task);
            root.join(task.as_str()).try_exists()
        };
        let exists = self.with_lock("could not check the files of a task", adopting).await?;

        if !exists {
            self.write(task, files).await?;
        }
        Ok(())
    }

    /// Overwrites the files whose contents differ. Returns whether any has changed since the last
    /// [`Self::confirm_signal`].
    pub(crate) async fn overwrite(
        &self,
        task: TaskId,
        files: &[TaskFile],
    ) -> Result<bool, ExecutorError> {
        let files = files.to_vec();
        let writing = move |root: &Path, _: &mut BTreeSet<TaskId>| {
            overwrite_all(&root.join(task.as_str()), &files)
        };
        self.with_lock("could not overwrite the files of a task", writing).await
    }

    pub(crate) async fn confirm_signal(&self, task: TaskId) -> Result<(), ExecutorError> {
        let removing = move |root: &Path, _: &mut BTreeSet<TaskId>| {
            ignore_not_found(fs::remove_file(root.join(task.as_str()).join(SIGNAL_DUE)))
        };
        self.with_lock("could not record the signal to a task", removing).await.map(drop)
    }

    pub async fn has(&self, task: TaskId) -> Result<bool, ExecutorError> {
        let checking =
            move |root: &Path, _: &mut BTreeSet<TaskId>| root.join(task.as_str()).try_exists();
        self.with_lock("could not check the files of a task", checking).await
    }

    pub async fn remove(&self, task: TaskId) -> Result<(), ExecutorError> {
        let removing = move |root: &Path, written: &mut BTreeSet<TaskId>| {
            remove_directory(&root.join(task.as_str()))?;
            written.remove(&task);
            Ok(())
        };
        self.with_lock("the files of a task cannot be removed", removing).await
    }

    /// Removes the files that a previous agent process wrote, except those of `tasks`.
    pub async fn retain(&self, tasks: &BTreeSet<TaskId>) -> Result<(), ExecutorError> {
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
    pub async fn clear(&self) -> Result<(), ExecutorError> {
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
        let Self { root, written, .. } = self.clone();
        let acting = tokio::task::spawn_blocking(move || {
            act(&root, &mut written.lock().expect("the lock is not poisoned"))
        });
        let done = acting.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        done.map_err(|source| transient(what, source))
    }
}

fn transient(what: &str, source: io::Error) -> ExecutorError {
    ExecutorError::Transient { what: format!("{what}: {source}"), source: Some(source.into()) }
}

/// Includes unfinished directories.
fn task_directories(root: &Path) -> io::Result<Vec<(TaskId, PathBuf)>> {
    let Some(entries) = ignore_not_found(fs::read_dir(root))? else { return Ok(Vec::new()) };

    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let task = path
            .file_stem()
            .and_then(|name| name.to_str())
            .and_then(|name| TaskId::parse(name).ok());
        if let Some(task) = task {
            found.push((task, path));
        }
    }
    Ok(found)
}

/// Also removes a symbolic link, without following it.
fn remove_directory(directory: &Path) -> io::Result<()> {
    ignore_not_found(fs::remove_dir_all(directory)).map(drop)
}

fn write_all(
    root: &Path,
    task: TaskId,
    files: &[TaskFile],
    starts: &Mutex<Starts>,
) -> io::Result<Vec<Mount>> {
    if tmpfs::ensure_mounted(root)? {
        tracing::info!(path = %root.display(), "mounted a tmpfs for secrets and configs");
    }

    // The rename ensures that a task's directory is complete, even after a crash.
    let directory = root.join(task.as_str());
    let unfinished = directory.with_extension(TEMP_EXTENSION);
    remove_directory(&unfinished)?;
    fs::DirBuilder::new().mode(0o700).create(&unfinished)?;
    fs::create_dir(unfinished.join(CONTENTS))?;
    fs::create_dir(unfinished.join(STAND_INS))?;

    for (number, file) in number_files(files) {
        write_one(&unfinished.join(CONTENTS).join(number.to_string()), file)?;
        let stand_in = unfinished.join(STAND_INS).join(number.to_string());
        mknod(&stand_in, SFlag::S_IFSOCK, Mode::empty(), 0)?;
    }

    // `docker restart` ends the task, so the agent may remove and restore its files during that
    // start.
    let mut starts = starts.lock().expect("the lock is not poisoned");
    if let Some(labels) = starts.find(task) {
        labels.label_entries(&unfinished.join(CONTENTS))?;
    }
    symlink(starts.link_target(task), unfinished.join(LINK))?;
    remove_directory(&directory)?;
    fs::rename(&unfinished, &directory)?;

    Ok(number_files(files)
        .map(|(number, file)| mount(&directory.join(LINK).join(number.to_string()), file))
        .collect())
}

/// Numbers the files by their targets, because the template of a reload may list them in another
/// order.
fn number_files(files: &[TaskFile]) -> impl Iterator<Item = (usize, &TaskFile)> {
    let mut sorted: Vec<_> =
        files.iter().enumerate().map(|(index, file)| (&file.target, index)).collect();
    sorted.sort_unstable();

    files.iter().enumerate().map(move |(index, file)| {
        (sorted.partition_point(|other| *other < (&file.target, index)), file)
    })
}

fn overwrite_all(directory: &Path, files: &[TaskFile]) -> io::Result<bool> {
    // A container that holds a lease on its file must not block the files of all tasks.
    let flags = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits();
    let mut changed = Vec::new();
    for (number, file) in number_files(files) {
        let path = directory.join(CONTENTS).join(number.to_string());
        let contents = file.contents.bytes();
        let readable = fs::OpenOptions::new().read(true).custom_flags(flags).open(&path)?;
        if !has_contents(&readable, contents)? {
            let writable = fs::OpenOptions::new().write(true).custom_flags(flags).open(&path)?;
            changed.push((writable, contents));
        }
    }

    // The mark precedes the writes, so that a crash loses no signal.
    if !changed.is_empty() {
        fs::File::create(directory.join(SIGNAL_DUE))?;
    }

    for (opened, contents) in changed {
        // The length comes last, so that a reader never finds an empty password.
        opened.write_all_at(contents, 0)?;
        opened.set_len(contents.len() as u64)?;
    }

    directory.join(SIGNAL_DUE).try_exists()
}

fn has_contents(opened: &fs::File, contents: &[u8]) -> io::Result<bool> {
    if opened.metadata()?.len() != contents.len() as u64 {
        return Ok(false);
    }

    let mut stored = vec![0; contents.len()];
    opened.read_exact_at(&mut stored, 0)?;
    Ok(stored == contents)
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
    use futures_util::FutureExt as _;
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
    #[ignore = "needs root"]
    async fn a_reload_writes_in_place_and_its_signal_stays_due_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = TaskFiles::new(dir.path().join("files"));
        let old = [file("/b", 5, 0o400), file("/a", 5, 0o400)];
        let source =
            files.write(task(1), &old).await.expect("written").remove(0).source.expect("a source");
        let mounted = files
            .reveal_during(task(1), ContainerLabels::default(), async { fs::File::open(&source) })
            .await
            .expect("revealed")
            .expect("opened");
        assert!(!files.overwrite(task(1), &old).await.expect("compared"));
        let new = [old[1].clone(), TaskFile { contents: b"new".to_vec().into(), ..old[0].clone() }];
        assert!(files.overwrite(task(1), &new).await.expect("written"));
        assert_eq!(io::read_to_string(mounted).expect("readable"), "new");
        assert!(fs::read(&source).is_err());
        let later = TaskFiles::new(files.root.clone());
        assert!(later.overwrite(task(1), &new).await.expect("compared"));
        later.confirm_signal(task(1)).await.expect("recorded");
        assert!(!later.overwrite(task(1), &new).await.expect("compared"));
        later.clear().await.expect("cleared");
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn files_are_in_memory_and_leave_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = TaskFiles::new(dir.path().join("files"));
        files.clear().await.expect("nothing to clear");

        let mounts = files
            .write(task(1), &[file("/a", 5, 0o400), file("/b", 0, 0o4755)])
            .await
            .expect("written");
        let source = PathBuf::from(mounts[0].source.as_deref().expect("a source"));
        assert_eq!((mounts[0].target.as_deref(), mounts[0].read_only), (Some("/a"), Some(true)));
        assert!(fs::read(&source).is_err());

        let start = async {
            files
                .reveal_during(task(1), ContainerLabels::default(), async {})
                .await
                .expect("another start");
            assert!(fs::read(&source).is_ok());

            files.remove(task(1)).await.expect("removed");
            files
                .restore(task(1), &[file("/a", 5, 0o400), file("/b", 0, 0o4755)])
                .await
                .expect("restored");
            let metadata = fs::metadata(&source).expect("a file");
            assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o7777), (5, 7, 0o400));
            assert_eq!(
                fs::metadata(mounts[1].source.as_deref().expect("a source"))
                    .expect("a file")
                    .mode()
                    & 0o7777,
                0o4755
            );
            assert_eq!(fs::read(&source).expect("readable"), b"hidden");
        };
        files.reveal_during(task(1), ContainerLabels::default(), start).await.expect("started");
        assert!(fs::read(&source).is_err());

        // The engine completes a start that the agent abandoned.
        assert!(
            files
                .reveal_during(task(1), ContainerLabels::default(), std::future::pending::<()>())
                .now_or_never()
                .is_none()
        );
        assert!(fs::read(&source).is_ok());
        files.conceal(task(1)).expect("concealed");
        assert!(fs::read(&source).is_err());
        assert!(tmpfs::is_mounted(&files.root).expect("a directory"));

        // A restarted agent reuses the tmpfs and removes stale files.
        let later = TaskFiles::new(files.root.clone());
        later.write(task(2), &[file("/a", 0, 0o444)]).await.expect("written");
        later.write(task(3), &[file("/a", 0, 0o444)]).await.expect("written");
        later.remove(task(3)).await.expect("removed");
        assert!(has_directory(&later, task(1)) && !has_directory(&later, task(3)));
        assert!(
            later.has(task(1)).await.expect("readable")
                && !later.has(task(3)).await.expect("readable")
        );

        fs::create_dir(later.root.join(task(3).as_str()).with_extension(TEMP_EXTENSION))
            .expect("a directory");
        assert!(
            !later.has(task(3)).await.expect("readable"),
            "an unfinished directory does not count"
        );

        later.retain(&BTreeSet::new()).await.expect("cleaned");
        assert_eq!(
            task_directories(&later.root).expect("readable"),
            [(task(2), later.root.join(task(2).as_str()))]
        );
        later.clear().await.expect("cleared");
        assert!(!files.root.exists());
    }
}
