//! Runs the agent as a process. The test binary itself acts as the manager process.

use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    convert::Infallible,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::SystemTime,
};
use swarm_agent_peers::{
    cluster::FakeCluster,
    raw::{Head, call},
    until,
};
use swarm_pki::{CertStore, Credentials, NodeKey, NodeSubject, Role, RootCa};
use swarm_protocol::{Call as _, calls};
use swarm_types::{ClusterId, NodeId};

/// Name of the ignored test that is the manager process.
pub(crate) const MANAGER_TEST: &str = "node::the_manager_process";

pub(crate) struct AgentFixture {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) socket: PathBuf,
    pub(crate) state: PathBuf,
    child: Option<Child>,
}

impl AgentFixture {
    /// Prepares the directory without starting the agent.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let exe = std::env::current_exe().expect("this program");
        let script = format!(
            "#!/bin/sh\nFAKE_MANAGER_DIR={} exec {} --exact --ignored --nocapture {MANAGER_TEST} -- \"$@\"\n",
            dir.path().display(),
            exe.display()
        );
        let manager = dir.path().join("manager.sh");
        fs::write(&manager, script).expect("writes");
        fs::set_permissions(&manager, fs::Permissions::from_mode(0o755)).expect("sets the mode");
        let socket = dir.path().join("swarm.sock");
        let state = dir.path().join("state");
        Self { dir, socket, state, child: None }
    }

    /// Sets the behavior of the next manager process: `fail`, `hang`, `leave`, or empty for normal.
    pub(crate) fn manager_mode(&self, mode: &str) {
        fs::write(self.dir.path().join("mode"), mode).expect("writes");
    }

    pub(crate) fn command(&self) -> Command {
        self.command_in("state")
    }

    pub(crate) fn command_in(&self, state: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarm-agent"));
        let path = |name: &str| self.dir.path().join(name).display().to_string();
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.dir.path().join("agent.log"))
            .expect("opens");
        command
            .args([
                "--state-dir",
                &path(state),
                "--host",
                &format!("unix://{}", path("swarm.sock")),
            ])
            .args([
                "--docker-host",
                &format!("unix://{}", path("docker.sock")),
                "--manager-bin",
                &path("manager.sh"),
            ])
            .args(["--plugin-dir", &path("plugins")])
            .args(["--log-level", "debug", "--hostname", "test-host", "--label", "rack=7"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        command
    }

    pub(crate) async fn start(&mut self) {
        self.start_with(&[]).await;
    }

    pub(crate) async fn start_with(&mut self, variables: &[(&str, &str)]) {
        let mut command = self.command();
        command.envs(variables.iter().copied());
        self.start_command(command).await;
    }

    pub(crate) async fn start_with_unit(&mut self, unit: &str, variables: &[(&str, &str)]) {
        let mut command = self.command();
        command.envs(variables.iter().copied()).args(["--manager-unit", unit]);
        self.start_command(command).await;
    }

    async fn start_command(&mut self, mut command: Command) {
        // A child that a killed agent has just forked holds the old listener until it executes its
        // program.
        until("the old socket is closed", || {
            std::os::unix::net::UnixStream::connect(&self.socket).is_err()
        })
        .await;
        self.child = Some(command.spawn().expect("starts"));
        let socket = self.socket.clone();
        until("the agent's socket", || std::os::unix::net::UnixStream::connect(&socket).is_ok())
            .await;
    }

    /// Starts the agent with systemd's socket activation.
    pub(crate) async fn start_on(&mut self, socket: std::os::unix::net::UnixListener) {
        let agent = self.command();
        let script = "exec 3<&0 </dev/null; export LISTEN_FDS=1 LISTEN_PID=$$; exec \"$0\" \"$@\"";
        let mut command = Command::new("sh");
        command
            .args(["-c", script])
            .arg(agent.get_program())
            .args(agent.get_args())
            .stdin(std::os::fd::OwnedFd::from(socket));
        self.child = Some(command.spawn().expect("starts"));
        let socket = self.socket.clone();
        until("the agent's socket", || std::os::unix::net::UnixStream::connect(&socket).is_ok())
            .await;
    }

    fn pid(&self) -> nix::unistd::Pid {
        let id = self.child.as_ref().expect("the agent runs").id();
        nix::unistd::Pid::from_raw(i32::try_from(id).expect("process ids are small"))
    }

    /// Sends a signal and returns the agent's exit code.
    pub(crate) async fn end(&mut self, signal: nix::sys::signal::Signal) -> Option<i32> {
        nix::sys::signal::kill(self.pid(), signal).expect("the agent runs");
        let mut child = self.child.take().expect("the agent runs");
        let waited = tokio::task::spawn_blocking(move || child.wait().expect("waits"));
        swarm_agent_peers::with_timeout("the agent's end", waited).await.expect("no panic").code()
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> (u16, String) {
        let (head, body) = call(&self.socket, "POST", path, body).await;
        (head.status, body)
    }

    pub(crate) async fn get(&self, path: &str) -> (Head, String) {
        call(&self.socket, "GET", path, "").await
    }

    /// Returns the `Swarm` section of `/info`.
    pub(crate) async fn swarm(&self) -> serde_json::Value {
        let (head, body) = self.get("/info").await;
        assert_eq!(head.status, 200, "{body}");
        let info: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        info["Swarm"].clone()
    }

    pub(crate) async fn until_state(&self, state: &str) -> serde_json::Value {
        let end = tokio::time::Instant::now() + swarm_agent_peers::DEADLINE;
        loop {
            let swarm = self.swarm().await;
            if swarm["LocalNodeState"] == state {
                return swarm;
            }
            assert!(tokio::time::Instant::now() < end, "no {state}: {swarm}\n{}", self.log());
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("agent.log")).unwrap_or_default()
    }

    /// Returns the process ids of this agent's managers.
    pub(crate) fn managers(&self) -> Vec<i32> {
        let socket = self.state.join("manager.sock").display().to_string();
        let pids = fs::read_dir("/proc")
            .expect("proc")
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
        pids.filter(|pid| {
            let cmdline = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            cmdline.split(|byte| *byte == 0).any(|arg| arg == socket.as_bytes())
        })
        .collect()
    }

    pub(crate) async fn kill_manager(&self) {
        let managers = self.managers();
        assert_eq!(managers.len(), 1);
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(managers[0]),
            nix::sys::signal::Signal::SIGKILL,
        )
        .expect("runs");
        until("the end of the manager", || !self.managers().contains(&managers[0])).await;
    }

    /// Lists the state directory, except the files that describe the host and no membership.
    pub(crate) fn leftover_files(&self) -> Vec<String> {
        const OF_HOST: [&str; 2] = ["agent.lock", "manager.log"];

        let entries = fs::read_dir(&self.state).expect("a state directory");
        let names = entries
            .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> =
            names.filter(|name| !OF_HOST.contains(&name.as_str())).collect();
        names.sort();
        names
    }
}

