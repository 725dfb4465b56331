//! Tests init, join, leave and crash recovery of the agent process.

use crate::fixture::{AgentFixture, free_port, run_fake_manager};
use nix::sys::signal::Signal;
use std::{
    os::unix::{
        fs::{OpenOptionsExt as _, PermissionsExt as _},
        net::UnixListener,
        process::CommandExt as _,
    },
    process::{Command, Stdio},
};
use swarm_agent_peers::{
    cluster::FakeCluster,
    engine::FakeDockerd,
    raw::{call, message},
    until,
};
use swarm_pki::{CertStore, WrappingKey, tmpfs};
use swarm_protocol::{Call as _, calls};
use swarm_types::Role;

/// Id of the user `nobody`.
const NOBODY: u32 = 65534;
const ALREADY: &str = "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";

/// The agents under test run this function as their manager process.
#[tokio::test]
#[ignore = "not a test: agents start it"]
async fn the_manager_process() {
    run_fake_manager().await;
}

fn engine(fixture: &AgentFixture) -> FakeDockerd {
    FakeDockerd::start(
        &fixture.dir.path().join("docker.sock"),
        "Docker/20.10.24 (linux)",
        "1.41",
        "1.12",
    )
}

fn init_body() -> String {
    let port = free_port();
    format!(
        r#"{{"ListenAddr":"127.0.0.1:{port}","AdvertiseAddr":"127.0.0.1:{port}","Spec":{{"Labels":null}}}}"#
    )
}

fn join_body(cluster: &FakeCluster, token: &swarm_pki::JoinToken) -> String {
    let port = free_port();
    format!(
        r#"{{"ListenAddr":"127.0.0.1:{port}","AdvertiseAddr":"","RemoteAddrs":["{}"],"JoinToken":"{token}"}}"#,
        cluster.addr
    )
}

async fn init(fixture: &AgentFixture) -> String {
    let (status, body) = fixture.post("/v1.41/swarm/init", &init_body()).await;
    assert_eq!(status, 200, "{body}\n{}", fixture.log());
    serde_json::from_str(&body).expect("a node id")
}

#[tokio::test]
async fn a_first_manager_initializes_restarts_and_leaves() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.start().await;
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    let node = init(&fixture).await;
    let swarm = fixture.swarm().await;
    assert_eq!(
        (swarm["NodeID"].as_str(), swarm["NodeAddr"].as_str()),
        (Some(&*node), Some("127.0.0.1"))
    );
    assert_eq!(
        (&swarm["LocalNodeState"], &swarm["ControlAvailable"]),
        (&"active".into(), &true.into())
    );
    let (head, _) = fixture.get("/_ping").await;
    assert_eq!(head.header("swarm"), Some("active/manager"));
    let (status, body) = fixture.post("/swarm/init", &init_body()).await;
    assert_eq!((status, message(&body).as_str()), (503, ALREADY));
    assert_eq!(fixture.get("/v1.41/nodes").await.0.status, 200);
    assert_eq!(fixture.managers().len(), 1);

    // The manager and the membership outlive an orderly stop.
    let managers = fixture.managers();
    assert_eq!(fixture.end(Signal::SIGTERM).await, Some(0), "{}", fixture.log());
    assert_eq!(fixture.managers(), managers);
    assert!(!fixture.socket.exists());
    fixture.start().await;
    assert_eq!(fixture.until_state("active").await["NodeID"], node);
    assert_eq!(fixture.managers(), managers);

    let (status, body) = fixture.post("/swarm/leave", "").await;
    let expected = "You are attempting to leave the swarm on a node that is participating as a manager. Removing the last manager \
                 erases all current state of the swarm. Use `--force` to ignore this message. ";
    assert_eq!((status, message(&body).as_str()), (503, expected));
    let (status, body) = fixture.post("/swarm/leave?force=1", "").await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    assert!(fixture.managers().is_empty());
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
    init(&fixture).await;
    assert_eq!(fixture.end(Signal::SIGINT).await, Some(0));
}

