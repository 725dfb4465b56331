//! Runs nodes on temporary directories, with the test in the role of the manager.

mod archives;
mod moves;

use crate::{
    error::Result,
    messages::Channel as _,
    tree::{Entry, short_hex, walk},
    *,
};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, SystemTime},
};

const NAME: &str = "data";

struct FakeEngine {
    root: tempfile::TempDir,
    volumes: Mutex<BTreeMap<String, EngineVolume>>,
    users: Mutex<Vec<Container>>,
}

impl Engine for Arc<FakeEngine> {
    fn list_volumes(&self, _: &str) -> Result<Vec<EngineVolume>> {
        Ok(self.volumes.lock().unwrap().values().cloned().collect())
    }

    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>> {
        Ok(self.volumes.lock().unwrap().get(name).cloned())
    }

    fn create_volume(&self, name: &str, labels: &Labels) -> Result<EngineVolume> {
        let create = || {
            let mountpoint = self.root.path().join(name).join("_data");
            fs::create_dir_all(&mountpoint).unwrap();
            EngineVolume { name: name.into(), driver: "local".into(), mountpoint, labels: Some(labels.clone()), ..EngineVolume::default() }
        };
        Ok(self.volumes.lock().unwrap().entry(name.into()).or_insert_with(create).clone())
    }

    fn remove_volume(&self, name: &str) -> Result {
        self.volumes.lock().unwrap().remove(name).map_or(Ok(()), |_| Ok(fs::remove_dir_all(self.root.path().join(name))?))
    }

    fn list_users(&self, _: &str) -> Result<Vec<Container>> {
        Ok(self.users.lock().unwrap().clone())
    }

    fn remove_container(&self, id: &str) -> Result {
        self.users.lock().unwrap().retain(|user| user.id != id);
        Ok(())
    }
}

struct Node {
    engine: Arc<FakeEngine>,
    volumes: NodeVolumes,
    now: SystemTime,
}

impl Node {
    /// Its clock is ahead, so no file counts as recently changed.
    fn new() -> Self {
        let engine = Arc::new(FakeEngine { root: tempfile::tempdir().unwrap(), volumes: Mutex::default(), users: Mutex::default() });
        Self { volumes: NodeVolumes::new(engine.clone()), engine, now: SystemTime::now() + Duration::from_secs(3600) }
    }

    fn with_files(script: &str) -> Self {
        let node = Self::new();
        node.engine.create_volume(NAME, &[("stack".into(), "shop".into())].into()).unwrap();
        node.shell(script);
        node
    }

    fn with_every_kind_of_file() -> Self {
        let node = Self::with_files(
            r#"long=$(printf %0120d 1); mkdir -p dir/empty $long; echo a >dir/a; ln dir/a hard; echo b >$long/$long; ln -s $long/$long far
            ln -s /etc outside; ln -s nothing dangling; mkfifo pipe; : >empty; echo c >"$(printf 'caf\351\nx')"; seq 50000 >numbers
            truncate -s 2M sparse; echo d >>sparse; truncate -s 4M sparse
            if chown -h 999:70 . dir/a dangling; then mknod null c 1 3 || true; fi
            chmod 4750 dir/a; chmod 1777 dir; chmod 700 .; touch -d @-1.25 empty; touch -h -d @1000.5 dangling dir ."#,
        );
        let set = rustix::fs::setxattr(node.data().join("numbers"), "user.a=b", b"1\n\0", rustix::fs::XattrFlags::empty());
        assert!(matches!(set, Ok(()) | Err(rustix::io::Errno::NOTSUP)));
        node
    }

    fn data(&self) -> PathBuf {
        self.engine.root.path().join(NAME).join("_data")
    }

    fn shell(&self, script: &str) -> Vec<u8> {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.data()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    fn names(&self) -> Vec<String> {
        self.engine.volumes.lock().unwrap().keys().cloned().collect()
    }

    fn set_user(&self, is_task: bool, is_running: bool) {
        *self.engine.users.lock().unwrap() = vec![Container { id: "1".into(), name: "db".into(), is_task, is_running }];
    }

    /// Returns the result of the node after `manager` has used the stream.
    fn call(&self, request: Request, manager: impl FnOnce(&UnixStream)) -> Result {
        thread::scope(|scope| {
            let (mut near, far) = UnixStream::pair().unwrap();
            let node = scope.spawn(|| self.volumes.serve(far, self.now));
            near.send(Message::Request(request)).unwrap();
            manager(&near);
            near.shutdown(std::net::Shutdown::Write).unwrap();
            while near.receive().is_ok() {}
            node.join().unwrap()
        })
    }

    fn files(&self) -> Vec<String> {
        describe_files(&self.data())
    }
}

fn describe_files(root: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let described = walk(root, &mut |path, inode| {
        let mut entry = Entry::read(path, inode)?;
        entry.attributes.accessed = (0, 0);
        let mut contents = Vec::new();
        if inode.metadata.is_file() {
            std::io::copy(&mut inode.open()?, &mut contents)?;
        }
        let links = inode.metadata.nlink();
        lines.push(format!("{} {:?} {:?} {links} {}", path.escape_ascii(), entry.kind, entry.attributes, short_hex(&contents)));
        Ok(())
    });
    described.unwrap();
    lines.sort();
    lines
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, text: &str) {
    assert!(matches!(&result, Err(VolumeError::Refused(reason)) if reason.contains(text)), "{result:?}");
}

#[test]
fn a_walk_stays_in_a_directory_that_becomes_a_link() {
    let node = Node::with_files("mkdir dir ../other; touch dir/own ../other/foreign");
    let mut paths = Vec::new();
    let walked = walk(&node.data(), &mut |path, _| {
        if path == b"dir" && paths.len() == 1 {
            node.shell("mv dir moved; ln -s ../other dir");
        }
        paths.push(path.escape_ascii().to_string());
        Ok(())
    });
    assert!(walked.is_ok() && paths.contains(&"dir/own".into()) && !paths.concat().contains("foreign"), "{paths:?}");
}
