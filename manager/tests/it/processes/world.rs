//! Runs manager processes on loopback addresses, and sends API requests to them.

use axum::body::Body;
use base64::Engine;
use http::{Request, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_pki::{CertStore, Credentials, NodeKey, RootBundle};
use swarm_protocol::{Call as _, IssueResponse, calls};
use swarm_store::peer::Peers;
use swarm_testkit::FaultInjector;
use swarm_types::NodeId;
use tempfile::NamedTempFile;

/// The deadline for every wait, generous enough for a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(240);
/// The deadline for a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A manager's directory, and its process while it runs.
pub(crate) struct Manager {
    pub(crate) dir: PathBuf,
    pub(crate) addr: String,
    /// Takes effect at the next start.
    pub(crate) faults: Option<FaultInjector>,
    args: Vec<String>,
    /// Not in `dir`, whose disk may be full or lose power.
    log: NamedTempFile,
    child: Option<Child>,
}

/// The manager of this build, or the optimized one of `scripts/test.sh`.
fn binary() -> PathBuf {
    std::env::var_os("SWARM_BIN_DIR").map_or(env!("CARGO_BIN_EXE_swarm-manager").into(), |dir| {
        Path::new(&dir).join("swarm-manager")
    })
}

/// Polls until `check` returns a value.
pub(crate) fn until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {WAIT_TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Manager {
    fn new(dir: PathBuf, addr: String, begin: [String; 2], extra: &[&str]) -> Self {
        let mut args = vec![
            "--state-dir".to_owned(),
            dir.join("manager").display().to_string(),
            "--certs".to_owned(),
            dir.join("certificates").display().to_string(),
            "--socket".to_owned(),
            dir.join("manager.sock").display().to_string(),
            "--listen-addr".to_owned(),
            addr.clone(),
            "--advertise-addr".to_owned(),
            addr.clone(),
        ];
        args.extend(begin);
        args.extend(extra.iter().map(ToString::to_string));
        Self { dir, addr, faults: None, args, log: NamedTempFile::new().unwrap(), child: None }
    }

    /// The state directory.
    pub(crate) fn state(&self) -> PathBuf {
        self.dir.join("manager")
    }

    pub(crate) fn start(&mut self) {
        self.start_by(Command::new(binary()));
    }

    /// Starts the manager as PID 1 of a new PID namespace, which hides its session leader.
    pub(crate) fn start_in_container(&mut self) {
        let mut container = Command::new("unshare");
        container.args(["--pid", "--fork", "--kill-child"]).arg(binary());
        self.start_by(container);
    }

    /// Starts the manager with a hard limit on open files.
    pub(crate) fn start_with_files(&mut self, files: u32) {
        let mut limited = Command::new("prlimit");
        limited.arg(format!("--nofile={files}:{files}")).arg(binary());
        self.start_by(limited);
    }

    /// Starts the manager with these root certificates in place of those of the host.
    pub(crate) fn start_with_roots(&mut self, file: &Path) {
        let mut command = Command::new(binary());
        command.env("SSL_CERT_FILE", file);
        self.start_by(command);
    }

    fn start_by(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "it runs already");
        let log = File::options().append(true).open(&self.log).unwrap();
        command.envs(self.faults.iter().flat_map(FaultInjector::env));
        command.args(&self.args).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    /// Offsets the manager's wall clock.
    pub(crate) fn set_clock(&self, seconds: i64) {
        self.faults.as_ref().unwrap().set_clock_offset(seconds).unwrap();
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            drop(child.kill());
            child.wait().unwrap();
        }
    }

    /// Sends SIGTERM and waits for the exit.
    pub(crate) fn terminate(&mut self) {
        let pid = i32::try_from(self.child.as_ref().unwrap().id()).unwrap();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM)
            .unwrap();
        assert_eq!(self.wait_for_exit(), Some(0), "{}", self.printed());
    }

    /// Waits for the exit and returns the exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        let child = self.child.as_mut().unwrap();
        let code = until("the manager ends", || child.try_wait().unwrap()).code();
        self.child = None;
        code
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// Whether the manager was started and not stopped since.
    pub(crate) fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// The output of all runs.
    pub(crate) fn printed(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The current and the peak resident bytes.
    pub(crate) fn memory(&self) -> (u64, u64) {
        let pid = self.child.as_ref().unwrap().id();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let kb = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
        };
        (kb("VmRSS:") << 10, kb("VmHWM:") << 10)
    }

    /// Returns the status and JSON body of the response; `None` if the connection fails.
    pub(crate) fn try_request(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Option<(u16, Value)> {
        let mut socket = UnixStream::connect(self.dir.join("manager.sock")).ok()?;
        socket.set_read_timeout(Some(REQUEST_TIMEOUT)).unwrap();
        let text = body.map_or_else(String::new, Value::to_string);
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: manager\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
            text.len()
        );
        socket.write_all(head.as_bytes()).ok()?;
        socket.write_all(text.as_bytes()).ok()?;
        let mut response = Vec::new();
        socket.read_to_end(&mut response).ok()?;
        let split = response.windows(4).position(|w| w == b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&response[..split]).to_lowercase();
        assert!(!head.contains("chunked"), "responses have a content length: {head}");
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let body = &response[split + 4..];
        let value = serde_json::from_slice(body)
            .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(body).into_owned()));
        Some((status, value))
    }

    pub(crate) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
        self.try_request(method, path, body).unwrap_or_else(|| {
            panic!("{}: no response to {method} {path}\n{}", self.addr, self.printed())
        })
    }

    pub(crate) fn status(&self) -> Option<Value> {
        self.try_request("GET", calls::GetManagerStatus::PATH, None).map(|(_, status)| status)
    }

    /// Waits until the manager is ready and knows a leader.
    pub(crate) fn ready(&mut self) -> Value {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let status = self.status();
            if let Some(status) =
                status.as_ref().filter(|s| s["state"] == "ready" && s["has_leader"] == true)
            {
                return status.clone();
            }
            let gone = !self.is_running();
            assert!(
                !gone && Instant::now() < deadline,
                "{} is not ready: {status:?}\n{}",
                self.addr,
                self.printed()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.status().is_some_and(|status| status["leader"] == true)
    }

    /// Sends one request to create a config.
    pub(crate) fn try_write(&self, name: &str, bytes: &[u8]) -> Option<(u16, Value)> {
        let data = base64::engine::general_purpose::STANDARD.encode(bytes);
        self.try_request(
            "POST",
            "/configs/create",
            Some(&json!({"Name": name, "Data": data, "Labels": {}})),
        )
    }

    /// Creates a config, retrying on failure.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) {
        until(&format!("config {name} is written"), || match self.try_write(name, bytes)? {
            // 409 means that an earlier attempt succeeded and its response was lost.
            (201 | 409, _) => Some(()),
            (status, response) => {
                println!("{}: {name} is not written yet: {status} {response}", self.addr);
                None
            }
        });
    }

    /// Deletes a config. Retries, because an election leaves the outcome unknown.
    pub(crate) fn delete(&self, name: &str) {
        let path = format!("/configs/{name}");
        until(&format!("config {name} is deleted"), || {
            matches!(self.request("DELETE", &path, None), (204 | 404, _)).then_some(())
        });
    }

    /// Names and sizes of all configs, as this manager's own state has them.
    pub(crate) fn configs(&self) -> Vec<(String, usize)> {
        let (_, list) = until("the configs are listed", || {
            Some(self.request("GET", "/configs", None)).filter(|(status, _)| *status == 200)
        });
        let entry = |config: &Value| {
            let data = config["Spec"]["Data"].as_str().unwrap_or_default();
            let bytes = base64::engine::general_purpose::STANDARD.decode(data).unwrap();
            (config["Spec"]["Name"].as_str().unwrap().to_owned(), bytes.len())
        };
        let mut found: Vec<_> = list.as_array().unwrap().iter().map(entry).collect();
        found.sort();
        found
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let printed = self.printed();
            let noise = |line: &&str| !line.contains(" openraft::") && !line.contains(" at /");
            let lines: Vec<&str> = printed.lines().filter(noise).collect();
            eprintln!("--- {}\n{}", self.addr, lines[lines.len().saturating_sub(60)..].join("\n"));
        }
    }
}