#[tokio::test]
async fn a_killed_agent_finds_its_manager_again() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.start().await;
    let node = init(&fixture).await;
    let managers = fixture.managers();
    assert_eq!(fixture.end(Signal::SIGKILL).await, None);
    assert_eq!(fixture.managers(), managers);
    fixture.start().await;
    assert_eq!(fixture.until_state("active").await["NodeID"], node);
    assert_eq!(fixture.managers(), managers);

    // The supervisor restarts a killed manager.
    fixture.kill_manager().await;
    until("another manager", || !fixture.managers().is_empty()).await;
    fixture.until_state("active").await;
}

/// Any user can start a process whose command line is that of the manager.
#[tokio::test]
async fn a_process_that_only_looks_like_the_manager_does_not_keep_it_from_starting() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let socket = fixture.state.join("manager.sock");
    let look_alike = || {
        let mut process = Command::new("sh");
        process
            .args(["-c", "read line", "swarm-manager", "--socket"])
            .arg(&socket)
            .stdin(Stdio::piped());
        if nix::unistd::Uid::effective().is_root() {
            process.uid(NOBODY);
        }
        process.spawn().expect("starts")
    };
    let before = look_alike();
    fixture.start().await;
    let after = look_alike();
    init(&fixture).await;
    assert_eq!(fixture.managers().len(), 3);
    for mut process in [before, after] {
        drop(process.stdin.take());
        assert!(process.wait().expect("ends").code().is_some(), "the agent killed it");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_resumes_when_its_key_is_unsealed() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.start().await;
    let node = init(&fixture).await;
    assert_eq!(fixture.end(Signal::SIGTERM).await, Some(0));
    let certificates = CertStore::new(&fixture.state);
    let seals = [WrappingKey::from_bytes([7; 32])];
    certificates.add_wrapping_keys(&seals, true).expect("mounts");
    let stored = certificates.load().expect("loads").expect("is there");
    certificates.save(&stored.credentials).expect("saves");
    // Simulates a reboot.
    fixture.kill_manager().await;
    tmpfs::unmount_and_remove(&fixture.state.join("certificates.open")).expect("unmounts");
    // The manager stays in `Starting`, as if most managers were still locked.
    fixture.manager_mode("hang");
    fixture.start().await;
    assert_eq!(fixture.until_state("pending").await["NodeID"], node);
    let is_open = || fixture.log().contains("this node's key is unsealed");
    until("the manager's socket", || fixture.state.join("manager.sock").exists()).await;
    assert!(!is_open(), "{}", fixture.log());
    certificates.add_wrapping_keys(&seals, true).expect("mounts");
    until("a member", is_open).await;
    let (status, body) = fixture.post("/swarm/leave?force=1", "").await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
}

#[tokio::test]
async fn a_manager_that_cannot_start_leaves_nothing() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.manager_mode("fail");
    fixture.start().await;
    let (status, body) = fixture.post("/swarm/init", &init_body()).await;
    let expected = "swarm component could not be started: the manager ended with exit code 1: the disk is made of cheese";
    assert_eq!((status, message(&body).as_str()), (500, expected));
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    fixture.manager_mode("");
    init(&fixture).await;
}

#[tokio::test]
async fn a_crash_in_the_middle_of_an_init_leaves_a_host_without_a_swarm() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.manager_mode("hang");
    fixture.start().await;
    let socket = fixture.socket.clone();
    let hanging = tokio::spawn(async move {
        swarm_agent_peers::raw::call(&socket, "POST", "/swarm/init", &init_body()).await
    });
    until("a manager", || {
        !fixture.managers().is_empty() && fixture.state.join("certificates/swarm-node.crt").exists()
    })
    .await;
    assert_eq!(fixture.swarm().await["LocalNodeState"], "pending");
    fixture.end(Signal::SIGKILL).await;
    assert!(hanging.await.is_err(), "the init request gets no response");
    assert_eq!(fixture.managers().len(), 1);
    fixture.manager_mode("");
    fixture.start().await;
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    assert!(fixture.managers().is_empty());
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
    init(&fixture).await;
}

