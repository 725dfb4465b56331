//! Runs OpenSSH's server on test hosts. The machine itself gets no user, no file in `/etc` and no
//! listener.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::agent::AgentProcess;
use crate::cluster::Cluster;
use crate::daemon::bin_dir;
use crate::host::Host;
use crate::output::run;
use crate::testbed::Testbed;
use crate::tools::tool_dir;
use crate::wait;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments: the directory of the programs, the state directory, the socket.
const STANDARD_PATHS_SCRIPT: &str = r#"
# The build may be in a home directory that `ops` cannot enter.
mount --mkdir --bind "$1" /run/swarm-build
for program in swarm swarm-agent swarm-manager swarm-proxy swarm-backup; do ln -sf "/run/swarm-build/$program" /usr/bin; done
mkdir -p /var/lib/swarm /run/swarm
mount --bind "$2" /var/lib/swarm
[ -e /run/swarm/swarm.sock ] || ln -s "$3" /run/swarm/swarm.sock
"#;

impl Host {
    /// Starts sshd unless it runs. The users are `root` and `ops`, which may use sudo. Root on this
    /// host gets the key for both.
    ///
    /// From now on `/etc`, `/usr` and `/var/lib` are private to the host, so a test may install
    /// into them. After a reboot, another call brings back their contents.
    pub fn start_sshd(&self) -> Result<()> {
        let archive = tool_dir("sshd")?.join("sshd.tar");
        let mut start = self.command("sh");
        start
            .args(["-c", include_str!("scripts/start_sshd.sh"), "start_sshd"])
            .arg(self.dir())
            .arg(&archive);
        run(start)?.ok().with_context(|| format!("could not start sshd on {}", self.name()))?;
        wait::until("sshd", TIMEOUT, || {
            ensure!(
                self.run_dir().join("sshd.pid").exists(),
                "it does not listen on {}",
                self.name()
            );
            Ok(())
        })
    }
}

impl Testbed {
    /// Calls [`Host::start_sshd`] for every host. [`Testbed::outside_command`] can then log in too.
    pub fn start_sshd(&self) -> Result<()> {
        self.hosts().iter().try_for_each(|host| host.start_sshd())
    }
}

impl Cluster {
    /// Like [`Testbed::start_sshd`]. Each host also gets its agent's programs, socket and state
    /// directory at the paths of our package.
    pub fn start_sshd(&self) -> Result<()> {
        self.testbed().start_sshd()?;
        self.agents().iter().try_for_each(link_standard_paths)
    }
}

fn link_standard_paths(agent: &AgentProcess) -> Result<()> {
    let mut command = agent.host().command("sh");
    command
        .args(["-ec", STANDARD_PATHS_SCRIPT, "link"])
        .arg(bin_dir()?)
        .arg(agent.state_dir())
        .arg(agent.socket());
    run(command)?.ok().map(drop)
}
