//! Begins and ends the incidents of a round.

use super::{FAR_SITE, NEAR_SITE, installation::Installation, plan::Incident};
use crate::chaos::faults::{Fault, FaultKind};
use crate::disks::mount_own_disk;
use anyhow::Result;

/// `fallocate` takes most of the space without writing it. `cat` fails when the rest is gone too.
const FILL_DISK: &str = "mkdir filler; for size in 256M 16M 1M; do while fallocate -l $size filler/$((count += 1)); do :; done; done
    ! cat /dev/zero >filler/rest";

impl Incident {
    pub(super) fn affected_hosts(self, target: u8) -> Vec<u8> {
        match self {
            Self::SitePartition => FAR_SITE.to_vec(),
            Self::SiteReboot => NEAR_SITE.to_vec(),
            Self::RegistryRefuses | Self::RegistrySilent => Vec::new(),
            _ => vec![target],
        }
    }

    pub(super) fn begin(self, installation: &Installation, target: u8) -> Result<()> {
        let cluster = &installation.cluster;
        let host = cluster.host(target);
        let block_registry = |verdict| {
            let chain = format!(
                "chain input {{ type filter hook input priority 0; tcp dport 5000 {verdict}; }}"
            );
            cluster
                .testbed()
                .outside_sh(&format!("nft 'table ip {self:?} {{ {chain}; }}'"))
                .map(drop)
        };
        match self {
            Self::ManagerCrash => {
                Fault { host: target, kind: FaultKind::ManagerKilled }.inject(cluster).map(drop)
            }
            Self::AgentCrash => {
                Fault { host: target, kind: FaultKind::BothKilled }.inject(cluster).map(drop)
            }
            Self::EngineCrash => host.kill_dockerd(),
            // A container may end by itself meanwhile.
            Self::ContainerCrash => host
                .sh(&format!(
                    "export DOCKER_HOST={}; docker kill $(docker ps --quiet)",
                    host.docker_url()
                ))
                .map(drop),
            Self::HostPartition => host.disconnect(),
            Self::SitePartition => cluster.testbed().set_site_link(&installation.site_link, false),
            Self::HostReboot | Self::SiteReboot => self
                .affected_hosts(target)
                .iter()
                .try_for_each(|host| cluster.host(*host).power_off()),
            Self::FullDisk => host
                .sh(&format!("cd {}/disk || exit; {FILL_DISK}", host.dir().display()))?
                .ok()
                .map(drop),
            Self::RegistryRefuses => block_registry("reject with tcp reset"),
            Self::RegistrySilent => block_registry("drop"),
        }
    }

    /// Does only what systemd or a repair of the hardware would do.
    pub(super) fn end(self, installation: &Installation, target: u8) -> Result<()> {
        let cluster = &installation.cluster;
        let host = cluster.host(target);
        match self {
            Self::ManagerCrash | Self::ContainerCrash => Ok(()),
            Self::AgentCrash => cluster.agent(target).start_again(),
            Self::EngineCrash => host.start_dockerd(),
            Self::HostPartition => host.reconnect(),
            Self::SitePartition => cluster.testbed().set_site_link(&installation.site_link, true),
            Self::HostReboot | Self::SiteReboot => {
                self.affected_hosts(target).iter().try_for_each(|host| boot(installation, *host))
            }
            Self::FullDisk => {
                host.sh(&format!("rm -r {}/disk/filler", host.dir().display()))?.ok().map(drop)
            }
            Self::RegistryRefuses | Self::RegistrySilent => {
                cluster.testbed().outside_sh(&format!("nft delete table ip {self:?}")).map(drop)
            }
        }
    }
}

fn boot(installation: &Installation, number: u8) -> Result<()> {
    let agent = installation.cluster.agent(number);
    let host = agent.host();
    host.power_on_without_dockerd()?;
    if FAR_SITE.contains(&number) {
        installation.cluster.testbed().join_site(host, &installation.site_link)?;
    }
    mount_own_disk(agent)?;
    // As under systemd, dockerd finds the network driver of the agent while it starts.
    std::thread::scope(|scope| {
        let engine = scope.spawn(|| host.start_dockerd());
        agent.start_again().and(engine.join().expect("the start does not panic"))
    })
}