#[tokio::test]
async fn a_worker_joins_and_leaves() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    let remote = cluster.addr.to_string();
    let body = join_body(&cluster, &shared.worker_token);
    let wrong = join_body(
        &cluster,
        &swarm_pki::JoinToken::generate(shared.ca.roots().digest()).expect("randomness"),
    );
    tokio::spawn(cluster.accept_all_sessions(Role::Worker));
    fixture.start().await;

    let (status, response) = fixture.post("/swarm/join", &wrong).await;
    let expected = "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster";
    assert_eq!((status, message(&response).as_str()), (400, expected));
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");

    let (status, response) = fixture.post("/swarm/join", &body).await;
    assert_eq!((status, response.as_str()), (200, ""), "{}", fixture.log());
    let swarm = fixture.swarm().await;
    assert_eq!(
        (&swarm["LocalNodeState"], &swarm["ControlAvailable"]),
        (&"active".into(), &false.into())
    );
    assert_eq!(swarm["RemoteManagers"][0]["Addr"], remote);
    assert_eq!(swarm["NodeAddr"], "127.0.0.1");
    let (head, body) = fixture.get("/services").await;
    assert_eq!(head.status, 503);
    assert!(message(&body).contains("Worker nodes can't be used"));

    // The membership outlives a crash.
    let node = swarm["NodeID"].clone();
    fixture.end(Signal::SIGKILL).await;
    fixture.start().await;
    assert_eq!(fixture.until_state("active").await["NodeID"], node);

    let (status, response) = fixture.post("/swarm/leave", "").await;
    assert_eq!((status, response.as_str()), (200, ""), "{}", fixture.log());
    let reported = format!("POST /leave by worker {}", node.as_str().expect("an id"));
    assert!(shared.requests().contains(&reported));
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
    let (status, response) = fixture.post("/swarm/leave", "").await;
    assert_eq!((status, message(&response).as_str()), (503, "This node is not part of a swarm"));
}

#[tokio::test]
async fn promotion_starts_a_manager_and_demotion_ends_it() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let mut cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    fixture.start().await;
    let socket = fixture.socket.clone();
    let body = join_body(&cluster, &shared.worker_token);
    let joining = tokio::spawn(async move {
        swarm_agent_peers::raw::call(&socket, "POST", "/swarm/join", &body).await
    });
    let mut peer = cluster.session().await;
    peer.welcome().await;
    peer.send(&swarm_protocol::FromManager::Node(cluster.node_config(1, Role::Worker))).await;
    assert_eq!(joining.await.expect("no panic").0.status, 200);

    *shared.renew_as.lock().expect("not poisoned") = swarm_pki::Role::Manager;
    peer.send(&swarm_protocol::FromManager::Node(cluster.node_config(2, Role::Manager))).await;
    until("a manager", || !fixture.managers().is_empty()).await;
    let args = fixture.dir.path().join("manager.args");
    until("the manager's flags", || args.exists()).await;
    let args = std::fs::read_to_string(args).expect("reads");
    assert!(args.contains(&format!("--join {}", cluster.addr)), "{args}");
    until("a ready manager", || fixture.state.join("manager.sock").exists()).await;
    let swarm = fixture.until_state("active").await;
    assert_eq!(swarm["ControlAvailable"], true);

    *shared.renew_as.lock().expect("not poisoned") = swarm_pki::Role::Worker;
    peer.send(&swarm_protocol::FromManager::Node(cluster.node_config(3, Role::Worker))).await;
    until("the manager ends", || {
        fixture.managers().is_empty() && !fixture.state.join("manager").exists()
    })
    .await;
    assert_eq!(fixture.until_state("active").await["ControlAvailable"], false);
    let renewals = shared
        .requests()
        .iter()
        .filter(|call| call.contains(calls::RenewCertificate::PATH))
        .count();
    assert_eq!(renewals, 2);
}

