//! Restores the backups of past releases on one host.

use std::fs;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, GoldenSet, GoldenTarget, Request, Testbed};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{swarm, swarm_stdout, wait_for_container};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

pub(crate) fn scenarios() -> Vec<Scenario> {
    let set_up = || Cluster::with_faults(Testbed::up(1)?);
    vec![Scenario::new(
        "golden",
        CheckOrder::Independent,
        set_up,
        &[
            ("backups of past releases are restored", backups_are_restored),
            ("their targets bring back the state and all data", targets_are_restored),
        ],
    )]
}

fn backups_are_restored(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    for golden in GoldenSet::all()? {
        return_to(cluster, golden.read_text("recorded-at")?.parse()?)?;
        for name in ["backup", "passphrase"] {
            fs::copy(golden.path(name), host.dir().join(name))?;
        }
        let dir = host.dir().display();
        let ip = host.ip();
        swarm_stdout(
            cluster,
            &format!(
                "restore --passphrase-file '{dir}/passphrase' --advertise-addr {ip} '{dir}/backup'"
            ),
        )?;

        // The nodes of the backup never report.
        let states = swarm_stdout(cluster, "node ps --format {{.CurrentState}} h2")?;
        ensure!(states.contains("Assigned") && !states.contains("Running"), "{states}");

        // The agent's socket would add the host's own networks.
        let socket = cluster.agent(1).state_dir().join("manager.sock");
        // Nodes and tasks change as soon as the restored cluster runs.
        for kind in ["swarm", "services", "networks", "secrets", "configs"] {
            let response = cluster.until(kind, TIMEOUT, || {
                host.unix_request(&socket, &Request::get(&format!("/{kind}")))?.json()
            })?;
            golden.expect_objects(kind, response, &["Version", "UpdatedAt", "JoinTokens"])?;
        }
        // The suspension of its credentials gives each user a new version.
        let mut users: serde_json::Value =
            host.unix_request(&socket, &Request::get("/swarm/users"))?.json()?;
        for (index, user) in users.as_array_mut().into_iter().flatten().enumerate() {
            ensure!(user["Credentials"][0]["Suspended"] == true, "{user}");
            user["Version"] =
                golden.extension_responses()?["/swarm/users"][index]["Version"].clone();
        }
        golden.expect_extension_response("/swarm/users", &users)?;
        for path in ["/swarm/stacks/shop/history", "/swarm/services/nightly/runs"] {
            golden.expect_extension_response(
                path,
                &host.unix_request(&socket, &Request::get(path))?.json()?,
            )?;
        }
        swarm_stdout(cluster, "leave --force")?;
    }
    Ok(())
}

fn targets_are_restored(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    // The binds return to /mnt, which the host would otherwise share with the machine.
    let mnt = host.dir().join("mnt");
    fs::create_dir(&mnt)?;
    host.sh(&format!("mount --bind '{}' /mnt", mnt.display()))?.ok()?;

    for golden in GoldenTarget::all()? {
        return_to(cluster, golden.recorded_at()?)?;
        let target = host.dir().join(format!("target-{}", golden.release()));
        golden.unpack(&target)?;
        let key = target.with_extension("key");
        fs::write(&key, golden.key()?)?;

        let source = format!("'file://{}' --key-file '{}'", target.display(), key.display());
        let ip = host.ip();
        // No task can start on the dump of `rows`.
        swarm(cluster, &format!("restore {source} --hosts-gone --advertise-addr {ip}"))?
            .fails_with("the backup is a dump")?;

        expect_last_run(cluster, &golden)?;
        erase_swarm(cluster)?;
    }
    Ok(())
}

/// `scripts/golden-repositories.sh` has created these objects.
fn expect_last_run(cluster: &Cluster, golden: &GoldenTarget) -> Result<()> {
    const RUN: usize = GoldenTarget::RUNS;
    let host = cluster.host(1);
    let volume = |name: &str| host.docker_data().join("volumes").join(name).join("_data");

    let configs = swarm_stdout(cluster, "config ls --format {{.Name}}")?;
    ensure!(configs == "banner", "the state is not that of the last run: {configs}");

    let store = wait_for_container(cluster, "store")?;
    let password = store.exec(cluster, &["cat", "/run/secrets/password"])?;
    ensure!(password == "golden password", "{password}");
    golden.expect_tree("files", RUN, &volume("files"))?;
    golden.expect_tree("remapped", RUN, &volume("remapped"))?;

    wait_for_container(cluster, "site")?;
    golden.expect_tree("mnt_site", RUN, &host.dir().join("mnt/site"))?;
    golden.expect_tree("mnt_site_conf", RUN, &host.dir().join("mnt/site.conf"))?;

    // Both dumps have the same rows. No task starts on the one that is no archive.
    let rows = golden.contents("rows", RUN)?;
    wait_for_container(cluster, "archiver")?;
    ensure!(fs::read(volume("archived").join("table"))? == rows);
    cluster.until("the refusal of the dump", LONG_TIMEOUT, || {
        let tasks = swarm_stdout(cluster, "service ps --no-trunc dumper")?;
        ensure!(tasks.contains("the backup is a dump"), "{tasks}");
        Ok(())
    })?;
    swarm_stdout(cluster, "volume restore --as loaded rows")?;
    ensure!(fs::read(volume("loaded").join("dump"))? == rows);

    // The image has no program, so its task only fetches it.
    swarm_stdout(cluster, "service scale --detach page=1")?;
    cluster.until("the image of the backup", LONG_TIMEOUT, || {
        let images = host.docker(&["image", "ls", "--quiet", "golden/page"])?.ok()?;
        ensure!(!images.is_empty(), "the host lacks it");
        Ok(())
    })
}

/// The next release has data and images with the same names.
fn erase_swarm(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    swarm_stdout(cluster, "leave --force")?;
    cluster.until("the removal of the tasks", LONG_TIMEOUT, || {
        let containers = host.docker(&["ps", "--all", "--quiet"])?.ok()?;
        ensure!(containers.is_empty(), "{containers}");
        Ok(())
    })?;

    for volume in host.docker(&["volume", "ls", "--quiet"])?.lines()? {
        host.docker(&["volume", "rm", &volume])?.ok()?;
    }
    let format = "{{.Repository}}:{{.Tag}}";
    for tag in host.docker(&["image", "ls", "--format", format, "golden/page"])?.lines()? {
        host.docker(&["image", "rm", &tag])?.ok()?;
    }
    host.sh("rm -r /mnt/site* /mnt/.site*")?.ok().map(drop)
}

/// The root certificate in a backup expires, and the retention depends on the age of a snapshot. So
/// the daemons run one minute after the recording.
fn return_to(cluster: &Cluster, recorded_at: i64) -> Result<()> {
    let now = i64::try_from(UNIX_EPOCH.elapsed()?.as_secs())?;
    cluster.faults(1).set_clock_offset(recorded_at + 60 - now)?;
    cluster.agent(1).restart()
}
