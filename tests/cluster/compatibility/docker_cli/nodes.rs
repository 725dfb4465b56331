//! Tests `docker node`.

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_tests::{expect_daemon_error, expect_stderr, expect_stdout, node_id};

use super::{Setup, table};

pub(crate) fn nodes_are_shown(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let manager = node_id(cluster.agent(1))?;
    let worker = node_id(cluster.agent(2))?;
    let engine = cluster.host(1).docker(&["version", "--format", "{{.Server.Version}}"])?.ok()?;

    let shown = setup.docker(1, &["node", "ls"])?.ok()?;
    let own = format!("{manager} *");
    let expected = [
        vec!["ID", "HOSTNAME", "STATUS", "AVAILABILITY", "MANAGER STATUS", "ENGINE VERSION"],
        vec![&own, "h1", "Ready", "Active", "Leader", &engine],
        vec![&worker, "h2", "Ready", "Active", &engine],
    ];
    ensure!(table(&shown) == expected, "{shown}");
    for (filter, found) in [
        ("role=worker", &worker),
        ("role=manager", &manager),
        ("name=h2", &worker),
        ("membership=accepted", &format!("{manager}\n{worker}")),
        (&format!("id={}", &worker[..12]), &worker),
        ("name=nobody", &String::new()),
    ] {
        expect_stdout(setup.docker(1, &["node", "ls", "-q", "--filter", filter])?, found)?;
    }
    let refused = setup.docker(1, &["node", "ls", "--filter", "colour=red"])?;
    ensure!(refused.code() == Some(1), "{refused}");
    refused.fails_with("Error response from daemon: invalid filter 'colour'")?;
    expect_stdout(
        setup.docker(1, &["node", "ls", "--format", "{{.Self}} {{.Hostname}} {{.TLSStatus}}"])?,
        "true h1 Ready\nfalse h2 Ready",
    )?;

    for name in ["self", "h1", &manager, &manager[..20]] {
        let inspected = setup.docker(1, &["node", "inspect", name])?.json()?;
        ensure!(
            inspected[0]["ID"] == manager && inspected.as_array().is_some_and(|all| all.len() == 1),
            "{inspected}"
        );
    }
    let pretty = setup.docker(1, &["node", "inspect", "--pretty", "h2"])?.ok()?;
    for line in [
        "Hostname:",
        "Status:",
        " State:",
        " Availability:",
        "Platform:",
        "Resources:",
        "Plugins:",
        "TLS Info:",
    ] {
        ensure!(
            pretty.lines().any(|shown| shown.starts_with(line)),
            "{line:?} is missing:\n{pretty}"
        );
    }
    ensure!(pretty.contains("-----BEGIN CERTIFICATE-----"), "{pretty}");
    // The list is printed even when it is empty.
    let missing = setup.docker(1, &["node", "inspect", "nobody"])?;
    ensure!(missing.stdout.trim() == "[]", "{missing}");
    setup.expect_not_found(&missing, "node", "nobody")?;
    Ok(())
}

pub(crate) fn nodes_are_changed(setup: &Setup) -> Result<()> {
    let availability = |setup: &Setup| -> Result<String> {
        setup
            .docker(1, &["node", "ls", "--filter", "name=h2", "--format", "{{.Availability}}"])?
            .ok()
    };
    for (expected, shown) in [("drain", "Drain"), ("pause", "Pause"), ("active", "Active")] {
        expect_stdout(
            setup.docker(1, &["node", "update", "--availability", expected, "h2"])?,
            "h2",
        )?;
        ensure!(availability(setup)? == shown, "not {shown}");
    }
    expect_stdout(
        setup.docker(
            1,
            &["node", "update", "--label-add", "disk=ssd", "--label-add", "zone", "h2"],
        )?,
        "h2",
    )?;
    let node = setup.cluster.node(2)?;
    ensure!(node["Spec"]["Labels"] == json!({"disk": "ssd", "zone": ""}), "{node}");
    expect_stdout(
        setup.docker(1, &["node", "ls", "-q", "--filter", "node.label=disk=ssd"])?,
        &node_id(setup.cluster.agent(2))?,
    )?;
    expect_stdout(
        setup.docker(1, &["node", "update", "--label-rm", "disk", "--label-rm", "zone", "h2"])?,
        "h2",
    )?;
    ensure!(setup.cluster.node(2)?["Spec"]["Labels"] == json!({}));
    let output = setup.docker(1, &["node", "update", "--label-rm", "disk", "h2"])?;
    expect_stderr(&output, 1, "key disk doesn't exist in node's labels")?;
    expect_daemon_error(
        &setup.docker(1, &["node", "update", "--availability", "away", "h2"])?,
        "invalid Availability: \"away\"",
    )
}
