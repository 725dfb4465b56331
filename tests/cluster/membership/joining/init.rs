//! Tests `swarm init`, and requests outside a swarm.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::Request;
use swarm_tests::{
    TIMEOUT, expect_api_error, expect_daemon_error, expect_stderr, expect_stdout, node_id,
    swarm_info, text, text_at,
};

use super::Setup;

pub(crate) fn cluster_requests_fail_outside_a_swarm(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    for command in [
        &["node", "ls"][..],
        &["node", "inspect", "self"],
        &["node", "ps"],
        &["node", "rm", "x"],
        &["node", "update", "--availability", "drain", "x"],
        &["service", "ls"],
        &["service", "ps", "x"],
        &["service", "rm", "x"],
        &["service", "scale", "x=1"],
        &["service", "update", "--force", "x"],
        &["join-token", "worker"],
        &["update", "--task-history-limit", "3"],
    ] {
        let output = cluster.swarm(1, command)?;
        let printed = output.stderr.trim_end();
        // Commands with several targets print the target first, as Docker's do.
        ensure!(
            output.code() == Some(1) && printed.ends_with(&text::in_swarm_cli(text::NO_SWARM)),
            "{output}"
        );
    }
    for args in [&["leave"][..], &["leave", "--force"]] {
        expect_daemon_error(&cluster.swarm(1, args)?, text::NOT_IN_SWARM)?;
    }
    for path in [
        "/swarm",
        "/nodes",
        "/nodes/x",
        "/services",
        "/services/x",
        "/tasks",
        "/tasks/x",
        "/v1.41/nodes",
    ] {
        expect_api_error(&cluster.api(1, &Request::get(path))?, 503, text::NO_SWARM)?;
    }
    let empty = json!({});
    for path in [
        "/services/create",
        "/swarm/update?version=1",
        "/nodes/x/update?version=1",
        "/swarm/unlock",
    ] {
        expect_api_error(&cluster.api(1, &Request::post(path, &empty))?, 503, text::NO_SWARM)?;
    }
    expect_api_error(
        &cluster.api(1, &Request::new("POST", "/swarm/leave"))?,
        503,
        text::NOT_IN_SWARM,
    )?;
    let ping = cluster.api(1, &Request::get("/_ping"))?;
    ensure!(ping.header("swarm") == Some("inactive"), "{:?}", ping.headers);
    setup.expect_not_in_swarm(cluster.agent(1))
}

pub(crate) fn a_bad_init_leaves_nothing(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let advertise = "advertise address must be a non-zero IP address or network interface (with optional port number)";
    let listen =
        "listen address must be an IP address or network interface (with optional port number)";
    let data_path = "data path address must be a non-zero IP address or network interface (without a port number)";
    let expiry = "error updating cluster settings: rpc error: code = InvalidArgument desc = \
        minimum certificate expiry time is: 1h0m0s";
    for (args, message) in [
        (&["--advertise-addr", "eth9"][..], advertise),
        (&["--advertise-addr", "0.0.0.0"], advertise),
        (&["--listen-addr", "eth9"], listen),
        (&["--data-path-addr", "eth9"], data_path),
        (
            &["--data-path-port", "80"],
            "Datapath port number is not in valid range (1024-49151) : 80",
        ),
        (
            &["--default-addr-pool", "10.0.0.0/8", "--default-addr-pool-mask-length", "30"],
            "subnet size is out of range: 30",
        ),
        (&["--cert-expiry", "10m"], expiry),
    ] {
        expect_daemon_error(&cluster.swarm(1, &[&["init"], args].concat())?, message)?;
        setup
            .expect_not_in_swarm(cluster.agent(1))
            .with_context(|| format!("after init {args:?}"))?;
    }
    cluster
        .swarm(1, &["init", "--proxy-constraint", "edge"])?
        .fails_with("invalid constraint of the proxy")?;
    setup.expect_not_in_swarm(cluster.agent(1)).context("after init with an invalid constraint")?;
    let output = cluster.swarm(1, &["init", "--availability", "away"])?;
    expect_stderr(
        &output,
        1,
        "invalid availability \"away\", only active, pause and drain are supported",
    )?;
    let output = cluster.swarm(1, &["init", "here"])?;
    ensure!(output.code() == Some(1), "{output}");
    output.fails_with("swarm: 'swarm init' accepts no arguments")?;
    let named = json!({"ListenAddr": "0.0.0.0:2377", "Spec": {"Name": "mine"}});
    let response = cluster.api(1, &Request::post("/swarm/init", &named))?;
    expect_api_error(&response, 400, "swarm spec must be named \"default\"")?;

    // Another process listens on the port.
    let host = cluster.host(1);
    let pid =
        host.sh("busybox httpd -f -p 2377 -h /tmp >/dev/null 2>&1 </dev/null & echo $!")?.ok()?;
    let address = (host.ip(), 2377);
    swarm_testkit::until("a listener", TIMEOUT, || host.connect(address, TIMEOUT))?;
    let taken = "Error response from daemon: swarm component could not be started: the manager ended with exit code 1: \
        could not listen on 0.0.0.0:2377: bind: address already in use";
    cluster.swarm(1, &["init"])?.fails_with(taken)?;
    setup.expect_not_in_swarm(cluster.agent(1)).context("after init with the port taken")?;
    host.sh(&format!("kill {pid}"))?.ok()?;
    swarm_testkit::until("no listener", TIMEOUT, || {
        ensure!(host.connect(address, TIMEOUT).is_err(), "the port is still open");
        Ok(())
    })
}

