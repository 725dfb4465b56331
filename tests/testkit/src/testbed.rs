//! Creates and removes testbeds: groups of hosts on one switch.

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};

use crate::guard::{self, Guard, PERSISTENT_MARKER, TESTBED_VARIABLE};
use crate::host::{HTTP_TIMEOUT, Host};
use crate::http::{Request, Response};
use crate::images;
use crate::network::capture::Capture;
use crate::network::switch::{Switch, connect_from, enter, netns_path};
use crate::output::run;

/// The number of a testbed selects the third byte of its addresses.
const TESTBEDS_MAX: u8 = 250;
/// The capacity of a testbed's /24, rounded down.
const HOSTS_MAX: u8 = 200;
/// The prefix of all testbed names. `scripts/sweep.sh` has it too.
const PREFIX: &str = "swb";

/// Hosts on a private switch. Each host has its own dockerd with the [test images](crate::WEB_1).
///
/// Dropping it removes the hosts and waits until they are gone.
#[derive(Debug)]
pub struct Testbed {
    name: String,
    dir: PathBuf,
    switch: Arc<Switch>,
    hosts: Vec<Arc<Host>>,
    /// `None` for a persistent testbed.
    guard: Option<Guard>,
}

impl Testbed {
    /// Creates `hosts` hosts and waits until every dockerd responds and has the images.
    ///
    /// `scripts/setup.sh hosts` prepares the machine. On failure the partial testbed is removed.
    pub fn up(hosts: u8) -> Result<Self> {
        let testbed = Self::new(hosts, false)?;
        testbed.start()?;
        Ok(testbed)
    }

    /// Like [`Testbed::up`], but the testbed outlives this process, even on failure.
    /// [`PersistentTestbed::remove`] removes it.
    pub fn up_persistent(hosts: u8) -> Result<Self> {
        let testbed = Self::new(hosts, true)?;
        testbed.start()?;
        Ok(testbed)
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a host by its number, counted from 1. Panics if there is no such host.
    #[must_use]
    pub fn host(&self, number: u8) -> &Arc<Host> {
        let index = usize::from(number).checked_sub(1);
        index
            .and_then(|index| self.hosts.get(index))
            .unwrap_or_else(|| panic!("{} has no host {number}", self.name))
    }

    #[must_use]
    pub fn hosts(&self) -> &[Arc<Host>] {
        &self.hosts
    }

    /// The address of the switch, from which [`Testbed::http_get_from_outside`] connects.
    #[must_use]
    pub fn outside_address(&self) -> Ipv4Addr {
        self.switch.outside_address()
    }

    /// Adds IPv6 addresses to the hosts and the switch. A host loses its address when it reboots.
    pub fn add_ipv6(&self) -> Result<()> {
        self.switch.add_ipv6(self.hosts.iter().map(|host| host.number()))
    }

    /// The IPv6 address of the switch after [`Testbed::add_ipv6`].
    #[must_use]
    pub fn outside_ipv6(&self) -> Ipv6Addr {
        self.switch.outside_ipv6()
    }

    /// Returns a command that runs outside the cluster but resolves the hosts' names. It fails
    /// while all hosts are off.
    #[must_use]
    pub fn outside_command(&self, program: &str) -> Command {
        let on = self.hosts.iter().find(|host| host.is_on());
        on.unwrap_or_else(|| self.host(1)).outside_command(program)
    }

    /// The file of the network namespace from which external clients connect.
    #[must_use]
    pub fn outside_netns(&self) -> PathBuf {
        netns_path(&self.switch.netns())
    }

    /// Like [`Host::run_in_netns`], outside the cluster.
    pub fn run_outside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        enter(&self.outside_netns(), || Ok(work()))?
    }

    /// Opens a TCP connection to a host from outside the cluster.
    pub fn connect_from_outside(&self, to: impl Into<SocketAddr>) -> Result<TcpStream> {
        connect_from(&self.outside_netns(), to.into(), HTTP_TIMEOUT)
    }

    /// Sends a GET request to a host from outside the cluster.
    pub fn http_get_from_outside(&self, to: impl Into<SocketAddr>, path: &str) -> Result<Response> {
        let to = to.into();
        let stream = self.connect_from_outside(to)?;
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        Request::get(path).send(stream, &to.to_string())
    }

    /// Fails if a host has other routes than the test has given it, or has lost its way to a
    /// neighbour in the ingress subnet.
    pub fn check_routes(&self) -> Result<()> {
        self.hosts
            .iter()
            .filter(|host| host.is_on())
            .try_for_each(|host| self.switch.check_routes(host.number()))
    }

