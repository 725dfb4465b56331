//! Runs manager processes on the loopback address without agents, to measure the control plane
//! alone.

use crate::api::Api;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use swarm_host::identity::manager_requests;
use swarm_pki::{CertStore, Credentials, NodeKey, RootBundle};
use swarm_protocol::{Call as _, IssueRequest, calls};
use swarm_types::{Availability, NodeId, RemoteManager};
use tempfile::TempDir;

/// How long a manager may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Listening ports, below the ephemeral range and the range of published ports, which the API port
/// refuses.
const PORTS: std::ops::Range<u16> = 10_000..30_000;
const TRIES_MAX: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A group of managers. Dropping it kills them and removes their state.
#[derive(Debug)]
pub struct Managers {
    members: Vec<Manager>,
    program: PathBuf,
    _dir: TempDir,
}

/// One manager process.
#[derive(Debug)]
pub struct Manager {
    program: PathBuf,
    dir: PathBuf,
    addr: SocketAddr,
    arguments: Vec<String>,
    child: Child,
}

/// Certificate, key and roots of a node.
pub struct NodeIdentity {
    pub node_id: NodeId,
    pub managers: Vec<RemoteManager>,
    pub credentials: Credentials,
    pub roots: RootBundle,
}

impl Managers {
    /// Starts `count` managers of a new cluster and waits until all are ready.
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_build(&swarm_testkit::bin_dir()?, count).await
    }

    /// Like [`start`](Self::start), with the `swarm-manager` in `bin_dir`.
    pub async fn start_build(bin_dir: &Path, count: usize) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("swarm-bench-").tempdir()?;
        let mut managers =
            Self { members: Vec::new(), program: bin_dir.join("swarm-manager"), _dir: dir };
        for number in 1..=count {
            let manager = managers.start_one(number).await?;
            managers.members.push(manager);
        }
        Ok(managers)
    }

    async fn start_one(&self, number: usize) -> Result<Manager> {
        let dir = self._dir.path().join(number.to_string());
        fs::create_dir(&dir)?;
        let addr = free_address()?;
        let mut arguments = vec![
            "--listen-addr".to_owned(),
            addr.to_string(),
            "--advertise-addr".to_owned(),
            addr.to_string(),
        ];
        match self.members.first() {
            None => {
                let init = json!({
                    "node_id": NodeId::from_random(rand::random()),
                    "hostname": "m1",
                    "request": {"ListenAddr": addr.to_string(), "AdvertiseAddr": addr.to_string(), "Spec": {"Name": "default"}},
                });
                let path = dir.join("init.json");
                fs::write(&path, init.to_string())?;
                arguments.extend(["--init".to_owned(), path.display().to_string()]);
            }
            Some(first) => {
                let identity = admit(first.addr, &first.join_token("Manager").await?).await?;
                let certificates = CertStore::new(&dir);
                certificates.save_roots(&identity.roots)?;
                certificates.save(&identity.credentials)?;
                arguments.extend(["--join".to_owned(), first.addr.to_string()]);
            }
        }
        let mut manager = Manager {
            child: spawn(&self.program, &dir, &arguments)?,
            program: self.program.clone(),
            dir,
            addr,
            arguments,
        };
        manager.wait_ready().await?;
        Ok(manager)
    }

    /// All managers in the order in which they started.
    #[must_use]
    pub fn members(&self) -> &[Manager] {
        &self.members
    }

    /// Waits up to `READY_TIMEOUT` for a leader and returns it.
    pub async fn leader(&self) -> Result<&Manager> {
        let started_at = Instant::now();
        while started_at.elapsed() < READY_TIMEOUT {
            for member in &self.members {
                if member.status().await.is_ok_and(|s| s["leader"] == true) {
                    return Ok(member);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("no manager leads")
    }

    /// Returns a manager that does not lead.
    pub async fn follower(&mut self) -> Result<&mut Manager> {
        let leader = self.leader().await?.addr;
        self.members
            .iter_mut()
            .find(|member| member.addr != leader)
            .context("the leader is the only manager")
    }
}

impl Manager {
    /// Returns the identity that an agent on this manager's host would have.
    pub fn load_identity(&self) -> Result<NodeIdentity> {
        let stored = CertStore::new(&self.dir).load()?.context("the manager has no certificate")?;
        let node_id = stored.credentials.identity().node_id.parse()?;
        let managers = vec![RemoteManager { node_id, addr: self.addr.to_string() }];
        Ok(NodeIdentity { node_id, managers, credentials: stored.credentials, roots: stored.roots })
    }

    /// The address of the cluster port.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The private socket, which serves the cluster's part of the Docker API.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.dir.join("manager.sock")
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the join token for `Worker` or `Manager`.
    pub async fn join_token(&self, role: &str) -> Result<String> {
        let swarm = Api::connect(&self.socket()).await?.get("/swarm").await?;
        Ok(swarm["JoinTokens"][role].as_str().context("no join token")?.to_owned())
    }

    /// Takes back the CPU priority that the manager gave itself.
    pub fn reset_priority(&self) -> Result<()> {
        let pid = self.pid().to_string();
        let script = r#"renice --priority 0 --pgrp $0 && { [ ! -e /proc/$0/autogroup ] || echo 0 >/proc/$0/autogroup; }"#;
        let output = Command::new("sh").args(["-c", script, &pid]).output()?;
        ensure!(
            output.status.success(),
            "could not reset the priority: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Starts a killed manager on its state and waits until it is ready.
    pub async fn restart(&mut self) -> Result<()> {
        self.child = spawn(&self.program, &self.dir, &self.arguments)?;
        self.wait_ready().await
    }

    async fn status(&self) -> Result<Value> {
        Api::connect(&self.socket()).await?.get(calls::GetManagerStatus::PATH).await
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let started_at = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                bail!("the manager exited with {status}:\n{}", self.log());
            }
            // The status request fails until the manager listens.
            if self.status().await.is_ok_and(|s| s["state"] == "ready" && s["has_leader"] == true) {
                return Ok(());
            }
            ensure!(
                started_at.elapsed() < READY_TIMEOUT,
                "the manager is not ready:\n{}",
                self.log()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.kill());
    }
}

fn spawn(program: &Path, dir: &Path, arguments: &[String]) -> Result<Child> {
    // The manager gets its own session, as when an agent starts it.
    let mut command = Command::new("setsid");
    command
        .arg(program)
        .arg("--state-dir")
        .arg(dir.join("raft"))
        .arg("--certs")
        .arg(CertStore::new(dir).dir())
        .arg("--socket")
        .arg(dir.join("manager.sock"))
        .args(["--log-level", "warn"])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(dir.join("log"))?);
    command.spawn().with_context(|| format!("could not start {}", program.display()))
}

/// Requests a certificate from the manager at `addr`, as a joining agent does.
pub async fn admit(addr: SocketAddr, token: &str) -> Result<NodeIdentity> {
    let pem = manager_requests::fetch_roots(&addr.to_string()).await?;
    let roots = RootBundle::from_pem(std::str::from_utf8(&pem)?)?;
    admit_with(addr, token, &roots).await
}

/// Like [`admit`], but does not fetch the root certificates.
pub async fn admit_with(addr: SocketAddr, token: &str, roots: &RootBundle) -> Result<NodeIdentity> {
    let key = NodeKey::generate()?;
    let request = IssueRequest {
        csr: key.csr_pem()?,
        token: token.to_owned(),
        availability: Availability::Active,
    };
    let (issued, _) = manager_requests::issue(&addr.to_string(), roots, &request).await?;
    let credentials = Credentials::new(&issued.certificate, key)?;
    Ok(NodeIdentity {
        node_id: issued.node_id,
        managers: issued.managers,
        credentials,
        roots: roots.clone(),
    })
}

/// Returns an unused loopback address. Its port is not ephemeral, so no outgoing connection can
/// take it before the caller listens.
pub fn free_address() -> Result<SocketAddr> {
    for _ in 0..TRIES_MAX {
        let port = rand::random_range(PORTS);
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            return Ok(listener.local_addr()?);
        }
    }
    bail!("{TRIES_MAX} ports of {PORTS:?} are in use")
}
