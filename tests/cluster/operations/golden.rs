//! Restores the backups of past releases on one host.

use std::fs;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, GoldenSet, Request, Testbed};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::swarm_stdout;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let set_up = || Cluster::with_faults(Testbed::up(1)?);
    vec![Scenario::new(
        "golden",
        CheckOrder::Independent,
        set_up,
        &[("backups of past releases are restored", backups_are_restored)],
    )]
}

fn backups_are_restored(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    for golden in GoldenSet::all()? {
        // The root certificate in the backup expires, so the daemons run one minute after the
        // recording.
        let recorded_at: i64 = golden.read_text("recorded-at")?.parse()?;
        cluster
            .faults(1)
            .set_clock_offset(recorded_at + 60 - i64::try_from(UNIX_EPOCH.elapsed()?.as_secs())?)?;
        cluster.agent(1).restart()?;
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
            golden.expect_objects(kind, response, &["Version", "UpdatedAt"])?;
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