    /// Runs a script that changes the routes of a host on purpose.
    pub fn change_routes(&self, host: &Host, script: &str) -> Result<()> {
        host.sh(script)?.ok()?;
        self.switch.record_routes(host.number())
    }

    /// Starts capturing all frames on the switch.
    pub fn capture(&self) -> Result<Capture> {
        Capture::new(&netns_path(&self.switch.netns()))
    }

    fn new(hosts: u8, persistent: bool) -> Result<Self> {
        ensure!((1..=HOSTS_MAX).contains(&hosts), "a testbed has 1 to {HOSTS_MAX} hosts");
        ensure!(
            nix::unistd::geteuid().is_root(),
            "a testbed needs root, for namespaces and dockerd"
        );
        let base = guard::base();
        let lock = guard::lock_base(&base)?;
        let (number, dir) = (1..=TESTBEDS_MAX)
            .map(|number| (number, base.join(number.to_string())))
            .find(|(number, dir)| {
                !dir.exists() && !netns_path(&format!("{PREFIX}{number}-sw")).exists()
            })
            .context("too many testbeds: `testbed clean` removes what crashed runs left")?;
        let name = format!("{PREFIX}{number}");
        fs::create_dir(&dir)?;
        let guard = if persistent {
            fs::write(dir.join(PERSISTENT_MARKER), label())?;
            None
        } else {
            Some(Guard::start(&dir)?)
        };
        drop(lock);

        let switch = Arc::new(Switch::new(&name, number));
        let hosts = (1..=hosts)
            .map(|number| Arc::new(Host::new(number, &name, &dir, Arc::clone(&switch))))
            .collect();
        Ok(Self { name, dir, switch, hosts, guard })
    }

    fn start(&self) -> Result<()> {
        fs::create_dir(self.dir.join("home"))?;
        // The address is in TEST-NET-1: no real server has it, and the hosts have no route to it.
        fs::write(self.dir.join("resolv.conf"), "nameserver 192.0.2.53\n")?;
        let mut names = "127.0.0.1 localhost\n".to_owned();
        for host in &self.hosts {
            names.push_str(&format!("{} {}\n", host.ip(), host.hostname()));
        }
        fs::write(self.dir.join("hosts"), names)?;
        self.switch.create()?;
        // Hosts boot quickly, one at a time. The slow dockerd starts run in parallel.
        thread::scope(|scope| {
            let archive = scope.spawn(images::build);
            let mut starting = Vec::new();
            for host in &self.hosts {
                fs::create_dir(host.dir())?;
                host.boot()?;
                starting.push(scope.spawn(|| host.start_dockerd()));
            }
            let archive = join(archive)??;
            for (host, started) in self.hosts.iter().zip(starting) {
                join(started)??;
                host.load_images(&archive)?;
            }
            Ok(())
        })
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if let Some(guard) = self.guard.take() {
            drop(guard);
            for host in &self.hosts {
                host.reap();
            }
        }
    }
}

/// A testbed that outlives the process that created it.
#[derive(Debug)]
pub struct PersistentTestbed {
    dir: PathBuf,
    name: String,
}

impl PersistentTestbed {
    /// Returns the persistent testbeds with the label of this process, ordered by number.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let mut found = Vec::new();
        for (number, dir) in testbed_dirs(&guard::base()) {
            if fs::read_to_string(dir.join(PERSISTENT_MARKER)).is_ok_and(|stored| stored == label())
            {
                found.push(Self { dir, name: format!("{PREFIX}{number}") });
            }
        }
        found
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a command that runs inside host `number` with the caller's environment.
    pub fn command(&self, number: u8, program: &str) -> Result<Command> {
        let file = self.dir.join(format!("h{number}/init.pid"));
        let init = fs::read_to_string(&file)
            .with_context(|| format!("{} has no host {number}", self.name))?;
        let mut command = Command::new("nsenter");
        command
            .args(["--target", init.trim()])
            .args(["--mount", "--uts", "--ipc", "--net", "--pid", "--"])
            .arg(program)
            .env(TESTBED_VARIABLE, &self.dir);
        Ok(command)
    }

    /// Removes the testbed. Fails when called from inside a test host.
    pub fn remove(self) -> Result<()> {
        ensure!(
            std::env::var_os(TESTBED_VARIABLE).is_none(),
            "this shell is in a test host: leave it first"
        );

        // `testbed clean` would otherwise sweep it too, and free its number during this sweep.
        let _lock = guard::lock_base(&guard::base())?;
        guard::sweep(&self.dir)
    }
}

