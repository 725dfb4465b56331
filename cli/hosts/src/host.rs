//! A machine on which the client has root access.

use crate::concurrency::for_each_host;
use crate::destination::Destination;
use crate::error::HostError;
use crate::shell::{Session, Shell, with_timeout};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use swarm_client::{Client, ClientOptions, ConnectError, Connection, DEFAULT_SOCKET, Endpoint};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const ENGINE_SOCKET: &str = "/var/run/docker.sock";
/// Enough for a script that downloads nothing, on a busy host.
pub(crate) const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);
/// More output of a script is an error.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// `OPEN_MAX`. macOS has no hard limit, and may reject a higher soft one.
const MACOS_OPEN_FILES_MAX: u64 = 10240;

/// This machine or an ssh destination. The connection closes with the last clone of the host and of
/// its clients.
#[derive(Clone)]
pub struct Host {
    name: String,
    shell: Arc<Shell>,
    engine: Client,
    agent: Client,
}

impl Host {
    /// This machine. A user other than root needs sudo.
    pub fn local() -> Self {
        Self::new("this host".into(), Shell::local())
    }

    /// Logs in. ssh prompts for an unknown host key or a passphrase if there is a terminal.
    pub async fn connect(destination: &Destination) -> Result<Self, HostError> {
        Self::finish_login(destination, Shell::connect(destination, false).await).await
    }

    /// Logs in to several hosts at once. The hosts that need a prompt follow one at a time.
    pub async fn connect_all(destinations: &[Destination]) -> Vec<Result<Self, HostError>> {
        // Each host needs about twenty descriptors. If the limit stays, the error appears when a
        // process starts.
        if let Ok((_, hard_limit)) = getrlimit(Resource::RLIMIT_NOFILE) {
            let limit = if hard_limit == RLIM_INFINITY { MACOS_OPEN_FILES_MAX } else { hard_limit };
            let _ = setrlimit(Resource::RLIMIT_NOFILE, limit, hard_limit);
        }

        let attempts =
            for_each_host(destinations, |destination| Shell::connect(destination, false)).await;

        let mut hosts = Vec::new();
        for (destination, attempt) in destinations.iter().zip(attempts) {
            hosts.push(Self::finish_login(destination, attempt).await);
        }
        hosts
    }

    async fn finish_login(
        destination: &Destination,
        mut attempt: io::Result<Shell>,
    ) -> Result<Self, HostError> {
        if let Err(error) = &attempt
            && let Some(problem) = explain_missing_prompt(&error.to_string())
        {
            if std::fs::File::open("/dev/tty").is_err() {
                return Err(HostError::new(destination, problem));
            }
            attempt = Shell::connect(destination, true).await;
        }

        let shell = attempt.map_err(|error| HostError::new(destination, error))?;
        Ok(Self::new(destination.to_string(), shell))
    }

    fn new(name: String, shell: Shell) -> Self {
        let shell = Arc::new(shell);
        Self {
            engine: open_client(&name, &shell, ENGINE_SOCKET),
            agent: open_client(&name, &shell, DEFAULT_SOCKET),
            name,
            shell,
        }
    }

    /// Replaces the name in messages, which is the destination by default.
    pub fn with_name(self, name: &str) -> Self {
        Self { name: name.into(), ..self }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// `None` for this machine.
    pub fn destination(&self) -> Option<&Destination> {
        self.shell.connection.as_ref().map(|connection| &connection.destination)
    }

    /// A client of dockerd. It needs the program `swarm` or `docker` on the host.
    pub fn engine(&self) -> &Client {
        &self.engine
    }

    pub fn agent(&self) -> &Client {
        &self.agent
    }

    /// Builds an error that names this host.
    pub fn error(&self, message: impl Display) -> HostError {
        HostError::new(&self.name, message)
    }

    /// Runs a POSIX shell script as root with `set -eu` and an empty standard input, and returns
    /// its standard output.
    pub async fn run(&self, script: &str) -> Result<String, HostError> {
        let output = self.run_with(script, &[], SCRIPT_TIMEOUT).await?;
        Ok(swarm_text::decode_lossy(&output))
    }

    /// Like [`Host::run`], with standard input. After a timeout the script may still run.
    pub async fn run_with(
        &self,
        script: &str,
        input: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, HostError> {
        let exchange = async {
            let (reader, mut writer) = tokio::io::split(self.start(script).await?);
            let mut reader = reader.take(OUTPUT_BYTES_MAX);
            let mut output = Vec::new();

            let send = async {
                writer.write_all(input).await?;
                writer.shutdown().await
            };
            tokio::try_join!(send, reader.read_to_end(&mut output))?;

            if reader.limit() == 0 {
                Err(io::Error::other("a script printed too much"))
            } else {
                Ok(output)
            }
        };

        with_timeout(timeout, exchange).await.map_err(|error| self.error(error))
    }

    pub(crate) async fn start(&self, script: &str) -> io::Result<Session> {
        self.shell.start(script).await
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.name).finish()
    }
}

/// Returns `None` if a prompt would not help.
fn explain_missing_prompt(ssh_error: &str) -> Option<String> {
    // ssh frames its warning about a changed host key with `@`.
    if ssh_error.contains("Host key verification failed") && !ssh_error.contains("@@@") {
        return Some(
            "its host key is unknown; run this command on a terminal, or add the key to \
             known_hosts"
                .into(),
        );
    }

    let refusal = ssh_error
        .lines()
        .find_map(|line| line.find("Permission denied (").map(|start| &line[start..]))?;
    Some(format!("{refusal} Load a key with ssh-add, or run this command on a terminal."))
}

fn open_client(name: &str, shell: &Arc<Shell>, socket: &'static str) -> Client {
    if shell.connection.is_none() && !shell.needs_sudo {
        return Client::new(Endpoint::unix(socket));
    }

    let endpoint = name.to_owned();
    let shell = shell.clone();
    // An unrelated program is also called `swarm`.
    let script = format!(
        "program=docker; ! command -v swarm-agent >/dev/null || ! command -v swarm >/dev/null || \
         program=swarm\n\
         exec $program --host unix://{socket} system dial-stdio"
    );

    Client::with_dialer(Endpoint::unix(socket), ClientOptions::default(), move || {
        let endpoint = endpoint.clone();
        let shell = shell.clone();
        let script = script.clone();
        async move {
            let session = shell
                .start(&script)
                .await
                .map_err(|source| ConnectError::Ssh { endpoint, source: source.into() })?;
            Ok(Box::new(session) as Connection)
        }
    })
}
