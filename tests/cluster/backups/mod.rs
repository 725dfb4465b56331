//! Tests the backups to a bucket. Real restic is the second reader of each repository.

mod disaster;
mod faults;
mod freezes;
mod increments;
mod members;
mod round_trip;
mod shares;
mod turns;
mod two_sites;

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{Cluster, Output, S3Server, Testbed, run_with_timeout, tool_dir};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Fixture, Scenario};

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios =
        vec![disaster::scenario(), shares::scenario(), turns::scenario(), two_sites::scenario()];
    // Only `make test-long` has the time.
    if std::env::var_os("SWARM_S3_SERVER").is_some() {
        scenarios.extend([faults::scenario(), freezes::scenario()]);
    }
    scenarios.extend(round_trip::scenario());
    scenarios
}

/// The backups go to `s3://bucket/prod`, and their key is `~/prod.key`.
struct ClusterWithBucket {
    server: S3Server,
    cluster: Cluster,
}

impl Fixture for ClusterWithBucket {
    fn logs(&self) -> String {
        format!("{}---- s3.log\n{}\n", self.cluster.logs(), self.server.log_tail())
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

impl ClusterWithBucket {
    fn new(cluster: Cluster) -> Result<Self> {
        tool_dir("restic")?;
        Ok(Self { server: S3Server::start(cluster.testbed())?, cluster })
    }

    /// Runs a script in the home directory, against the agent of the host.
    fn shell(&self, host: u8, script: &str) -> Result<Output> {
        let mut command = self.cluster.host(host).command("sh");
        command
            .args(["-ec", &format!("cd; {script}")])
            .env("DOCKER_HOST", self.cluster.agent(host).url());
        run_with_timeout(command, LONG_TIMEOUT, None)
    }

    fn restic(&self, repository: &str, arguments: &str) -> Result<String> {
        let url = self.server.restic_url(repository);
        let mut command = self.cluster.testbed().outside_command("sh");
        command.args([
            "-ec",
            &format!(
                "cd; restic --repo {url} --password-file prod.key --no-lock --no-cache {arguments}"
            ),
        ]);
        run_with_timeout(command, LONG_TIMEOUT, None)?.ok()
    }

    fn list_objects(&self) -> Result<Vec<(String, u64)>> {
        self.server.list_objects(self.cluster.testbed(), "prod")
    }

    /// Fails if one of them has a lock.
    fn list_repositories(&self) -> Result<Vec<String>> {
        let objects = self.list_objects()?;
        ensure!(
            !objects.iter().any(|(key, _)| key.contains("/locks/")),
            "a lock remains: {objects:?}"
        );
        Ok(objects
            .iter()
            .filter_map(|(key, _)| Some(key.strip_suffix("/config")?.to_owned()))
            .collect())
    }

    fn find_repository(&self, volume: &str) -> Result<String> {
        self.list_repositories()?
            .into_iter()
            .find(|path| path.contains(volume))
            .with_context(|| format!("{volume} has no repository"))
    }

    fn volume_dir(&self, host: u8, volume: &str) -> String {
        format!("{}/volumes/{volume}/_data", self.cluster.host(host).docker_data().display())
    }

    /// Compares the contents, owners, modes and times of all entries.
    fn expect_same_trees(&self, host: u8, left: &str, right: &str) -> Result<()> {
        let list = r#"list() { find "$1" -printf '%P %y %U:%G %m %T@\n' | sort; }"#;
        let compare = format!(
            "{list}; diff -r '{left}' '{right}'; list '{left}' >entries; list '{right}' | diff entries -"
        );
        self.shell(host, &compare)?.ok().map(drop)
    }
}