/// Keeps the hosts of the demo apart from those of manual experiments.
fn label() -> String {
    std::env::var("SWARM_BED_LABEL").unwrap_or_default()
}

/// Removes the testbeds that crashed tests left behind, and returns their names. Active and
/// persistent testbeds stay.
pub fn sweep_leftovers() -> Result<Vec<String>> {
    let base = guard::base();
    let _lock = guard::lock_base(&base)?;
    let mut swept = sweep_abandoned_dirs(&base)?;

    // Namespaces can outlive their directory, for example when the temporary directory is cleaned.
    let list = fs::read_dir("/run/netns").map(|entries| {
        entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect::<Vec<_>>()
    });
    for netns in list.unwrap_or_default() {
        if let Some(number) = testbed_number(&netns)
            && !base.join(number).exists()
        {
            let mut command = Command::new("ip");
            command.args(["netns", "del", &netns]);
            run(command)?.ok()?;
            swept.push(netns);
        }
    }
    Ok(swept)
}

fn sweep_abandoned_dirs(base: &Path) -> Result<Vec<String>> {
    let mut swept = Vec::new();
    for (_, dir) in testbed_dirs(base) {
        guard::wait_for_sweep(&dir)?;
        if dir.exists() && !dir.join(PERSISTENT_MARKER).exists() && !guard::is_guarded(&dir) {
            guard::sweep(&dir)?;
            swept.push(dir.display().to_string());
        }
    }
    Ok(swept)
}

/// Returns the numbers and the directories of all testbeds, ordered by number.
fn testbed_dirs(base: &Path) -> Vec<(u8, PathBuf)> {
    let Ok(entries) = fs::read_dir(base) else {
        return Vec::new();
    };
    let mut numbers: Vec<u8> =
        entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers.into_iter().map(|number| (number, base.join(number.to_string()))).collect()
}

/// Extracts the testbed number from a namespace name such as `swb3-h1`.
fn testbed_number(netns: &str) -> Option<&str> {
    let (number, kind) = netns.strip_prefix(PREFIX)?.split_once('-')?;
    let ours = kind == "sw" || kind.strip_prefix('h')?.parse::<u8>().is_ok();
    (ours && number.parse::<u8>().is_ok()).then_some(number)
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a helper thread panicked"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No real testbed has this number, so its sweep finds no namespace and no cgroup.
    const UNUSED_NUMBER: u8 = TESTBEDS_MAX + 1;

    fn create_testbed_dir(base: &Path, files: &[&str]) -> PathBuf {
        let dir = base.join(UNUSED_NUMBER.to_string());
        fs::create_dir_all(&dir).unwrap();

        for file in files {
            let path = dir.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        dir
    }

    #[test]
    fn a_half_created_or_half_deleted_testbed_is_swept() {
        for files in [&[][..], &["h1/docker/layer"], &["lock", "ending"], &["lock", "h1/init.pid"]]
        {
            let temporary = tempfile::tempdir().unwrap();
            let base = temporary.path().join("swarm-bed");
            let dir = create_testbed_dir(&base, files);

            let swept = sweep_abandoned_dirs(&base).unwrap();

            assert_eq!(swept, [dir.display().to_string()], "{files:?}");
            assert!(!dir.exists(), "{files:?}");
        }
    }

    #[test]
    fn a_persistent_testbed_stays_until_its_own_sweep() {
        let temporary = tempfile::tempdir().unwrap();
        let base = temporary.path().join("swarm-bed");
        let dir = create_testbed_dir(&base, &[PERSISTENT_MARKER]);

        sweep_abandoned_dirs(&base).unwrap();
        assert!(dir.exists());

        guard::sweep(&dir).unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn a_sweep_refuses_a_directory_that_is_no_testbed() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = create_testbed_dir(temporary.path(), &["file"]);

        assert!(guard::sweep(&dir).is_err());

        assert!(dir.join("file").exists());
    }

    #[test]
    fn only_our_namespaces_have_a_number() {
        assert_eq!(testbed_number("swb3-h1"), Some("3"));
        assert_eq!(testbed_number("swb12-sw"), Some("12"));
        for other in ["swb3", "swb-h1", "swb3-x", "swbx-h1", "other"] {
            assert_eq!(testbed_number(other), None, "{other}");
        }
    }
}
