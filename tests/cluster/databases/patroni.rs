//! Patroni takes writes through maintenance and faults, and loses no acknowledged row.
//!
//! Each host has a writer that knows only the name `db`, so both sides of a partition try to write.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use swarm_testkit::patroni::{self, RowWriter};
use swarm_testkit::{Cluster, Role, S3Server, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::shell::host_command;

use super::power::{MEMBER_HOSTS, boot, cut_power_of_all, reboot_all};

/// Stays outside the swarm until the last check.
const SPARE_HOST: u8 = 4;
const WRITER: RowWriter = RowWriter { name: "writer", target: "host=db", pause_seconds: 0.2 };

const CHECKS: &[Check<Cluster>] = &[
    ("an update has one switchover", update_has_one_switchover),
    ("the primary's host dies", primary_host_dies),
    ("the primary is cut off", |cluster| {
        cut_off(cluster, patroni::wait_for_members(cluster)?.primary)
    }),
    ("the synchronous replica is cut off", |cluster| {
        cut_off(cluster, patroni::wait_for_members(cluster)?.synchronous)
    }),
    ("host reboot --all", |cluster| {
        reboot_all(cluster, SPARE_HOST)?;
        expect_recovery(cluster, &MEMBER_HOSTS)
    }),
    ("all hosts lose power", |cluster| {
        cut_power_of_all(cluster)?;
        expect_recovery(cluster, &MEMBER_HOSTS)
    }),
    ("a restore gives a working cluster", restore_gives_a_working_cluster),
    ("the members of a lost host start empty", lost_members_start_empty),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("databases, Patroni", CheckOrder::Independent, set_up, CHECKS)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(SPARE_HOST)?.form(3, 0)?;
    patroni::deploy(&cluster, &[])?;
    WRITER.start(&cluster, "--mode global")?;
    expect_recovery(&cluster, &MEMBER_HOSTS)?;
    Ok(cluster)
}

fn update_has_one_switchover(cluster: &Cluster) -> Result<()> {
    let before = WRITER.wait_for_row(cluster, 1)?.timeline;

    patroni::update_members(cluster)?;

    let after = WRITER.wait_for_row(cluster, 1)?.timeline;
    ensure!(after == before + 1, "the timeline went from {before} to {after}");
    expect_recovery(cluster, &MEMBER_HOSTS)
}

fn primary_host_dies(cluster: &Cluster) -> Result<()> {
    let primary = patroni::wait_for_members(cluster)?.primary;

    cluster.host(primary).power_off()?;
    let writes = expect_writes_without(cluster, primary);
    boot(cluster, primary)?;

    writes?;
    expect_recovery(cluster, &MEMBER_HOSTS)
}

fn cut_off(cluster: &Cluster, host: u8) -> Result<()> {
    cluster.host(host).disconnect()?;
    let writes = expect_writes_without(cluster, host);
    cluster.host(host).reconnect()?;

    writes?;
    expect_recovery(cluster, &MEMBER_HOSTS)
}

/// The writers pause, because a restore discards the rows since the backup.
fn restore_gives_a_working_cluster(cluster: &Cluster) -> Result<()> {
    let _bucket = S3Server::start(cluster.testbed())?;
    let before = patroni::wait_for_members(cluster)?.primary;
    run_script(cluster, "swarm service rm writer")?;
    cluster.until("the end of the writers", LONG_TIMEOUT, || {
        ensure!(cluster.containers(WRITER.name)?.is_empty(), "one still runs");
        Ok(())
    })?;

    // Only the data of the database must be complete.
    run_script(
        cluster,
        "swarm backup enable s3://bucket/prod --key-file prod.key | grep 'are enabled'",
    )?;
    run_script(cluster, "swarm backup run pg_data")?;
    ensure!(patroni::wait_for_members(cluster)?.primary == before, "the freeze caused a failover");
    patroni::query(cluster, before, "drop table rows")?;
    run_script(cluster, "swarm volume restore pg_data")?;

    WRITER.start(cluster, "--mode global")?;
    expect_recovery(cluster, &MEMBER_HOSTS)
}

fn lost_members_start_empty(cluster: &Cluster) -> Result<()> {
    cluster.join(SPARE_HOST, Role::Worker)?;
    cluster.host(3).power_off()?;
    cluster.until("the loss of the host", LONG_TIMEOUT, || {
        ensure!(cluster.node(3)?["Status"]["State"] == "down", "its node is not down");
        Ok(())
    })?;

    run_script(cluster, "swarm volume forget --node h3 pg_data")?;
    run_script(cluster, "swarm volume forget --node h3 pg_etcd")?;

    expect_recovery(cluster, &[1, 2, SPARE_HOST])
}

fn run_script(cluster: &Cluster, script: &str) -> Result<()> {
    run_with_timeout(host_command(cluster, 1, script), LONG_TIMEOUT, None)?.ok().map(drop)
}

fn expect_writes_without(cluster: &Cluster, absent: u8) -> Result<()> {
    let mut others = MEMBER_HOSTS.into_iter().filter(|host| *host != absent);
    others.try_for_each(|host| WRITER.wait_for_row(cluster, host).map(drop))
}

/// Checks that each host writes again, and that its member has every acknowledged row.
fn expect_recovery(cluster: &Cluster, hosts: &[u8]) -> Result<()> {
    patroni::wait_for_members(cluster)?;
    hosts.iter().try_for_each(|host| WRITER.wait_for_row(cluster, *host).map(drop))?;

    let mut acknowledged = Vec::new();
    for host in 1..=SPARE_HOST {
        acknowledged.extend(WRITER.read_journal(cluster, host)?);
    }

    cluster.until("all rows on each member", LONG_TIMEOUT, || {
        for host in hosts {
            let ids = patroni::query(cluster, *host, "select id from rows")?;
            let stored = BTreeSet::from_iter(ids.lines());
            let lost = acknowledged.iter().find(|row| !stored.contains(row.id.as_str()));
            ensure!(lost.is_none(), "h{host} lacks {lost:?}");
        }
        Ok(())
    })
}
