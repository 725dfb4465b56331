//! Three members have a volume each, and the first is the primary once it has rows.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::shell::admin;

pub(super) fn the_backup_of_a_replica_restores_all_members(cluster: &Cluster) -> Result<()> {
    let flags = "--detach --no-resolve-image --name members --replicas 3 --stop-signal SIGKILL \
        --sticky-volumes --mount 'src=members-{{.Task.Slot}},dst=/data' \
        --hostname 'member-{{.Task.Slot}}' --label swarm.quorum=majority \
        --label 'swarm.primary=cmd:echo >>/data/probes; \
            test -e /data/rows && grep -q member-1 /etc/hostname'";
    admin(cluster, &format!("swarm service create {flags} {BUSYBOX} sleep infinity"))?;
    cluster.wait_running("members", 3, TIMEOUT)?;

    let data_root = cluster.host(1).docker_data();
    let volume = format!("{}/volumes/members-$slot/_data", data_root.display());
    let for_each_member = |command: &str| {
        admin(cluster, &format!("for slot in 1 2 3; do cd {volume}; {command}; done"))
    };
    cluster.until("the fourth probe of each member", TIMEOUT, || {
        for_each_member("test $(wc -l <probes) -ge 4").map(drop)
    })?;

    for_each_member("printf $slot >rows")?;
    admin(cluster, "swarm backup run members-1 members-2 members-3")?;
    for_each_member("printf dropped >rows")?;
    admin(cluster, "swarm volume restore members-1")?;

    let snapshots = admin(cluster, "ls target/volumes/members-*/snapshots/*")?;
    ensure!(snapshots.lines().count() == 1, "the target has the snapshots {snapshots}");
    let restored = for_each_member("cat rows")?;
    ensure!(restored == "222" || restored == "333", "the members have the rows {restored}");
    admin(cluster, "swarm service rm members").map(drop)
}
