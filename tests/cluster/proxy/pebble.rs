//! Runs Pebble, the ACME test server of Let's Encrypt, outside the cluster.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, run};
use swarm_tests::TIMEOUT;
use swarm_tests::services::swarm_stdout;

use super::FILES;

/// Dropping it stops the server.
pub(super) struct Pebble<'a> {
    cluster: &'a Cluster,
    child: Child,
}

/// Returns a path in the working directory of Pebble and of [`shell`].
pub(super) fn path(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.testbed().dir().join("certificates").join(name)
}

/// Runs a script outside the cluster. `swarm` reaches the first host.
pub(super) fn shell(cluster: &Cluster, script: &str) -> Result<String> {
    let mut command = cluster.testbed().outside_command("sh");
    command
        .env("DOCKER_HOST", cluster.agent(1).url())
        .args(["-ec", &format!("mkdir -p \"$0\"; cd \"$0\"\n{script}")])
        .arg(path(cluster, ""));
    run(command)?.ok()
}

/// Writes `NAME.pem` and `NAME.key`.
pub(super) fn create_self_signed(
    cluster: &Cluster,
    name: &str,
    alternative_name: &str,
) -> Result<()> {
    let extensions =
        format!("-addext 'subjectAltName={alternative_name}' -addext basicConstraints=CA:FALSE");
    shell(cluster, &format!("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} {extensions} -out {name}.pem -keyout {name}.key"))
        .map(drop)
}

/// Makes Pebble and all hosts resolve `name` to `address`.
pub(super) fn set_address(cluster: &Cluster, name: &str, address: Ipv4Addr) -> Result<()> {
    let file = cluster.testbed().dir().join("hosts");
    let others: String = fs::read_to_string(&file)?
        .split_inclusive('\n')
        .filter(|line| !line.ends_with(&format!(" {name}\n")))
        .collect();
    Ok(fs::write(file, format!("{others}{address} {name}\n"))?)
}

impl<'a> Pebble<'a> {
    /// Starts the server, and makes it the cluster's ACME server. The root of its certificates is
    /// in `root.pem`.
    pub(super) fn start(cluster: &'a Cluster) -> Result<Self> {
        let address = cluster.testbed().outside_address();
        create_self_signed(cluster, "server", &format!("IP:{address}"))?;
        let mut command = cluster.testbed().outside_command("/usr/bin/python3");
        command.arg(format!("{FILES}/pebble.py")).arg(path(cluster, "")).arg(address.to_string());
        command.arg(std::env::var_os("SWARM_NEWER_PEBBLE").unwrap_or_else(|| "pebble".into()));
        let pebble = Self { cluster, child: command.stdin(Stdio::piped()).spawn()? };
        let directory = format!("https://{address}:14000/dir");
        cluster.until("Pebble", TIMEOUT, || {
            pebble.manage(&format!("roots/0 --output root.pem {directory}"))
        })?;
        let ca_cert = path(cluster, "server.pem");
        swarm_stdout(
            cluster,
            &format!(
                "update --acme-email ops@example.com --acme-directory {directory} --acme-ca-cert '{}'",
                ca_cert.display()
            ),
        )?;
        Ok(pebble)
    }

    /// Sends a request to the management port. `line` has the path and further arguments of curl.
    pub(super) fn manage(&self, line: &str) -> Result<String> {
        let address = self.cluster.testbed().outside_address();
        shell(
            self.cluster,
            &format!(
                "curl -sS --fail-with-body --fail-early --max-time 20 --cacert server.pem https://{address}:15000/{line}"
            ),
        )
    }

    pub(super) fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(path(self.cluster, "log"))?)
    }

    pub(super) fn expect_in_log(&self, text: &str, count: usize) -> Result<()> {
        let log = self.log()?;
        ensure!(
            log.matches(text).count() == count,
            "Pebble should have logged {text:?} {count} times:\n{log}"
        );
        Ok(())
    }

    /// Holds all requests once the log contains `text`. An empty text releases them.
    pub(super) fn hold_after(&self, text: &str) -> Result<()> {
        Ok(fs::write(path(self.cluster, "hold"), text)?)
    }

    pub(super) fn wait_until_held(&self) -> Result<()> {
        self.cluster.until("a held request", TIMEOUT, || {
            ensure!(
                fs::read(path(self.cluster, "held"))? == fs::read(path(self.cluster, "hold"))?,
                "{}",
                self.log()?
            );
            Ok(())
        })
    }
}

impl Drop for Pebble<'_> {
    fn drop(&mut self) {
        // `wait` closes the standard input, which ends the script.
        if let Err(error) = self.child.wait() {
            println!("could not wait for pebble.py: {error}");
        }
    }
}
