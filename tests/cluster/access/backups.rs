//! Lets a deployer try the backups and the restores on what it may not enter or mount.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::{TIMEOUT, expect_stdout};

use super::{
    WORKER,
    shell::{User, admin, expect_audit, run_on_host},
};

pub(super) fn a_dump_needs_the_right_to_enter(cluster: &Cluster) -> Result<()> {
    let user = set_up_stack(cluster, "vault")?;
    start_service(cluster, "vault_db", "--cap-add SYS_ADMIN --mount src=vault_data,dst=/data")?;
    user.run("docker exec vault_db.1 true")?.fails_with("may not enter")?;
    let dump = "swarm.backup.dump='/data:touch /data/marker; echo rows'";
    let find_marker = "swarm service exec vault_db ls /data";

    // The new spec is harmless and fits no node, so the old task stays.
    let flags = "--cap-drop SYS_ADMIN --constraint-add node.labels.absent==1 --update-order start-first \
        --label-add swarm.volume.writers=many";
    user.run(&format!("swarm service update --detach {flags} --label-add {dump} vault_db"))?
        .ok()?;
    user.run("swarm backup run vault_data")?.fails_with("the dump command is refused")?;
    ensure!(!admin(cluster, find_marker)?.contains("marker"));

    admin(cluster, "swarm stack grant vault --capability SYS_ADMIN")?;
    user.run("swarm backup run vault_data")?.ok()?;
    ensure!(admin(cluster, find_marker)?.contains("marker"));
    expect_audit(cluster, "--stack vault", &["vault task.exec allowed"])?;

    admin(cluster, "swarm service rm -d vault_db").map(drop)
}

pub(super) fn a_volume_that_is_a_path_stays_out_of_reach(cluster: &Cluster) -> Result<()> {
    // The volume is older than its service and than the restriction, so no spec shows its options.
    let options = "--label com.docker.stack.namespace=attic --opt type=none --opt o=bind --opt device=$PWD/attic-host";
    run_on_host(cluster, WORKER, &format!("mkdir attic-host; echo old >attic-host/file; docker volume create {options} attic_files"))?
        .ok()?;
    create_network(cluster, "attic")?;
    start_service(cluster, "attic_web", "--cap-drop NET_RAW --mount src=attic_files,dst=/files")?;
    start_service(
        cluster,
        "attic_db",
        "--mount src=attic_data,dst=/data,volume-label=com.docker.stack.namespace=attic",
    )?;
    enable_backups(cluster)?;
    let user = User::deployer(cluster, "attic")?;
    admin(cluster, "swarm service exec attic_db touch /data/rows; swarm backup run --stack attic")?;
    run_on_host(cluster, WORKER, "echo new >attic-host/file")?.ok()?;

    user.run("swarm volume restore attic_files --as attic_copy")?
        .fails_with("needs an admin of the cluster")?;
    user.run("swarm volume restore attic_files")?.fails_with("needs an admin of the cluster")?;
    user.run("docker exec attic_web.1 cat /files/file")?.fails_with("driver options")?;
    expect_stdout(
        run_on_host(
            cluster,
            WORKER,
            "cat attic-host/file; docker volume ls --quiet --filter name=attic_copy",
        )?,
        "new",
    )?;

    // A sidecar with the processes of the task would find the volume in /proc/1/root.
    let sidecar = "--name attic_side --label com.docker.stack.namespace=attic --sidecar-of attic_web --sidecar-namespaces pid";
    user.run(&format!(
        "swarm service create --detach --no-resolve-image {sidecar} {BUSYBOX} sleep infinity"
    ))?
    .ok()?;
    cluster.until("the refusal of the sidecar", TIMEOUT, || {
        admin(cluster, "swarm service ps --no-trunc attic_side | grep 'volume attic_files has a driver or driver options'")
    })?;
    admin(cluster, "swarm service rm -d attic_side")?;

    user.run("swarm volume restore attic_data --as attic_rows; docker exec attic_db.1 true")?
        .ok()?;
    admin(
        cluster,
        "swarm volume restore attic_files --as attic_copy; swarm service rm -d attic_web attic_db",
    )
    .map(drop)
}

pub(super) fn a_reader_pauses_no_other_stack(cluster: &Cluster) -> Result<()> {
    let ledger =
        run_on_host(cluster, WORKER, "mkdir ledger; touch ledger/rows; realpath ledger")?.ok()?;
    let ledger = ledger.trim();
    let user = set_up_stack(cluster, "audit")?;
    admin(cluster, &format!("swarm stack grant audit --bind {ledger}:ro"))?;
    create_network(cluster, "teller")?;
    start_service(cluster, "teller_db", &format!("--mount type=bind,src={ledger},dst=/ledger"))?;

    let mounts = format!(
        "--mount type=bind,src={ledger},dst=/ledger,readonly --mount src=audit_data,dst=/data"
    );
    let labels = "--label swarm.backup.include=/ledger --label swarm.backup.max-freeze=10m";
    user.run(&create_command("audit_reader", &format!("{mounts} {labels}")))?.ok()?;
    cluster.wait_running("audit_reader", 1, TIMEOUT)?;

    user.run(&format!("swarm backup run {ledger}"))?
        .fails_with("a container outside the stack writes the data")?;
    user.run("swarm backup run audit_data")?.ok()?;

    admin(cluster, "swarm service rm -d audit_reader teller_db").map(drop)
}

/// Returns the deployer of the stack.
fn set_up_stack<'a>(cluster: &'a Cluster, stack: &'a str) -> Result<User<'a>> {
    enable_backups(cluster)?;
    create_network(cluster, stack)?;
    User::deployer(cluster, stack)
}

/// The schedule starts no run during the checks. The services of other checks may make the first
/// backup incomplete.
fn enable_backups(cluster: &Cluster) -> Result<()> {
    admin(
        cluster,
        "swarm backup enable file://$PWD/backups --key-file backups.key --schedule '0 0 29 2 *' | grep 'are enabled'",
    )
    .map(drop)
}

fn create_network(cluster: &Cluster, stack: &str) -> Result<()> {
    admin(cluster, &format!("docker network create --driver overlay --label com.docker.stack.namespace={stack} {stack}_net")).map(drop)
}

/// Starts a service of an admin on the worker.
fn start_service(cluster: &Cluster, name: &str, flags: &str) -> Result<()> {
    admin(cluster, &create_command(name, flags))?;
    cluster.wait_running(name, 1, TIMEOUT).map(drop)
}

fn create_command(name: &str, flags: &str) -> String {
    let stack = name.split('_').next().unwrap_or_default();
    let common = format!(
        "--label com.docker.stack.namespace={stack} --network {stack}_net --constraint node.role==worker --stop-signal KILL"
    );
    format!(
        "swarm service create --detach --no-resolve-image --name {name} {common} {flags} {BUSYBOX} sleep infinity"
    )
}
