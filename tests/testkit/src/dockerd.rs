//! Starts and stops the dockerd of one host.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;

use crate::daemon::{find_in_host, spawn_daemon, tail};
use crate::host::Host;
use crate::http::Request;
use crate::other_engine::{Firewall, OtherEngine};
use crate::process::{self, Process};
use crate::wait;

/// How long dockerd may take to respond after its start, or to stop with all its containers.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A running dockerd, with the containerd that it starts for itself.
#[derive(Debug)]
pub(crate) struct Dockerd {
    /// The `nsenter` process, which exits with dockerd.
    child: Child,
    pub(crate) process: Process,
}

impl Dockerd {
    /// Starts dockerd on a host and waits until it responds. `binaries` is a directory with the
    /// binaries of another engine version.
    pub(crate) fn start(host: &Host, binaries: Option<&Path>, extra_args: &[&str]) -> Result<Self> {
        let config = host.docker_config();
        if !config.exists() {
            fs::write(&config, "{}")?;
        }

        let Some(other) = OtherEngine::from_environment()? else {
            return Self::spawn(host, binaries, extra_args);
        };

        let binaries = binaries.unwrap_or(&other.dir);
        let has_lost_data = discard_data_of_another_engine(host, binaries)?;

        let mut flags = Vec::new();
        if binaries == other.dir {
            flags = other.flags(&fs::read_to_string(&config)?);
            // With this backend dockerd refuses to start until the operator turns forwarding on.
            if other.firewall == Firewall::Nftables {
                host.sh("echo 1 >/proc/sys/net/ipv4/ip_forward")?.ok()?;
            }
        }
        flags.extend(extra_args);
        let dockerd = Self::spawn(host, Some(binaries), &flags)?;

        if has_lost_data {
            host.load_test_images()?;
        }
        Ok(dockerd)
    }

    fn spawn(host: &Host, binaries: Option<&Path>, extra_args: &[&str]) -> Result<Self> {
        let dir = host.dir();
        // A killed dockerd leaves its PID file behind, and another process may have that PID by
        // now.
        drop(fs::remove_file(dir.join("run/docker.pid")));

        let mut command = host.command("dockerd");
        if let Some(binaries) = binaries {
            // dockerd finds its containerd and docker-proxy through `PATH`.
            command.env("PATH", format!("{}:{}", binaries.display(), Host::path()));
        }
        command
            .arg("--config-file")
            .arg(host.docker_config())
            .arg("--data-root")
            .arg(host.docker_data())
            .args(["--exec-root", "/run/docker", "--pidfile", "/run/docker.pid"])
            .args(["--host", "unix:///run/docker.sock"])
            .args(["--storage-driver", storage_driver()])
            .args(["--cgroup-parent", &format!("/{}", host.cgroup())])
            .args(["--iptables=true", "--log-level=info"])
            .args(["--default-address-pool", "base=172.30.0.0/16,size=24"])
            // Test registries serve plain HTTP on their host's address.
            .args(["--insecure-registry", "10.0.0.0/16"])
            .args(extra_args);
        let mut child = spawn_daemon(command, &host.docker_log())?;
        let ready = wait::until("a response from dockerd", TIMEOUT, || {
            if let Some(status) = child.try_wait()? {
                return Ok(Err(status));
            }
            let stream = UnixStream::connect(host.docker_socket())?;
            Request::get("/_ping").send(stream, "docker")?.ok()?;
            Ok(Ok(()))
        });
        let log = || format!("dockerd of {}:\n{}", host.name(), tail(&host.docker_log(), 30));
        if let Err(status) = ready.with_context(log)? {
            bail!("dockerd exited with {status}: {}", log());
        }
        let process = find_in_host(&child, OsStr::new("dockerd"))?;
        Ok(Self { child, process })
    }

    /// Stops dockerd and with it its containers.
    pub(crate) fn stop(mut self) -> Result<()> {
        self.process.signal(Signal::SIGTERM)?;
        process::wait_for_exit(self.process.pid, TIMEOUT)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "dockerd exited with {status}");
        Ok(())
    }

    /// Kills dockerd. Its containers keep running.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.process.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Reaps a dockerd that exited with its host.
    pub(crate) fn reap(mut self) {
        drop(self.child.wait());
    }
}

/// Empties the data directory if another dockerd has written it, and returns whether it did. A check
/// that asks for Docker 20.10 would otherwise give it the files of a later containerd.
fn discard_data_of_another_engine(host: &Host, binaries: &Path) -> Result<bool> {
    let writer_link = host.dir().join("docker-writer");
    let has_other_writer = match fs::read_link(&writer_link) {
        Ok(writer) if writer == binaries => return Ok(false),
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        Err(error) => return Err(error.into()),
    };

    if has_other_writer {
        fs::remove_dir_all(host.docker_data())?;
        fs::create_dir(host.docker_data())?;
        fs::remove_file(&writer_link)?;
    }
    symlink(binaries, &writer_link)?;
    Ok(has_other_writer)
}

/// Chooses overlay2 if the kernel supports it and the testbed directory is not on overlayfs itself.
fn storage_driver() -> &'static str {
    let known = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let on_overlay = nix::sys::statfs::statfs(&std::env::temp_dir())
        .is_ok_and(|fs| fs.filesystem_type() == nix::sys::statfs::OVERLAYFS_SUPER_MAGIC);
    if known.split_whitespace().any(|word| word == "overlay") && !on_overlay {
        "overlay2"
    } else {
        "vfs"
    }
}
