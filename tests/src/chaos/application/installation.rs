//! Sets up the two sites, and the registry, the bucket and the webhook outside them.

use super::{FAR_SITE, HOSTS, MANAGERS, alerts::ALERT_WAIT};
use crate::{
    LONG_TIMEOUT,
    chaos::WORKERS,
    disks::{cluster_with_image_gc, move_to_own_disk},
    networks::set_encryption,
    postgres::POSTGRES,
    registry::{PASSWORD, Registry},
    shell::{admin, host_command, run_on_host},
    walkthrough::load_image,
    webhook::Webhook,
};
use anyhow::Result;
use std::{
    fs,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, DistantLink, S3Server, WEB_1, run_with_timeout};

/// The registry has this many tags of each image. A host first gets one when a task needs it.
pub(super) const RELEASES: usize = 8;
const SITE_DELAY: Duration = Duration::from_millis(10);

pub(super) struct Installation {
    _registry: Registry,
    _bucket: S3Server,
    pub(super) registry_address: String,
    pub(super) webhook: Webhook,
    pub(super) site_link: DistantLink,
    pub(super) cluster: Cluster,
    pub(super) started_at: Instant,
}

impl Installation {
    pub(super) fn set_up() -> Result<Self> {
        let started_at = Instant::now();
        let cluster = cluster_with_image_gc(MANAGERS + WORKERS)?;
        let testbed = cluster.testbed();
        // A bridge otherwise takes the MAC address of a port, so a reboot would cut all hosts off
        // from the webhook.
        testbed.outside_sh("ip link set br0 address 02:77:00:00:00:fe")?;
        let site_link = testbed.move_away(cluster.host(FAR_SITE[0]), SITE_DELAY, 0.0)?;
        testbed.join_site(cluster.host(FAR_SITE[1]), &site_link)?;
        let registry = Registry::start_outside(&cluster)?;
        for agent in cluster.agents() {
            move_to_own_disk(agent, "4G")?;
            agent.host().start_dockerd()?;
            agent.start_again()?;
        }
        fs::write(testbed.dir().join("home/shop.yml"), include_str!("shop.yml"))?;
        fs::write(testbed.dir().join("home/blog.yml"), include_str!("blog.yml"))?;
        let installation = Self {
            _registry: registry,
            _bucket: S3Server::start(testbed)?,
            registry_address: format!("{}:5000", testbed.outside_address()),
            webhook: Webhook::start(testbed)?,
            site_link,
            cluster: cluster.form(MANAGERS, WORKERS)?,
            started_at,
        };
        installation.push_releases()?;
        installation.configure_cluster()?;
        Ok(installation)
    }

    fn push_releases(&self) -> Result<()> {
        load_image(&self.cluster, "postgres")?;
        let registry = &self.registry_address;
        for (name, base) in [("shop", POSTGRES), ("blog", WEB_1)] {
            let script = format!(
                "export DOCKER_CONFIG=builder DOCKER_HOST={}
                docker login --username me --password '{PASSWORD}' {registry}
                docker create --name base {base}
                for release in $(seq 0 {}); do
                    image={registry}/{name}:$release
                    docker commit --change \"ENV RELEASE=$release\" base $image; docker push $image; docker rmi $image
                done
                docker rm base",
                self.cluster.host(1).docker_url(),
                RELEASES - 1
            );
            run_with_timeout(host_command(&self.cluster, 1, &script), 2 * LONG_TIMEOUT, None)?
                .ok()?;
        }
        Ok(())
    }

    fn configure_cluster(&self) -> Result<()> {
        set_encryption(&self.cluster, "on")?;
        for host in HOSTS {
            let site = if FAR_SITE.contains(&host) { "far" } else { "near" };
            admin(&self.cluster, &format!("swarm node update --label-add site={site} h{host}"))?;
        }
        let registry = &self.registry_address;
        let script = format!(
            "swarm update --api=on --proxy=on
            echo '{PASSWORD}' | swarm registry login --username me --password-stdin {registry}
            swarm stack grant blog --registry {registry}/blog --host blog.test
            echo first | swarm secret create token -
            swarm backup enable s3://bucket/prod --key-file prod.key --schedule '*/2 * * * *'
            swarm alert add ops {} --after {ALERT_WAIT:?}",
            self.webhook.url
        );
        admin(&self.cluster, &script).map(drop)
    }

    pub(super) fn log(&self, text: &str) {
        println!("{:>5} s  {text}", self.started_at.elapsed().as_secs());
    }

    /// Copies the logs of the managers from the hosts' own disks to where [`Cluster::logs`] finds
    /// them.
    pub(super) fn collect_logs(&self) -> Result<()> {
        (1..=MANAGERS)
            .map(|host| self.cluster.agent(host))
            .filter(|agent| agent.host().is_on())
            .try_for_each(|agent| {
                agent
                    .host()
                    .exec(
                        "cp",
                        &[agent.state_dir().join("manager.log").as_path(), agent.host().dir()],
                    )?
                    .ok()
                    .map(drop)
            })
    }

    /// Returns what an operator would look at after a failure.
    pub(super) fn describe(&self) -> String {
        let script = "for view in 'node ls' 'service ls' 'stack ps --no-trunc shop' 'stack ps --no-trunc blog' 'stack history shop' \
            'service runs shop_report' 'volume ls' 'backup ls' 'service logs --tail 10 shop_db' doctor; do
                echo \"---- swarm $view\"; timeout 10 swarm $view 2>&1 || echo \"exit code $?\"
            done";
        let views = run_on_host(&self.cluster, 1, script)
            .map_or_else(|error| format!("{error:#}\n"), |output| output.stdout);
        views + &self.cluster.logs()
    }
}
