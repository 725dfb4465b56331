//! Tests node certificates from an external CA: a small server with cfssl's API, and cfssl itself.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_pki::RootCa;
use swarm_testkit::{Cluster, Host, Role};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

const AUTHORITY: &str = include_str!("external_ca/authority.py");
const PORT: u16 = 8888;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "external ca",
        CheckOrder::Sequence,
        set_up,
        &[
            ("a root without a key needs a reachable CA", an_unreachable_ca_is_rejected),
            ("rotation to an external root and back", rotation_to_an_external_root_and_back),
            ("init with cfssl", init_with_cfssl),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(3)?;
    cluster.init(1)?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)?;
    Ok(cluster)
}

/// An external CA on the first host. Dropping it kills the server.
struct ExternalCa {
    host: Arc<Host>,
    directory: PathBuf,
    root: String,
    url: String,
    running: Child,
}

impl Drop for ExternalCa {
    fn drop(&mut self) {
        // The child is only `nsenter`. The server is a separate process inside the host.
        let directory = self.directory.display().to_string();
        for process in self.host.processes() {
            if process.args.iter().any(|word| word.contains(&directory)) {
                // The process may have exited already.
                drop(process.kill());
            }
        }
        drop(self.running.kill());
        drop(self.running.wait());
    }
}

impl ExternalCa {
    /// Creates a root and starts an HTTPS server for it. `words` builds the server's command line
    /// from its directory. `clients` holds additional PEM roots whose client certificates the
    /// server accepts.
    fn start(
        cluster: &Cluster,
        name: &str,
        clients: &str,
        words: impl Fn(&str) -> Vec<String>,
    ) -> Result<Self> {
        let host = cluster.host(1);
        let directory = host.dir().join(name);
        fs::create_dir_all(&directory)?;
        let root = RootCa::create(SystemTime::now())?;
        fs::write(directory.join("ca.pem"), root.cert_pem())?;
        fs::write(directory.join("ca.key"), root.key_pem().as_bytes())?;
        fs::write(directory.join("clients.pem"), format!("{}{clients}", root.cert_pem()))?;
        let config = json!({"signing": {
            "default": {"expiry": "2160h", "usages": ["digital signature", "key encipherment", "server auth", "client auth"]},
            "profiles": {"CA": {"expiry": "8760h", "usages": ["cert sign", "crl sign"], "ca_constraint": {"is_ca": true}}},
        }});
        fs::write(directory.join("config.json"), config.to_string())?;
        fs::write(directory.join("names"), format!("subjectAltName = IP:{}", host.ip()))?;
        let path = directory.display().to_string();
        let certify = format!(
            "cd {path} && openssl req -newkey rsa:2048 -nodes -keyout server.key -subj /CN=authority 2>/dev/null |
             openssl x509 -req -days 9 -extfile names -CA ca.pem -CAkey ca.key -out server.pem"
        );
        host.sh(&certify)?.ok()?;
        let words = words(&path);
        let mut command = host.command(&words[0]);
        command
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(File::create(directory.join("stdout"))?)
            .stderr(File::create(directory.join("log"))?);
        let running = command.spawn().with_context(|| words[0].clone())?;
        let url = format!("https://{}:{PORT}/api/v1/cfssl/sign", host.ip());
        let authority = Self {
            host: Arc::clone(host),
            directory,
            root: root.cert_pem().to_owned(),
            url,
            running,
        };
        cluster.until("the authority's port", TIMEOUT, || {
            host.connect((host.ip(), PORT), TIMEOUT).map(drop)
        })?;
        Ok(authority)
    }

    /// Returns the value for `--external-ca`.
    fn flag(&self) -> String {
        format!(
            "protocol=cfssl,url={},cacert={}",
            self.url,
            self.directory.join("ca.pem").display()
        )
    }

    fn stdout(&self) -> Result<String> {
        Ok(fs::read_to_string(self.directory.join("stdout"))?)
    }
}

fn an_unreachable_ca_is_rejected(cluster: &Cluster) -> Result<()> {
    let root = cluster.host(1).dir().join("keyless.pem");
    fs::write(&root, RootCa::create(SystemTime::now())?.cert_pem())?;
    let nowhere = format!("protocol=cfssl,url=https://{}:{PORT}/sign", cluster.host(1).ip());
    let output = cluster.swarm(
        1,
        &["ca", "--rotate", "--ca-cert", &root.display().to_string(), "--external-ca", &nowhere],
    )?;
    output.fails_with("there must be at least one valid, reachable external CA corresponding to the desired CA certificate")
}

