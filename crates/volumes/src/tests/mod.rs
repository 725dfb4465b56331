//! Runs nodes on temporary directories, with the test in the role of the manager.

mod archives;
mod moves;

use crate::{channel::Channel as _, error::Result, tree::walk, *};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::PathBuf,
    process::Command,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, SystemTime},
};
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_protocol::volumes::{Message, Pass, Request, RestoreRequest, VolumeError};
use swarm_types::{Labels, TaskId, access::MountScope, anonymous_volumes::VolumesByTarget};

pub(crate) const NAME: &str = "data";
/// The ACL has a mask, so a new file in the directory would inherit it.
const XATTRS: [(&str, &str, &[u8]); 3] = [
    ("numbers", "user.a=b", b"1\n\0"),
    ("dir/a", "security.capability", b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
    (
        "dir",
        "system.posix_acl_default",
        b"\x02\0\0\0\x01\0\x07\0\0\0\0\0\x04\0\x05\0\0\0\0\0\x10\0\x05\0\0\0\0\0\x20\0\0\0\0\0\0\0",
    ),
];

pub(crate) struct FakeEngine {
    pub(crate) root: tempfile::TempDir,
    volumes: Mutex<BTreeMap<String, EngineVolume>>,
    pub(crate) users: Mutex<Vec<Container>>,
    pub(crate) containers: Mutex<Vec<ContainerMounts>>,
}

impl Engine for Arc<FakeEngine> {
    fn list_volumes(&self, _: &str) -> Result<Vec<EngineVolume>> {
        Ok(self.volumes.lock().unwrap().values().cloned().collect())
    }

    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>> {
        Ok(self.volumes.lock().unwrap().get(name).cloned())
    }

    fn create_volume_with(
        &self,
        name: &str,
        labels: &Labels,
        options: &Labels,
    ) -> Result<EngineVolume> {
        let create = || {
            let mountpoint = self.root.path().join(name).join("_data");
            fs::create_dir_all(&mountpoint).unwrap();
            EngineVolume {
                name: name.into(),
                driver: "local".into(),
                mountpoint,
                labels: Some(labels.clone()),
                options: Some(options.clone()),
                ..EngineVolume::default()
            }
        };
        Ok(self.volumes.lock().unwrap().entry(name.into()).or_insert_with(create).clone())
    }

    fn remove_volume(&self, name: &str) -> Result {
        self.volumes
            .lock()
            .unwrap()
            .remove(name)
            .map_or(Ok(()), |_| Ok(fs::remove_dir_all(self.root.path().join(name))?))
    }

    fn list_users(&self, _: &str) -> Result<Vec<Container>> {
        Ok(self.users.lock().unwrap().clone())
    }

    fn survey_containers(
        &self,
        _: &swarm_types::deploy::SurveyRequest,
    ) -> Result<crate::ComposeContainers> {
        Ok(crate::ComposeContainers::default())
    }

    fn list_task_volumes(&self) -> Result<BTreeMap<TaskId, VolumesByTarget>> {
        Ok([].into())
    }

    fn remove_container(&self, id: &str) -> Result {
        self.users.lock().unwrap().retain(|user| user.id != id);
        Ok(())
    }

    fn list_mounts(&self) -> Result<Vec<ContainerMounts>> {
        Ok(self.containers.lock().unwrap().clone())
    }

    fn find_exit_time(&self, _: &str) -> Result<Option<String>> {
        Ok(None)
    }

    fn find_cgroup(&self, id: &str) -> Result<PathBuf> {
        Ok(self.root.path().join(id))
    }

    fn run_in_task(&self, task: &str, _: &str) -> Result<Box<dyn std::io::Read + '_>> {
        Err(VolumeError::Interrupted(format!("task {task} does not run")))
    }

    fn freezer_command(&self) -> Command {
        Command::new("false")
    }

    fn id_mapping(&self) -> Result<IdMapping> {
        Ok(IdMapping::default())
    }

    fn has_only_host_users(&self, _: &str) -> Result<bool> {
        Ok(false)
    }

    fn require_local(&self) -> Result {
        Ok(())
    }
}

/// Returns the request of an admin that only stages the files, and replaces none.
pub(crate) fn restore_request(volume: &str, attempt: u64) -> RestoreRequest {
    RestoreRequest {
        volume: volume.into(),
        attempt,
        sets_aside: false,
        is_final: false,
        scope: MountScope::Any,
        origin_scope: MountScope::Any,
        is_for_tasks: false,
        bound_volume: None,
        taken_at: None,
    }
}

pub(crate) struct Node {
    pub(crate) engine: Arc<FakeEngine>,
    volumes: NodeVolumes,
    now: SystemTime,
}