impl Drop for AgentFixture {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            drop(child.wait());
        }
        for pid in self.managers() {
            nix::sys::signal::kill(
                nix::unistd::Pid::from_raw(pid),
                nix::sys::signal::Signal::SIGKILL,
            )
            .ok();
        }
    }
}

pub(crate) fn free_port() -> u16 {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    listener.local_addr().expect("is bound").port()
}

pub(crate) async fn run_fake_manager() {
    let Some(dir) = std::env::var_os("FAKE_MANAGER_DIR") else {
        return;
    };
    let args: Vec<String> = std::env::args().collect();
    let flag = |name: &str| {
        args.iter().position(|arg| arg == name).and_then(|at| args.get(at + 1)).cloned()
    };
    let mode = fs::read_to_string(Path::new(&dir).join("mode")).unwrap_or_default();
    // A test reads the file as soon as it exists.
    let partial = Path::new(&dir).join(format!("manager.args.{}", std::process::id()));
    fs::write(&partial, args.join(" ")).expect("writes");
    fs::rename(partial, Path::new(&dir).join("manager.args")).expect("renames");
    match mode.as_str() {
        "fail" => {
            eprintln!("swarm-manager: the disk is made of cheese");
            std::process::exit(1);
        }
        "leave" => std::process::exit(3),
        _ => {}
    }
    let state = PathBuf::from(flag("--state-dir").expect("a state directory"));
    fs::create_dir_all(&state).expect("creates its directory");
    let certificates = CertStore::new(
        Path::new(&flag("--certs").expect("certificates")).parent().expect("a directory"),
    );
    if let Some(file) = flag("--init").filter(|_| !state.join("ca.pem").exists()) {
        create_cluster(&state, &certificates, &file);
    }
    let socket = PathBuf::from(flag("--socket").expect("a socket"));
    // The real manager also holds this lock while it runs.
    let lock = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(socket.with_extension("lock"))
        .expect("opens");
    let whole = libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    nix::fcntl::fcntl(&lock, nix::fcntl::FcntlArg::F_SETLK(&whole)).expect("the only manager");
    let listen = flag("--listen-addr").expect("an address");
    let is_ready = mode != "hang";
    let mut status = serde_json::json!({"state": if is_ready { "ready" } else { "starting" }, "error": "", "leader": true,
        "has_leader": true, "nodes": 1, "managers": 1});
    if state.join("ca.pem").exists() {
        let read = |name: &str| fs::read_to_string(state.join(name)).expect("reads");
        let ca = RootCa::from_pem(&read("ca.pem"), &read("ca.key")).expect("a root");
        let cluster = ClusterId::parse(&read("cluster")).expect("an id");
        let node = NodeId::parse(&read("node")).expect("an id");
        status["cluster_id"] = cluster.to_string().into();
        status["node_id"] = node.to_string().into();
        status["remote_managers"] =
            serde_json::json!([{"NodeID": node, "Addr": flag("--advertise-addr")}]);
        if is_ready {
            let fake = FakeCluster::with(ca, cluster, node, &listen).await;
            tokio::spawn(fake.accept_all_sessions(swarm_types::Role::Manager));
        }
    }
    serve_status(&socket, status).await;
}

