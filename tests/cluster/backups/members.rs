//! Three members have a volume each, and the first is the primary.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::shell::admin;

pub(super) fn the_backup_of_a_replica_restores_all_members(cluster: &Cluster) -> Result<()> {
    let flags = "--detach --no-resolve-image --name members --replicas 3 --stop-signal SIGKILL \
        --sticky-volumes --mount 'src=members-{{.Task.Slot}},dst=/data' \
        --hostname 'member-{{.Task.Slot}}' --label swarm.quorum=majority \
        --label 'swarm.primary=cmd:grep -q member-1 /etc/hostname' \
        --label swarm.backup.max-freeze=60s";
    admin(cluster, &format!("swarm service create {flags} {BUSYBOX} sleep infinity"))?;
    wait_for_roles(cluster)?;

    let data_root = cluster.host(1).docker_data();
    let volume = format!("{}/volumes/members-$slot/_data", data_root.display());
    let for_each_member = |command: &str| {
        admin(cluster, &format!("for slot in 1 2 3; do cd {volume}; {command}; done"))
    };

    for_each_member("printf $slot >rows")?;
    admin(cluster, "swarm backup run members-1 members-2 members-3")?;
    for_each_member("printf dropped >rows")?;
    admin(cluster, "swarm volume restore members-1")?;

    let snapshots = admin(cluster, "ls target/volumes/members-*/snapshots/*")?;
    ensure!(snapshots.lines().count() == 1, "the target has the snapshots {snapshots}");
    let restored = for_each_member("cat rows")?;
    ensure!(restored == "222" || restored == "333", "the members have the rows {restored}");
    admin(cluster, "swarm service rm -d members").map(drop)
}

/// Until the manager knows a replica, a backup reads the primary, with a freeze too brief for a
/// busy machine. A replica keeps its role however slow its probe is.
fn wait_for_roles(cluster: &Cluster) -> Result<()> {
    cluster.until("the roles of the members", TIMEOUT, || {
        let mut tasks = cluster.running_tasks("members")?;
        tasks.sort_by_key(|task| task["Slot"].as_u64());

        let roles = Vec::from_iter(tasks.iter().map(|task| task["Status"]["ClaimedRole"].as_str()));
        ensure!(roles == ["primary", "replica", "replica"].map(Some), "they are {roles:?}");
        Ok(())
    })
}