/// Waits until no rotation is in progress and every node is ready, trusts `root` and has a
/// certificate from it.
pub(crate) fn wait_for_root(cluster: &Cluster, root: &str, nodes: usize) -> Result<()> {
    cluster.until("the root on every node", LONG_TIMEOUT, || {
        let swarm = cluster.query(&swarm_testkit::Request::get("/swarm"))?;
        ensure!(swarm["RootRotationInProgress"] == false, "a root rotation is in progress");
        let all = cluster.nodes()?;
        let has_root = |node: &&serde_json::Value| {
            let info = &node["Description"]["TLSInfo"];
            let trusted = info["TrustRoot"].as_str().unwrap_or_default();
            let issuer = info["CertIssuerPublicKey"] == swarm["TLSInfo"]["CertIssuerPublicKey"];
            trusted.trim() == root.trim() && issuer && node["Status"]["State"] == "ready"
        };
        ensure!(all.iter().filter(has_root).count() == nodes, "{all:?}");
        Ok(())
    })
}

fn rotation_to_an_external_root_and_back(cluster: &Cluster) -> Result<()> {
    let old = cluster.swarm(1, &["ca"])?.ok()?;
    let start = |path: &str| {
        ["python3", "-c", AUTHORITY, path, &cluster.host(1).ip().to_string(), &PORT.to_string()]
            .map(String::from)
            .into()
    };
    let authority = ExternalCa::start(cluster, "own", &old, start)?;
    let certificate = authority.directory.join("ca.pem").display().to_string();
    let without_root = format!("protocol=cfssl,url={}", authority.url);
    let change =
        ["ca", "--rotate", "--quiet", "--ca-cert", &certificate, "--external-ca", &without_root];
    cluster.swarm(1, &change)?.ok()?;
    wait_for_root(cluster, &authority.root, 2)?;
    cluster.join(3, Role::Manager)?;
    cluster.wait_ready(2, 1)?;
    wait_for_root(cluster, &authority.root, 3)?;
    let stdout = authority.stdout()?;
    ensure!(
        stdout.lines().filter(|line| *line == "signs node for swarm-manager").count() >= 3,
        "{stdout}"
    );

    // The cluster does not have the key of the current root, so the external CA cross-signs the
    // next root.
    let own = cluster.swarm(1, &["ca", "--rotate", "--quiet"])?.ok()?;
    wait_for_root(cluster, &own, 3)?;
    ensure!(authority.stdout()?.contains("signs CA for swarm-manager"), "{}", authority.stdout()?);
    for number in [3, 2, 1] {
        cluster.swarm(number, &["leave", "--force"])?.ok()?;
    }
    Ok(())
}

fn init_with_cfssl(cluster: &Cluster) -> Result<()> {
    let address = cluster.host(1).ip().to_string();
    let start = |path: &str| {
        let file = |name: &str| format!("{path}/{name}");
        let flags = [
            ("ca", "ca.pem"),
            ("ca-key", "ca.key"),
            ("config", "config.json"),
            ("tls-cert", "server.pem"),
            ("tls-key", "server.key"),
        ];
        let files = flags.map(|(flag, name)| format!("-{flag}={}", file(name)));
        let listen_flags = [format!("-address={address}"), format!("-port={PORT}")];
        ["cfssl".to_owned(), "serve".to_owned()]
            .into_iter()
            .chain(files)
            .chain(listen_flags)
            .collect()
    };
    let authority = ExternalCa::start(cluster, "cfssl", "", start)?;
    cluster
        .swarm(1, &["init", "--advertise-addr", &address, "--external-ca", &authority.flag()])?
        .ok()?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)?;
    wait_for_root(cluster, &authority.root, 2)?;
    let shown = cluster.docker(2, &["info"])?.ok()?;
    ensure!(shown.contains("Is Manager: false"), "{shown}");
    let shown = cluster.docker(1, &["info"])?.ok()?;
    ensure!(shown.contains(&format!("cfssl: {}", authority.url)), "{shown}");
    // Without the CA no node can join, and existing nodes keep working. The joining node keeps
    // retrying, as with Docker.
    drop(authority);
    let (_, token) = cluster.join_token(Role::Worker)?;
    let refused = cluster.swarm(3, &["join", "--token", &token, &format!("{address}:2377")])?;
    ensure!(
        refused.code() == Some(1)
            && refused.stderr.contains("Timeout was reached before node joined"),
        "{refused}"
    );
    cluster.wait_ready(1, 1)
}