#[tokio::test]
async fn a_manager_removed_from_raft_is_not_restarted() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    *shared.renew_as.lock().expect("not poisoned") = swarm_pki::Role::Worker;
    let body = join_body(&cluster, &shared.manager_token);
    tokio::spawn(cluster.accept_all_sessions(Role::Worker));
    fixture.manager_mode("leave");
    fixture.start().await;
    let (status, response) = fixture.post("/swarm/join", &body).await;
    assert_eq!((status, response.as_str()), (200, ""), "{}", fixture.log());
    assert_eq!(fixture.swarm().await["ControlAvailable"], false);
    assert!(fixture.managers().is_empty());
    assert!(shared.requests().iter().any(|call| call.starts_with("POST /ca/renew by manager")));
}

#[tokio::test]
async fn two_agents_do_not_share_a_directory_or_a_socket() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    fixture.start().await;
    let output = fixture.command().stderr(std::process::Stdio::piped()).output().expect("runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        text.contains("another agent (process ") && text.contains("uses the state directory"),
        "{text}"
    );
    let output =
        fixture.command_in("other").stderr(std::process::Stdio::piped()).output().expect("runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("swarm.sock is in use by another process"), "{text}");
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
}

#[tokio::test]
async fn a_slow_join_continues_in_the_background_and_a_crash_discards_it() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    let refuse = |refusal: Option<&str>| {
        let refusal =
            refusal.map(|text| (http::StatusCode::SERVICE_UNAVAILABLE, text.to_owned(), None));
        *shared.refusal.lock().expect("not poisoned") = refusal;
    };
    let body = join_body(&cluster, &shared.worker_token);
    tokio::spawn(cluster.accept_all_sessions(Role::Worker));
    fixture.start().await;

    refuse(Some("no leader"));
    let socket = fixture.socket.clone();
    let hanging = body.clone();
    let hanging = tokio::spawn(async move {
        swarm_agent_peers::raw::call(&socket, "POST", "/swarm/join", &hanging).await
    });
    until("a request for a certificate", || {
        shared.requests().iter().any(|call| call.contains(calls::IssueCertificate::PATH))
    })
    .await;
    assert_eq!(fixture.swarm().await["LocalNodeState"], "pending");
    fixture.end(Signal::SIGKILL).await;
    assert!(hanging.await.is_err());
    fixture.start().await;
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());

    let started_at = std::time::Instant::now();
    let (status, response) = fixture.post("/swarm/join", &body).await;
    assert_eq!(status, 503);
    assert!(message(&response).starts_with(
        "Timeout was reached before node joined. The attempt to join the swarm will continue"
    ));
    assert!(started_at.elapsed().as_secs() >= 20, "{:?}", started_at.elapsed());
    let (status, response) = fixture.post("/swarm/join", &body).await;
    assert_eq!((status, message(&response).as_str()), (503, ALREADY));
    refuse(None);
    fixture.until_state("active").await;
}

#[tokio::test]
async fn a_forced_leave_without_an_engine_leaves_and_reports_the_containers() {
    let mut fixture = AgentFixture::new();
    let engine = engine(&fixture);
    fixture.start().await;
    init(&fixture).await;
    drop(engine);

    let (status, body) = fixture.post("/swarm/leave?force=1", "").await;

    assert_eq!(status, 500, "{body}");
    assert!(message(&body).starts_with("this node has left the swarm, but"), "{body}");
    let (status, body) = fixture.post("/swarm/leave", "").await;
    assert_eq!((status, message(&body).as_str()), (503, "This node is not part of a swarm"));
}

#[tokio::test]
async fn a_leave_interrupts_a_join() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    let body = join_body(&cluster, &shared.worker_token);
    *shared.refusal.lock().expect("not poisoned") =
        Some((http::StatusCode::SERVICE_UNAVAILABLE, "no leader".into(), None));
    fixture.start().await;
    let socket = fixture.socket.clone();
    let leaving = body.clone();
    let joining = tokio::spawn(async move {
        swarm_agent_peers::raw::call(&socket, "POST", "/swarm/join", &leaving).await
    });
    until("a request for a certificate", || {
        shared.requests().iter().any(|call| call.contains(calls::IssueCertificate::PATH))
    })
    .await;
    assert_eq!(fixture.post("/swarm/leave", "").await.0, 200);
    let (head, response) = joining.await.expect("no panic");
    let expected = "the operation was interrupted because this node is leaving the swarm";
    assert_eq!((head.status, message(&response).as_str()), (503, expected));
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
    assert_eq!(fixture.leftover_files(), Vec::<String>::new());
}

