//! Tests the host names and the addresses of sticky slots.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::{
    LONG_TIMEOUT,
    networks::task_endpoints,
    remove_service,
    services::{create, update},
};

/// As with etcd, a member is healthy only once it resolves all members.
const HEALTH_CHECK: &str = "for n in 1 2; do nslookup member-$n | grep -q ^Name: || exit 1; done";

pub(super) fn members_keep_their_identity(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "--name member --replicas 2 --network front --hostname member-{{{{.Task.Slot}}}}
         --label swarm.volume.sticky=true --mount source=member,target=/data --stop-signal KILL
         --health-cmd '{HEALTH_CHECK}' --health-interval 300ms --health-start-period 2m
         --update-parallelism 0 {WEB_1}"
    );
    create(cluster, &line)?;
    let old_tasks = cluster.wait_running("member", 2, LONG_TIMEOUT)?;
    let before = addresses_by_host(cluster)?;

    update(cluster, "member", "--force")?;
    cluster.until("two new members", LONG_TIMEOUT, || {
        let mut tasks = cluster.running_tasks("member")?;
        tasks.retain(|task| old_tasks.iter().all(|old| old["ID"] != task["ID"]));
        ensure!(tasks.len() == 2, "{} new tasks run", tasks.len());
        Ok(())
    })?;

    let after = addresses_by_host(cluster)?;
    ensure!(after == before, "{before:?} became {after:?}");

    // The servers must see these addresses too, and not those of the containers' creation.
    let members = task_endpoints(cluster, "member")?;
    super::expect_reachable(cluster, &members, &members)?;

    remove_service(cluster, 1, "member")
}

fn addresses_by_host(cluster: &Cluster) -> Result<BTreeMap<u8, Ipv4Addr>> {
    let mut addresses = BTreeMap::new();
    for member in task_endpoints(cluster, "member")? {
        addresses.insert(member.host, *member.addresses.first().context("an address")?);
    }
    Ok(addresses)
}
