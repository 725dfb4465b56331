//! The cost of a backup follows the change, and an increment misses no kind of write. Both checks
//! need one manager with backups.

use anyhow::Result;
use swarm_testkit::{BUSYBOX, Cluster, load_image, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;

pub(super) fn idle_files_need_no_space_and_one_read(cluster: &Cluster) -> Result<()> {
    run_script(cluster, &format!("check_idle_files {BUSYBOX}"))
}

pub(super) fn databases_return_from_an_increment(cluster: &Cluster) -> Result<()> {
    load_image(cluster, "ledgers")?;

    run_script(cluster, "check_database lmdb")?;
    run_script(cluster, "check_database mariadb")
}

fn run_script(cluster: &Cluster, script: &str) -> Result<()> {
    let mut command = cluster.host(1).command("sh");
    command.args(["-exc", &format!("{}\ncd; {script}", include_str!("increments.sh"))]);
    command.env("DOCKER_HOST", cluster.agent(1).url());
    run_with_timeout(command, LONG_TIMEOUT, None)?.ok().map(drop)
}