#[tokio::test]
async fn a_removed_node_reports_an_error_until_it_leaves() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let mut cluster = FakeCluster::start().await;
    let shared = std::sync::Arc::clone(&cluster.shared);
    fixture.start().await;
    let socket = fixture.socket.clone();
    let body = join_body(&cluster, &shared.worker_token);
    let joining = tokio::spawn(async move {
        swarm_agent_peers::raw::call(&socket, "POST", "/swarm/join", &body).await
    });
    let mut peer = cluster.session().await;
    peer.welcome().await;
    assert_eq!(joining.await.expect("no panic").0.status, 200);
    peer.send(&swarm_protocol::FromManager::Close(swarm_protocol::CloseReason::Removed)).await;
    let swarm = fixture.until_state("error").await;
    assert!(
        swarm["Error"].as_str().is_some_and(|error| error.ends_with("was removed from swarm")),
        "{swarm}"
    );
    let (head, _) = fixture.get("/_ping").await;
    assert_eq!(head.header("swarm"), Some("error"));
    assert_eq!(fixture.post("/swarm/leave", "").await.0, 200);
    assert_eq!(fixture.swarm().await["LocalNodeState"], "inactive");
}

#[tokio::test]
async fn a_reconnect_returns_when_the_new_session_is_open() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let mut cluster = FakeCluster::start().await;
    fixture.start().await;
    let post = |path: &'static str, body: String| {
        let socket = fixture.socket.clone();
        tokio::spawn(async move { call(&socket, "POST", path, &body).await.0.status })
    };
    let joining = post("/swarm/join", join_body(&cluster, &cluster.shared.worker_token));
    let mut old_peer = cluster.session().await;
    old_peer.welcome().await;
    assert_eq!(joining.await.expect("no panic"), 200);

    let addr = format!("127.0.0.1:{}", free_port());
    let body = format!(r#"{{"ListenAddr":"{addr}","AdvertiseAddr":"{addr}"}}"#);
    let reconnecting = post("/swarm/reconnect", body);
    let mut new_peer = cluster.session().await;

    assert!(!reconnecting.is_finished(), "no manager has accepted the new session");
    new_peer.welcome().await;
    assert_eq!(reconnecting.await.expect("no panic"), 200);
}

/// A fake `systemctl` that runs the fake manager with the agent's arguments.
const SYSTEMCTL: &str = r#"#!/bin/sh
for unit; do :; done
cd "$(dirname "$0")" && echo "$*" >>systemctl.log
case $1 in
start)
	: >pid
	tr '\n' '\0' <"$RUNTIME_DIRECTORY/$unit.args" | setsid xargs -0 sh -c 'echo $$ >pid; exec ./manager.sh "$@"' sh >/dev/null 2>&1 &
	until [ -s pid ]; do sleep 0.01; done
	;;
show)
	# A slow host needs longer than the interval at which the agent polls the manager.
	sleep 1.2
	printf 'ExecMainPID=%s\nExecMainCode=%s\nExecMainStatus=3\n' "$(cat pid)" "$([ -e "/proc/$(cat pid)" ]; echo $?)"
	;;
esac
"#;

