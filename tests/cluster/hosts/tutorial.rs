//! Follows `docs/tutorial.md` on three hosts that are in no swarm. Their agents run from the start,
//! because the hosts have no systemd.
//!
//! Only `make test-long PART=tutorial` has the time for it.

use std::process::{Child, Stdio};

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, S3Server, Testbed, repository_root, tool_dir};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};
use swarm_tests::walkthrough::{PROFILE, build_images, run_sections};

const TUTORIAL: &str = "docs/tutorial.md";
const FIRST_STEP: &str = "1. Create the swarm";
/// The second check starts here, because all steps together may exceed the time limit of one.
const BACKUP_STEP: &str = "6. Turn on backups";

const CHECKS: &[Check<TutorialSite>] = &[
    ("three empty hosts become a shop with HTTPS", |site| {
        run_sections(&site.cluster, TUTORIAL, FIRST_STEP, Some(BACKUP_STEP))
    }),
    ("the shop is saved, survives a host and sends an alert", |site| {
        run_sections(&site.cluster, TUTORIAL, BACKUP_STEP, None)
    }),
];

pub(super) fn scenario() -> Option<Scenario> {
    std::env::var_os("SWARM_TUTORIAL")?;
    Some(Scenario::new("tutorial", CheckOrder::Sequence, set_up, CHECKS))
}

/// The hosts, and the servers that take the place of those on the internet.
struct TutorialSite {
    /// `tutorial.sh`, which runs Pebble and ntfy.
    servers: Child,
    bucket: S3Server,
    cluster: Cluster,
}

impl Fixture for TutorialSite {
    fn logs(&self) -> String {
        format!("{}---- s3.log\n{}\n", self.cluster.logs(), self.bucket.log_tail())
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Drop for TutorialSite {
    fn drop(&mut self) {
        // `wait` closes the standard input, which ends the script.
        if let Err(error) = self.servers.wait() {
            println!("could not wait for tutorial.sh: {error}");
        }
    }
}

fn set_up() -> Result<TutorialSite> {
    // Older docker clients cannot use the context of `swarm host add`.
    DockerRelease::Newest.client()?;
    let ntfy = tool_dir("ntfy")?.join("ntfy");
    build_images(&["etcd", "patroni"])?;

    let cluster = Cluster::up(3)?;
    cluster.start_sshd()?;
    let bucket = S3Server::start(cluster.testbed())?;

    let mut script = cluster.testbed().outside_command("sh");
    script
        .arg(repository_root().join("tests/cluster/hosts/tutorial.sh"))
        .arg(repository_root())
        .arg(cluster.testbed().outside_address().to_string())
        .arg(ntfy)
        .stdin(Stdio::piped());
    let site = TutorialSite { servers: script.spawn()?, bucket, cluster };

    let profile = site.cluster.testbed().dir().join("home").join(PROFILE);
    site.cluster.until("Pebble and ntfy", TIMEOUT, || {
        ensure!(profile.exists(), "tutorial.sh has not written {PROFILE}");
        Ok(())
    })?;
    Ok(site)
}