pub(crate) fn init_prints_what_docker_prints(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    // The agent ignores Docker's bridge, so it finds exactly one address to advertise.
    let output = cluster.swarm(1, &["init"])?;
    let info = swarm_info(cluster.agent(1))?;
    let id = node_id(cluster.agent(1))?;
    let swarm = cluster.api(1, &Request::get("/swarm"))?.json()?;
    let token = text_at(&swarm, "/JoinTokens/Worker").context("no token")?;
    expect_stdout(
        output,
        &format!(
            "Swarm initialized: current node ({id}) is now a manager.\n\n\
             To add a worker to this swarm, run the following command:\n\n    \
             swarm join --token {token} {}\n\n\
             To add a manager to this swarm, run 'swarm join-token manager' and follow the instructions.\n",
            setup.remote(1)
        ),
    )?;
    ensure!(
        id.len() == 25 && id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()),
        "{id}"
    );
    ensure!(
        info["LocalNodeState"] == "active"
            && info["ControlAvailable"] == true
            && info["NodeAddr"] == cluster.host(1).ip().to_string()
            && info["Nodes"] == 1
            && info["Managers"] == 1
            && info["Cluster"]["ID"] == swarm["ID"]
            && info["Cluster"].get("JoinTokens").is_none()
            && info["RemoteManagers"] == json!([{"NodeID": id, "Addr": setup.remote(1)}]),
        "{info}"
    );
    for (pointer, value) in [
        ("/Spec/Name", json!("default")),
        ("/Spec/Orchestration/TaskHistoryRetentionLimit", json!(5)),
        ("/Spec/Raft/SnapshotInterval", json!(10000)),
        ("/Spec/Raft/ElectionTick", json!(10)),
        ("/Spec/Raft/HeartbeatTick", json!(1)),
        ("/Spec/Dispatcher/HeartbeatPeriod", json!(5_000_000_000_u64)),
        ("/Spec/CAConfig/NodeCertExpiry", json!(7_776_000_000_000_000_u64)),
        ("/Spec/EncryptionConfig/AutoLockManagers", json!(false)),
        ("/DefaultAddrPool", json!(["10.0.0.0/8"])),
        ("/SubnetSize", json!(24)),
        ("/DataPathPort", json!(4789)),
        ("/RootRotationInProgress", json!(false)),
    ] {
        ensure!(swarm.pointer(pointer) == Some(&value), "{pointer} should be {value}: {swarm}");
    }
    let ping = cluster.api(1, &Request::get("/_ping"))?;
    ensure!(ping.header("swarm") == Some("active/manager"), "{:?}", ping.headers);
    Ok(())
}