#[tokio::test]
async fn systemd_runs_the_manager_where_it_has_a_unit_for_it() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let path = fixture.dir.path().join("systemctl");
    std::fs::write(&path, SYSTEMCTL).expect("writes");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("sets the mode");
    let directory = fixture.dir.path().display().to_string();
    let search = format!("{directory}:{}", std::env::var("PATH").expect("is set"));
    let variables = [("PATH", search.as_str()), ("RUNTIME_DIRECTORY", &directory)];
    fixture.start_with_unit("swarm-manager.service", &variables).await;
    init(&fixture).await;
    let managers = fixture.managers();
    assert_eq!(fixture.end(Signal::SIGTERM).await, Some(0));
    assert_eq!(fixture.managers(), managers);
    fixture.start_with_unit("swarm-manager.service", &variables).await;
    fixture.until_state("active").await;
    assert_eq!(fixture.managers(), managers);
    let calls =
        || std::fs::read_to_string(fixture.dir.path().join("systemctl.log")).expect("reads");
    assert_eq!(calls().matches("start swarm-manager.service").count(), 1, "{}", calls());
    // The supervisor reads the exit code from systemd: 3 means that the manager is no member.
    fixture.kill_manager().await;
    until("the end of the supervisor", || {
        fixture.log().contains("was removed from the Raft membership")
    })
    .await;
}

#[tokio::test]
async fn systemd_is_notified() {
    let mut fixture = AgentFixture::new();
    let _engine = engine(&fixture);
    let path = fixture.dir.path().join("notify.sock");
    let notified = tokio::net::UnixDatagram::bind(&path).expect("binds");
    let path = path.display().to_string();
    fixture.start_with(&[("NOTIFY_SOCKET", &path), ("WATCHDOG_USEC", "200000")]).await;
    let next = async || {
        let mut buffer = [0; 256];
        let length = swarm_agent_peers::with_timeout("a notification", notified.recv(&mut buffer))
            .await
            .expect("receives");
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    };
    let mut reported = vec![next().await, next().await, next().await];
    reported.sort();
    assert_eq!(reported, ["READY=1", "WATCHDOG=1", "WATCHDOG=1"]);
    fixture.end(Signal::SIGTERM).await;
    loop {
        match next().await.as_str() {
            "WATCHDOG=1" => {}
            last => break assert_eq!(last, "STOPPING=1"),
        }
    }
}

/// At boot the engine calls the driver before the agent runs.
#[tokio::test]
async fn a_socket_activated_driver_socket_is_served() {
    let mut fixture = AgentFixture::new();
    let plugins = fixture.dir.path().join("plugins");
    std::fs::create_dir(&plugins).expect("a directory");
    let socket = plugins.join(format!("{}.sock", swarm_network::driver_name(&fixture.state)));
    let listener = UnixListener::bind(&socket).expect("a socket");
    let requests = tokio::spawn(async move { call(&socket, "POST", "/Plugin.Activate", "").await });
    fixture.start_on(listener).await;
    let (head, body) = requests.await.expect("no panic");
    assert_eq!((head.status, body.as_str()), (200, r#"{"Implements":["NetworkDriver"]}"#));
}

/// A bind mount refers to the inode of the socket, as a hard link does.
#[tokio::test]
async fn a_socket_activated_api_socket_survives_restarts() {
    let mut fixture = AgentFixture::new();
    let listener = UnixListener::bind(&fixture.socket).expect("a socket");
    // Like a container that mounts the socket, the descriptor keeps the first file of that name.
    let pinned = std::fs::File::options()
        .read(true)
        .custom_flags(libc::O_PATH)
        .open(&fixture.socket)
        .expect("a descriptor");
    let mounted = swarm_files::beneath::descriptor_path(&pinned);
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGTERM] {
        fixture.start_on(listener.try_clone().expect("a descriptor")).await;
        assert_eq!(call(&mounted, "GET", "/_ping", "").await.0.status, 200);
        fixture.end(signal).await;
        assert_eq!(
            std::fs::metadata(&fixture.socket).expect("the file stays").permissions().mode()
                & 0o777,
            0o660
        );
    }
}

#[tokio::test]
async fn an_inherited_socket_that_the_agent_does_not_serve_is_removed() {
    let mut fixture = AgentFixture::new();
    let unused = fixture.dir.path().join("unused.sock");
    fixture.start_on(UnixListener::bind(&unused).expect("a socket")).await;
    until("the removal of the socket", || !unused.exists()).await;
}
