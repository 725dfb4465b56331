//! Boots a test host, runs commands in it, and cuts its network or power.

use std::ffi::OsStr;
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;

use crate::daemon::{bin_dir, spawn_daemon, tail};
use crate::dockerd::Dockerd;
use crate::guard::TESTBED_VARIABLE;
use crate::http::{Request, Response};
use crate::network::switch::{Switch, connect_from, enter, netns_path};
use crate::output::{Output, run};
use crate::process::{self, Process};
use crate::tools::{DockerRelease, default_docker_client, tool_dir};
use crate::{images, wait};

const INIT_SCRIPT: &str = include_str!("scripts/host_init.sh");
/// The last process unmounts the host's file systems, which may sync a busy disk.
const KILL_TIMEOUT: Duration = Duration::from_secs(300);

/// The timeout for connecting and for each read of an HTTP response.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(60);

/// A host with its own namespaces, `/run`, dockerd and address on the switch.
///
/// Paths under [`Host::dir`] are the same inside and outside the host. [`Host::power_off`]
/// preserves the disk but not `/run`.
#[derive(Debug)]
pub struct Host {
    number: u8,
    name: String,
    hostname: String,
    dir: PathBuf,
    testbed_dir: PathBuf,
    switch: Arc<Switch>,
    power: Mutex<Option<HostProcesses>>,
}

/// The processes of a host that is powered on.
#[derive(Debug)]
struct HostProcesses {
    /// The `unshare` process, which created the namespaces and waits for their init process.
    child: Child,
    /// The init process. All other processes of the host exit with it.
    init: u32,
    pid_namespace: u64,
    dockerd: Option<Dockerd>,
}

impl Host {
    pub(crate) fn new(
        number: u8,
        testbed_name: &str,
        testbed_dir: &Path,
        switch: Arc<Switch>,
    ) -> Self {
        let hostname = format!("h{number}");
        Self {
            number,
            name: format!("{testbed_name}-{hostname}"),
            dir: testbed_dir.join(&hostname),
            hostname,
            testbed_dir: testbed_dir.to_owned(),
            switch,
            power: Mutex::new(None),
        }
    }

    /// The host's number, from 1.
    #[must_use]
    pub fn number(&self) -> u8 {
        self.number
    }

    /// The name of the network namespace, such as `swb3-h1`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// `h1`, `h2` and so on. The hosts of a testbed resolve each other's names.
    #[must_use]
    pub fn hostname(&self) -> &str {
        &self.hostname
    }

    /// The host's address on the switch.
    #[must_use]
    pub fn ip(&self) -> Ipv4Addr {
        self.switch.address(self.number)
    }

    /// The host's IPv6 address after [`crate::Testbed::add_ipv6`].
    #[must_use]
    pub fn ipv6(&self) -> Ipv6Addr {
        self.switch.ipv6(self.number)
    }

    /// The directory for logs, dockerd's data and the files of tests.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory that is mounted at `/run` inside the host.
    #[must_use]
    pub fn run_dir(&self) -> PathBuf {
        self.dir.join("run")
    }

    #[must_use]
    pub fn docker_data(&self) -> PathBuf {
        self.dir.join("docker")
    }

    /// The path of dockerd's socket, valid inside and outside the host.
    #[must_use]
    pub fn docker_socket(&self) -> PathBuf {
        self.run_dir().join("docker.sock")
    }

    /// dockerd's socket as a `DOCKER_HOST` value.
    #[must_use]
    pub fn docker_url(&self) -> String {
        format!("unix://{}", self.docker_socket().display())
    }

    #[must_use]
    pub fn docker_log(&self) -> PathBuf {
        self.dir.join("dockerd.log")
    }