/// A cluster of managers without agents.
pub(crate) struct World {
    pub(crate) managers: Vec<Manager>,
    _dir: tempfile::TempDir,
}

impl World {
    pub(crate) async fn start(count: usize, extra: &[&str]) -> Self {
        Self::start_in(count, extra, |dir, n| dir.join(format!("m{n}"))).await
    }

    /// Starts managers in the directories that `dir_of` returns.
    pub(crate) async fn start_in(
        count: usize,
        extra: &[&str],
        dir_of: impl Fn(&Path, usize) -> PathBuf,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // A random loopback subnet separates concurrent tests.
        let [a, b] = rand::random::<[u8; 2]>();
        let addr = |n: usize| format!("127.{}.{}.{}:2377", a.max(1), b, n + 1);
        let mut world = Self { managers: Vec::new(), _dir: dir };
        let first = dir_of(world._dir.path(), 0);
        fs::create_dir_all(&first).unwrap();
        let init = first.join("init.json");
        let node_id = NodeId::from_random(rand::random());
        fs::write(&init, json!({"node_id": node_id, "hostname": "m0", "request": {}}).to_string())
            .unwrap();
        let begin = ["--init".to_owned(), init.display().to_string()];
        world.managers.push(Manager::new(first, addr(0), begin, extra));
        world.managers[0].start();
        world.managers[0].ready();
        for n in 1..count {
            let node_dir = dir_of(world._dir.path(), n);
            world.join(node_dir, addr(n), extra).await;
        }
        world
    }