fn create_cluster(state: &Path, certificates: &CertStore, file: &str) {
    let init: serde_json::Value =
        serde_json::from_slice(&fs::read(file).expect("reads")).expect("JSON");
    assert_eq!(init["hostname"], "test-host");
    let ca = RootCa::create(SystemTime::now()).expect("a root");
    let cluster = ClusterId::from_random(swarm_agent_peers::cluster::random());
    let node = init["node_id"].as_str().expect("an id");
    let key = NodeKey::generate().expect("a key");
    let subject = NodeSubject {
        node_id: node,
        role: Role::Manager,
        cluster_id: cluster.as_str(),
        issued_from: None,
    };
    let csr = key.csr_pem().expect("a request");
    let chain = ca
        .sign_csr(&csr, subject, swarm_agent_peers::cluster::VALIDITY, SystemTime::now())
        .expect("signs");
    certificates.save_roots(ca.roots()).expect("saves");
    certificates.save(&Credentials::new(&chain, key).expect("credentials")).expect("saves");
    let write = |name: &str, text: &str| fs::write(state.join(name), text).expect("writes");
    write("ca.key", ca.key_pem());
    write("cluster", cluster.as_str());
    write("node", node);
    write("ca.pem", ca.cert_pem());
}

async fn serve_status(socket: &Path, status: serde_json::Value) {
    drop(fs::remove_file(socket));
    let listener = tokio::net::UnixListener::bind(socket).expect("binds");
    let nodes = serde_json::json!([{"ID": status["node_id"], "Version": {"Index": 1}, "CreatedAt": "2026-01-01T00:00:00Z",
        "UpdatedAt": "2026-01-01T00:00:00Z", "Spec": {}, "ManagerStatus": {"Reachability": "reachable", "Addr": "a:1"}}]);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            return;
        };
        let status = status.to_string();
        let nodes = nodes.to_string();
        tokio::spawn(async move {
            let service = service_fn(|request: Request<Incoming>| {
                let body = match request.uri().path() {
                    calls::GetManagerStatus::PATH => status.clone(),
                    "/nodes" => nodes.clone(),
                    _ => "{}".to_owned(),
                };
                async move { Ok::<_, Infallible>(Response::new(Full::<bytes::Bytes>::from(body))) }
            });
            drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
        });
    }
}