    /// Returns a command that runs inside the host, as root in `/`. The command fails if the host
    /// is off.
    ///
    /// Our binaries, the newest docker client and restic are first in `PATH`. The user's
    /// environment is not inherited.
    #[must_use]
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let init = self.power().as_ref().map_or(0, |power| power.init);
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &init.to_string()])
            .args(["--mount", "--uts", "--ipc", "--net", "--pid", "--"])
            .arg(program);
        self.set_environment(&mut command);
        command
    }

    /// Returns a command that runs in the network namespace of the switch and resolves the hosts'
    /// names.
    #[must_use]
    pub(crate) fn outside_command(&self, program: impl AsRef<OsStr>) -> Command {
        let init = self.power().as_ref().map_or(0, |power| power.init);
        let net = netns_path(&self.switch.netns());
        let mut command = Command::new("nsenter");
        command
            .args([
                "--target",
                &init.to_string(),
                "--mount",
                &format!("--net={}", net.display()),
                "--",
            ])
            .arg(program);
        self.set_environment(&mut command);
        command
    }

    /// Runs a program inside the host and waits for it. A non-zero exit code is not an error here.
    pub fn exec<S: AsRef<OsStr>>(&self, program: &str, args: &[S]) -> Result<Output> {
        let mut command = self.command(program);
        command.args(args);
        run(command)
    }

    /// Like [`Host::exec`], for a shell script.
    pub fn sh(&self, script: &str) -> Result<Output> {
        self.exec("sh", &["-c", script])
    }

    /// Returns a docker command that runs inside the host against the daemon or agent at `url`.
    #[must_use]
    pub fn docker_command(&self, client: &Path, url: &str) -> Command {
        let mut command = self.command(client);
        command.env("DOCKER_HOST", url);
        command
    }

    /// Runs the oldest docker client against the host's dockerd.
    pub fn docker(&self, args: &[&str]) -> Result<Output> {
        let mut command = self.docker_command(&default_docker_client(), &self.docker_url());
        command.args(args);
        run(command)
    }

    pub fn docker_api(&self, request: &Request) -> Result<Response> {
        self.unix_request(&self.docker_socket(), request)
    }

    /// Returns the digest of an image's config. Only the classic store shows it as the id.
    pub fn config_digest(&self, image: &str) -> Result<String> {
        let archive = self.dir.join("saved.tar").display().to_string();
        self.docker(&["save", "--output", &archive, image])?.ok()?;
        let manifest = self.exec("tar", &["-xOf", &archive, "manifest.json"])?.json()?;

        let path = manifest[0]["Config"].as_str().context("the archive names no config")?;
        Ok(format!("sha256:{}", path.trim_start_matches("blobs/sha256/").trim_end_matches(".json")))
    }

    /// Sends a request to a unix socket. The path is resolved outside the host.
    pub fn unix_request(&self, socket: &Path, request: &Request) -> Result<Response> {
        let stream = UnixStream::connect(socket)
            .with_context(|| format!("could not connect to {}", socket.display()))?;
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        stream.set_write_timeout(Some(HTTP_TIMEOUT))?;
        request.send(stream, "docker")
    }

    /// Runs `work` on a thread in the host's network namespace. Its threads and processes inherit
    /// the namespace.
    pub fn run_in_netns<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        enter(&netns_path(&self.name), || Ok(work()))?
    }

    /// Opens a TCP connection from this host.
    pub fn connect(&self, to: impl Into<SocketAddr>, timeout: Duration) -> Result<TcpStream> {
        connect_from(&netns_path(&self.name), to.into(), timeout)
            .with_context(|| format!("from {}", self.name))
    }

    /// Sends a GET request from this host.
    pub fn http_get(&self, to: impl Into<SocketAddr>, path: &str) -> Result<Response> {
        let to = to.into();
        let stream = self.connect(to, HTTP_TIMEOUT)?;
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        stream.set_write_timeout(Some(HTTP_TIMEOUT))?;
        Request::get(path).send(stream, &to.to_string())
    }

    /// Returns the processes of the host, except those in containers.
    #[must_use]
    pub fn processes(&self) -> Vec<Process> {
        let namespace = self.power().as_ref().map(|power| power.pid_namespace);
        let mut found = process::all();
        found.retain(|process| namespace.is_some() && process.pid_namespace == namespace);
        found
    }

    /// Starts dockerd and waits until it responds. Fails if it already runs or the host is off.
    pub fn start_dockerd(&self) -> Result<()> {
        self.start_dockerd_with(&[])
    }

    /// The `daemon.json` that the next start of dockerd reads.
    #[must_use]
    pub fn docker_config(&self) -> PathBuf {
        self.dir().join("daemon.json")
    }

    /// Loads the test images again, because `userns-remap` gives dockerd an empty directory.
    pub fn load_test_images(&self) -> Result<()> {
        self.load_images(&images::build()?)
    }

    /// Like [`Host::start_dockerd`], with extra flags such as `--live-restore`.
    pub fn start_dockerd_with(&self, extra_args: &[&str]) -> Result<()> {
        self.start_dockerd_from(None, extra_args)
    }

    /// Like [`Host::start_dockerd_with`], with the engine binaries in `binaries`.
    pub fn start_dockerd_from(&self, binaries: Option<&Path>, extra_args: &[&str]) -> Result<()> {
        ensure!(self.dockerd().is_none(), "dockerd of {} runs", self.name);
        if let Ok(ended) = self.take_dockerd() {
            ended.reap();
        }
        let dockerd = Dockerd::start(self, binaries, extra_args)?;
        let mut power = self.power();
        let power = power.as_mut().with_context(|| format!("{} is off", self.name))?;
        power.dockerd = Some(dockerd);
        Ok(())
    }

    /// Stops dockerd gracefully, which also stops the host's containers.
    pub fn stop_dockerd(&self) -> Result<()> {
        self.take_dockerd()?.stop()
    }

    /// Kills dockerd and its containerd with SIGKILL. The containers keep running.
    pub fn kill_dockerd(&self) -> Result<()> {
        self.take_dockerd()?.kill()
    }

    /// The dockerd process, for signals to it; `None` while it does not run.
    #[must_use]
    pub fn dockerd(&self) -> Option<Process> {
        let power = self.power();
        let dockerd = power.as_ref()?.dockerd.as_ref()?;
        Some(dockerd.process.clone()).filter(Process::alive)
    }

    /// Limits the running dockerd, its containerd and their future helpers to this share of one
    /// core. Containers have no limit.
    ///
    /// With cgroup v2 a container must have run on the host, because that enables the controller.
    pub fn limit_engine_cpu(&self, percent: u32) -> Result<()> {
        let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        let (root, quota) = if is_unified {
            ("/sys/fs/cgroup", "cpu.max")
        } else {
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us")
        };
        let group = Path::new(root).join(self.cgroup()).join("engine");
        fs::create_dir_all(&group)?;
        // The default period is 100 ms.
        fs::write(group.join(quota), (percent * 1000).to_string())?;
        let mut engine = self
            .processes()
            .into_iter()
            .filter(|process| ["dockerd", "containerd"].contains(&process.program()));
        engine.try_for_each(|process| {
            Ok(fs::write(group.join("cgroup.procs"), process.pid.to_string())?)
        })
    }

    /// Returns the parent of the host's cgroups, relative to the root of a hierarchy.
    pub(crate) fn cgroup(&self) -> String {
        format!("swarm-bed-{}", self.name.replace("-h", "/h"))
    }

    /// Disconnects the host from the switch. Its peers see only silence.
    pub fn disconnect(&self) -> Result<()> {
        self.switch.set_link(self.number, false)
    }

    /// Undoes [`Host::disconnect`].
    pub fn reconnect(&self) -> Result<()> {
        self.switch.set_link(self.number, true)
    }

    /// Drops the frames from this host to `to`. The other direction still works.
    pub fn block_to(&self, to: &Host) -> Result<()> {
        self.switch.set_blocked(self.number, to.number, true)
    }

    /// Undoes [`Host::block_to`].
    pub fn unblock_to(&self, to: &Host) -> Result<()> {
        self.switch.set_blocked(self.number, to.number, false)
    }

    /// Drops the overlay packets from this host to `to`. Sessions, Raft and the other direction
    /// still work.
    pub fn block_data_path_to(&self, to: &Host) -> Result<()> {
        self.switch.set_data_path_blocked(self.number, to.number, true)
    }

    /// Undoes [`Host::block_data_path_to`].
    pub fn unblock_data_path_to(&self, to: &Host) -> Result<()> {
        self.switch.set_data_path_blocked(self.number, to.number, false)
    }

    #[must_use]
    pub fn is_on(&self) -> bool {
        self.power().is_some()
    }

    /// Kills every process of the host, including containers, and leaves it off. The kernel closes
    /// its connections, so peers notice.
    pub fn kill_all(&self) -> Result<()> {
        let power = self.power().take();
        let mut power = power.with_context(|| format!("{} is off", self.name))?;
        // The kernel kills all processes of a PID namespace before its init process exits.
        process::send(power.init, Signal::SIGKILL)?;
        wait::until(&format!("the end of {}", self.name), KILL_TIMEOUT, || {
            self.thaw_containers();
            power.child.try_wait()?.context("some processes remain")
        })?;
        if let Some(dockerd) = power.dockerd {
            dockerd.reap();
        }
        Ok(())
    }

    /// With cgroup v1, SIGKILL ends a paused container only after a thaw.
    fn thaw_containers(&self) {
        for entry in fs::read_dir(Path::new("/sys/fs/cgroup/freezer").join(self.cgroup()))
            .into_iter()
            .flatten()
            .flatten()
        {
            // The entry may be a file, or a cgroup that is gone by now.
            drop(fs::write(entry.path().join("freezer.state"), "THAWED"));
        }
    }

    /// Simulates a power cut: all processes die, and peers see only silence. The disk is preserved.
    pub fn power_off(&self) -> Result<()> {
        self.disconnect()?;
        self.kill_all()
    }

    /// Boots a host that is off, with an empty `/run`, a new network namespace and dockerd. The
    /// test must start the agents.
    pub fn power_on(&self) -> Result<()> {
        self.power_on_without_dockerd()?;
        self.start_dockerd()
    }

    /// Like [`Host::power_on`], but does not start dockerd.
    pub fn power_on_without_dockerd(&self) -> Result<()> {
        ensure!(self.power().is_none(), "{} is on", self.name);
        self.switch.detach_host(self.number)?;
        self.boot()
    }

    /// Creates the host's namespaces and starts their init process.
    pub(crate) fn boot(&self) -> Result<()> {
        self.switch.attach_host(self.number)?;
        let run_dir = self.run_dir();
        if run_dir.exists() {
            fs::remove_dir_all(&run_dir)?;
        }
        fs::create_dir_all(&run_dir)?;
        fs::create_dir_all(self.docker_data())?;
        for name in ["booted", "init.pid"] {
            drop(fs::remove_file(self.dir.join(name)));
        }

        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", netns_path(&self.name).display()))
            .args(["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"])
            .args(["--propagation", "private", "sh", "-c", INIT_SCRIPT, "host"])
            .arg(&self.dir)
            .arg(&self.hostname)
            .arg(&self.testbed_dir);
        self.set_environment(&mut command);
        let log = self.dir.join("init.log");
        let mut child = spawn_daemon(command, &log)?;
        let booted = wait::until("boot", Duration::from_secs(30), || {
            if let Some(status) = child.try_wait()? {
                return Ok(Err(status));
            }
            ensure!(self.dir.join("booted").exists(), "the init script has not finished");
            Ok(Ok(()))
        });
        if let Err(status) = booted? {
            bail!("{} did not boot: {status}: {}", self.name, tail(&log, 10));
        }
        let init = fs::read_to_string(self.dir.join("init.pid"))?;
        let init = init.trim().parse().context("init.pid holds no number")?;
        let pid_namespace =
            process::pid_namespace(init).context("the init process exited at once")?;
        *self.power() = Some(HostProcesses { child, init, pid_namespace, dockerd: None });
        Ok(())
    }

    /// Loads the test images into dockerd.
    pub(crate) fn load_images(&self, archive: &[u8]) -> Result<()> {
        let request = Request::new("POST", "/images/load?quiet=1")
            .raw_body("application/x-tar", archive.to_vec());
        let response = self.docker_api(&request)?.ok()?;
        // dockerd reports load errors in the body, after a success status.
        ensure!(!response.contains("errorDetail"), "{response}");
        ensure!(response.contains(images::WEB_1), "{response}");
        Ok(())
    }

    /// Reaps the processes of a removed host, so that no zombies stay.
    pub(crate) fn reap(&self) {
        if let Some(mut power) = self.power().take() {
            drop(power.child.wait());
            if let Some(dockerd) = power.dockerd {
                dockerd.reap();
            }
        }
    }

    /// Returns the `PATH` of commands on a host.
    #[must_use]
    pub fn path() -> String {
        let dirs = [bin_dir(), DockerRelease::Newest.client_dir(), tool_dir("restic")];
        let ours: String = dirs.iter().flatten().map(|dir| format!("{}:", dir.display())).collect();
        ours + "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    }

    fn set_environment(&self, command: &mut Command) {
        command
            .env_clear()
            .env(TESTBED_VARIABLE, &self.testbed_dir)
            .env("HOME", self.testbed_dir.join("home"))
            .env("LANG", "C.UTF-8")
            .env("PATH", Self::path())
            // Python would leave files of root in the target directory.
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("RUST_BACKTRACE", "1")
            .env("TERM", "xterm");
        // The programs inherit the test run's settings for logs, for coverage and for Go's runtime.
        for name in ["RUST_LOG", "LLVM_PROFILE_FILE", "GOGC", "GOMAXPROCS"] {
            if let Some(value) = std::env::var_os(name) {
                command.env(name, value);
            }
        }
    }

    fn take_dockerd(&self) -> Result<Dockerd> {
        let mut power = self.power();
        let dockerd = power.as_mut().and_then(|power| power.dockerd.take());
        dockerd.with_context(|| format!("dockerd of {} does not run", self.name))
    }

    fn power(&self) -> MutexGuard<'_, Option<HostProcesses>> {
        self.power.lock().expect("the lock is not poisoned")
    }
}