    /// Gives a node its certificate and starts its manager.
    pub(crate) async fn join(&mut self, node_dir: PathBuf, addr: String, extra: &[&str]) {
        certify(&self.managers[0], &node_dir, "Manager").await;
        let begin = ["--join".to_owned(), self.managers[0].addr.clone()];
        let mut manager = Manager::new(node_dir, addr, begin, extra);
        manager.start();
        manager.ready();
        self.managers.push(manager);
    }

    /// Waits for a leader and returns its index.
    pub(crate) fn leader(&self) -> usize {
        until("a leader is elected", || self.managers.iter().position(Manager::is_leader))
    }
}

/// Requests a node certificate with the join token of `role`, as an agent does.
pub(crate) async fn certify(by: &Manager, node_dir: &Path, role: &str) {
    let (_, swarm) = by.request("GET", "/swarm", None);
    let token = swarm["JoinTokens"][role].as_str().unwrap_or_else(|| panic!("no token in {swarm}"));
    let roots = CertStore::new(&by.dir).load_roots().unwrap().unwrap();
    let key = NodeKey::generate().unwrap();
    let peers = Peers::new(Arc::new(swarm_pki::client_config_ca(&roots)));
    let body = json!({"csr": key.csr_pem().unwrap().to_string(), "token": token}).to_string();
    let request = Request::post(calls::IssueCertificate::PATH)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body))
        .unwrap();
    let response = peers.send(&by.addr, request).await.unwrap();
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    assert!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&bytes));
    let issued: IssueResponse = serde_json::from_slice(&bytes).unwrap();
    fs::create_dir_all(node_dir).unwrap();
    let store = CertStore::new(node_dir);
    store.save_roots(&RootBundle::from_pem(&issued.root_ca).unwrap()).unwrap();
    store.save(&Credentials::new(&issued.certificate, key).unwrap()).unwrap();
}
