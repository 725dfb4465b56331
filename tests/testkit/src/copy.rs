//! Copies the disk of a host, as a hypervisor does for a clone or a snapshot.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Result;
use nix::sys::signal::Signal;

use crate::cluster::Cluster;
use crate::output::run;

/// The state directory of an agent, with the id and the volumes of its engine. It lacks the
/// containers, whose files name the directory of their host.
#[derive(Debug)]
pub struct DiskSnapshot {
    dir: PathBuf,
}

impl Cluster {
    /// Reboots host `copy` with the disk of `original`, which keeps running.
    pub fn boot_copy(&self, original: u8, copy: u8) -> Result<()> {
        self.boot_snapshot(&self.snapshot(original)?, copy)
    }

    /// Suspends the agent and the manager meanwhile, so that their files are as after a crash.
    pub fn snapshot(&self, number: u8) -> Result<DiskSnapshot> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("snapshot-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let dir = self.testbed().dir().join(name);
        fs::create_dir(&dir)?;

        let agent = self.agent(number);
        let writers: Vec<_> = agent.process().into_iter().chain(agent.manager()).collect();
        for writer in &writers {
            writer.signal(Signal::SIGSTOP)?;
        }
        let parts = self.disk_parts(number);
        let copied = parts.iter().try_for_each(|(name, path)| replace(&dir.join(name), path));
        for writer in &writers {
            writer.signal(Signal::SIGCONT)?;
        }

        copied.map(|()| DiskSnapshot { dir })
    }

    /// Reboots a host with the snapshot, and starts its agent. The host keeps its address and its
    /// hostname.
    pub fn boot_snapshot(&self, snapshot: &DiskSnapshot, number: u8) -> Result<()> {
        let host = self.host(number);
        if host.is_on() {
            host.power_off()?;
        }

        for (name, path) in self.disk_parts(number) {
            replace(&path, &snapshot.dir.join(name))?;
        }

        host.power_on()?;
        self.agent(number).start_again()
    }

    /// Returns the name in a snapshot, and the path on the host, of each part.
    fn disk_parts(&self, number: u8) -> [(&'static str, PathBuf); 3] {
        let engine = self.host(number).docker_data();
        [
            ("state", self.agent(number).state_dir()),
            ("engine-id", engine.join("engine-id")),
            ("volumes", engine.join("volumes")),
        ]
    }
}

fn replace(target: &Path, source: &Path) -> Result<()> {
    // Before Docker 23 the engine's id is in `/etc`, which all hosts share.
    if !source.exists() {
        return Ok(());
    }
    if target.is_dir() {
        fs::remove_dir_all(target)?;
    }

    let mut command = Command::new("cp");
    command.args(["--archive", "--sparse=always"]).arg(source).arg(target);
    run(command)?.ok().map(drop)
}
