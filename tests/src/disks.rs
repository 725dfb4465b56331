//! Gives the engine and the agent of a host one small file system, which a test can fill. It is
//! `disk` in the directory of the host.

use anyhow::Result;
use swarm_testkit::{AgentOptions, AgentProcess, Cluster, Testbed};

/// Starts hosts for [`move_to_own_disk`]. Their agents remove images from a full disk, as they do
/// in production.
pub fn cluster_with_image_gc(hosts: u8) -> Result<Cluster> {
    Cluster::with_options(Testbed::up(hosts)?, |_| AgentOptions {
        image_gc: true,
        ..AgentOptions::default()
    })
}

/// Leaves the agent and dockerd stopped. `size` is an argument of `mkfs.ext4`.
pub fn move_to_own_disk(agent: &AgentProcess, size: &str) -> Result<()> {
    agent.stop()?;
    agent.host().stop_dockerd()?;
    let dir = agent.host().dir().display();
    agent
        .host()
        .sh(&format!("cd {dir} && mkfs.ext4 -q -b 4096 disk.img {size} && mkdir disk"))?
        .ok()?;
    mount_own_disk(agent)
}

/// A host needs this after each boot, before its daemons start.
pub fn mount_own_disk(agent: &AgentProcess) -> Result<()> {
    let host = agent.host();
    let script = format!(
        "set -e; cd {}; mount -o loop disk.img disk
        for dir in {} {}; do copy=disk/${{dir##*/}}; test -e $copy || cp -a $dir disk/; mount --bind $copy $dir; done",
        host.dir().display(),
        host.docker_data().display(),
        agent.state_dir().display()
    );
    host.sh(&script)?.ok().map(drop)
}
