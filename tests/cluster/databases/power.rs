//! Cuts the power of the members' hosts, and reboots them.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, run_with_timeout};
use swarm_tests::shell::{admin, host_command};

pub(super) const MEMBER_HOSTS: [u8; 3] = [1, 2, 3];
const REBOOTS_TIMEOUT: Duration = Duration::from_secs(600);

/// Cuts all links first, so that no member sees another one end. The hosts then boot again.
pub(super) fn cut_power_of_all(cluster: &Cluster) -> Result<()> {
    MEMBER_HOSTS.iter().try_for_each(|number| cluster.host(*number).disconnect())?;
    MEMBER_HOSTS.iter().try_for_each(|number| cluster.host(*number).kill_all())?;

    MEMBER_HOSTS.iter().try_for_each(|number| boot(cluster, *number))?;
    cluster.wait_ready(3, 0)
}

/// As under systemd, dockerd finds the network driver of the agent while it starts.
pub(super) fn boot(cluster: &Cluster, number: u8) -> Result<()> {
    let host = cluster.host(number);
    host.power_on_without_dockerd()?;

    thread::scope(|scope| {
        let engine = scope.spawn(|| host.start_dockerd());
        cluster.agent(number).start_again().and(engine.join().expect("the start does not panic"))
    })
}

/// Runs `swarm host reboot --all` on a host outside the swarm, and performs the reboots for it.
pub(super) fn reboot_all(cluster: &Cluster, laptop: u8) -> Result<()> {
    cluster.start_sshd()?;
    for number in MEMBER_HOSTS {
        install_fake_systemd(cluster, number)?;
        admin(
            cluster,
            &format!("swarm node update --label-add swarm.ssh=root@h{number} h{number}"),
        )?;
    }
    let command =
        host_command(cluster, laptop, "DOCKER_HOST=ssh://root@h1 swarm host reboot --all");

    thread::scope(|scope| {
        let client = scope.spawn(|| run_with_timeout(command, REBOOTS_TIMEOUT, None));
        let mut rebooted = Vec::new();
        while let Some(number) = wait_for_request(cluster, || client.is_finished())? {
            cluster.host(number).stop_dockerd()?;
            cluster.host(number).kill_all()?;
            boot(cluster, number)?;
            cluster.start_sshd()?;
            install_fake_systemd(cluster, number)?;
            rebooted.push(number);
        }

        let output = client.join().expect("the client does not panic")?.ok()?;
        rebooted.sort_unstable();
        ensure!(rebooted == MEMBER_HOSTS, "the hosts {rebooted:?} have rebooted: {output}");
        Ok(())
    })
}

fn install_fake_systemd(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.host(number).sh(include_str!("fake_systemd.sh"))?.ok().map(drop)
}

/// Returns the host that asks for a reboot, or `None` when the client has ended.
fn wait_for_request(cluster: &Cluster, has_ended: impl Fn() -> bool) -> Result<Option<u8>> {
    cluster.until("the next reboot", REBOOTS_TIMEOUT, || {
        let host = MEMBER_HOSTS
            .into_iter()
            .find(|number| cluster.host(*number).run_dir().join("reboot-requested").exists());
        ensure!(host.is_some() || has_ended(), "the command still runs");
        Ok(host)
    })
}
