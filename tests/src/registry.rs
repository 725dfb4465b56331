//! Runs a registry that requires a password.

use crate::TIMEOUT;
use anyhow::{Context, Result};
use serde_json::json;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use swarm_testkit::{Cluster, SLEEP};

/// The bcrypt hash of the password below, at a low cost.
pub const HTPASSWD: &str = "me:$2b$05$abcdefghijklmnopqrstuudOv0F1kaz3Xh7fxP.RlrrTv0Q7I9qxG\n";
/// `me:` and the password in base64. The password encodes differently in standard and URL-safe
/// base64.
pub const LOGIN: &str = "bWU6c2VjcmV0P34=";
pub const PASSWORD: &str = "secret?~";

/// A registry process that is killed on drop.
pub struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Registry {
    /// Starts it on the first host.
    pub fn start(cluster: &Cluster) -> Result<Self> {
        Self::spawn(cluster, cluster.host(1).command("docker-registry"), cluster.host(1).ip())
    }

    /// Starts it outside the hosts, so that it survives them.
    pub fn start_outside(cluster: &Cluster) -> Result<Self> {
        Self::spawn(
            cluster,
            cluster.testbed().outside_command("docker-registry"),
            cluster.testbed().outside_address(),
        )
    }

    fn spawn(cluster: &Cluster, mut command: Command, address: Ipv4Addr) -> Result<Self> {
        let host = cluster.host(1);
        let dir = host.dir().join("registry");
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("htpasswd"), HTPASSWD)?;
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": dir.join("data")}},
            "http": {"addr": "0.0.0.0:5000"},
            "auth": {"htpasswd": {"realm": "bed", "path": dir.join("htpasswd")}},
        });
        // JSON is YAML.
        fs::write(dir.join("config.yml"), config.to_string())?;
        command.arg("serve").arg(dir.join("config.yml")).stdin(Stdio::null());
        command.stdout(fs::File::create(dir.join("log"))?).stderr(Stdio::null());
        let registry = Self(command.spawn().context("docker-registry")?);
        cluster.until("a response from the registry", TIMEOUT, || {
            host.connect((address, 5000), TIMEOUT).map(drop)
        })?;
        Ok(registry)
    }

    /// Pushes two images, and writes a client configuration with the login on the first host.
    pub fn push_images(&self, cluster: &Cluster) -> Result<()> {
        let host = cluster.host(1);
        write_config(cluster, "login", &json!({"auths": {address(cluster): {"auth": LOGIN}}}))?;
        let config = config_dir(cluster, "login").display().to_string();
        for tag in ["1", "2"] {
            host.docker(&["tag", SLEEP, &image(cluster, tag)])?.ok()?;
            host.docker(&["--config", &config, "push", &image(cluster, tag)])?.ok()?;
            host.docker(&["rmi", &image(cluster, tag)])?.ok()?;
        }
        Ok(())
    }
}

pub fn address(cluster: &Cluster) -> String {
    format!("{}:5000", cluster.host(1).ip())
}

pub fn image(cluster: &Cluster, tag: &str) -> String {
    format!("{}/private:{tag}", address(cluster))
}

pub fn config_dir(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.host(1).dir().join(name)
}

pub fn write_config(cluster: &Cluster, name: &str, config: &serde_json::Value) -> Result<()> {
    let dir = config_dir(cluster, name);
    fs::create_dir_all(&dir)?;
    Ok(fs::write(dir.join("config.json"), config.to_string())?)
}