impl Node {
    /// Its clock is ahead, so no file counts as recently changed.
    pub(crate) fn new() -> Self {
        let engine = Arc::new(FakeEngine {
            root: tempfile::tempdir().unwrap(),
            volumes: Mutex::default(),
            users: Mutex::default(),
            containers: Mutex::default(),
        });
        Self {
            volumes: NodeVolumes::new(engine.clone(), engine.root.path()),
            engine,
            now: SystemTime::now() + Duration::from_secs(3600),
        }
    }

    pub(crate) fn with_files(script: &str) -> Self {
        let node = Self::new();
        node.engine.create_volume(NAME, &[("stack".into(), "shop".into())].into()).unwrap();
        node.shell(script);
        node
    }

    pub(crate) fn with_every_kind_of_file() -> Self {
        let node = Self::with_files(
            r#"long=$(printf %0120d 1); mkdir -p dir/empty $long; echo a >dir/a; ln dir/a hard; echo b >$long/$long; ln -s $long/$long far
            ln -s /etc outside; ln -s nothing dangling; mkfifo pipe; : >empty; echo c >"$(printf 'caf\351\nx')"; seq 50000 >numbers
            truncate -s 2M sparse; echo d >>sparse; truncate -s 4M sparse
            if chown -h 999:70 . dir/a dangling; then mknod null c 1 3 || true; fi
            chmod 4750 dir/a; chmod 1777 dir; chmod 700 .; touch -d @-1.25 empty; touch -h -d @1000.5 dangling dir ."#,
        );
        for (file, name, value) in XATTRS {
            let set = xattr::set_deref(node.data().join(file), name, value)
                .map_err(|error| error.raw_os_error());
            assert!(
                matches!(set, Ok(()) | Err(Some(libc::ENOTSUP | libc::EPERM))),
                "{name}: {set:?}"
            );
        }
        node
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.engine.root.path().join(NAME).join("_data")
    }

    pub(crate) fn shell(&self, script: &str) -> Vec<u8> {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(self.data()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.engine.volumes.lock().unwrap().keys().cloned().collect()
    }

    pub(crate) fn add_volume(&self, volume: EngineVolume) {
        self.engine.volumes.lock().unwrap().insert(volume.name.clone(), volume);
    }

    pub(crate) fn set_user(&self, is_task: bool, is_running: bool) {
        *self.engine.users.lock().unwrap() =
            vec![Container { id: "1".into(), name: "db".into(), is_task, is_running }];
    }

    /// Returns the result of the node after `manager` has used the stream.
    pub(crate) fn call(&self, request: Request, manager: impl FnOnce(&UnixStream)) -> Result {
        thread::scope(|scope| {
            let (mut near, far) = UnixStream::pair().unwrap();
            let node = scope.spawn(move || self.volumes.serve(&far, &far, self.now));
            near.send(Message::Request(request)).unwrap();
            manager(&near);
            near.shutdown(std::net::Shutdown::Write).unwrap();
            while near.receive().is_ok() {}
            node.join().unwrap()
        })
    }

    /// Shares no code with the copy.
    pub(crate) fn files(&self) -> Vec<String> {
        let list = self.shell(
            "find . -exec stat -c '%N %f %u %g %h %t %T %y' {} +; find . -type f -exec cksum {} +",
        );
        let mut lines: Vec<_> =
            list.split(|byte| *byte == b'\n').map(|line| line.escape_ascii().to_string()).collect();
        lines.sort();
        for (file, name, _) in
            XATTRS.into_iter().chain([("dir/empty", "system.posix_acl_default", &[][..])])
        {
            let value = xattr::get_deref(self.data().join(file), name);
            lines.push(format!("{file} {name} {value:?}"));
        }
        lines
    }
}

#[track_caller]
pub(crate) fn assert_refused<T: std::fmt::Debug>(result: Result<T>, text: &str) {
    assert!(
        matches!(&result, Err(VolumeError::Refused(reason)) if reason.contains(text)),
        "{result:?}"
    );
}

#[test]
fn a_walk_stays_in_a_directory_that_becomes_a_link() {
    let node = Node::with_files("mkdir dir ../other; touch dir/own ../other/foreign");
    let mut paths = Vec::new();
    let walked = walk(&Directory::open(&node.data(), LinkPolicy::All).unwrap(), &mut |path, _| {
        if path == b"dir" && paths.len() == 1 {
            node.shell("mv dir moved; ln -s ../other dir");
        }
        paths.push(path.escape_ascii().to_string());
        Ok(())
    });
    assert!(
        walked.is_ok() && paths.contains(&"dir/own".into()) && !paths.concat().contains("foreign"),
        "{paths:?}"
    );
}
