//! The process that seals where the kernel cannot. It outlives the agent that started it, and the next one finds it again by its
//! socket: packets go on meanwhile.
//!
//! It ends when it is told to, and when its socket's name leads to it no longer: whoever removes the agent's folder ends it too.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::forwarder::Wire;
use super::{Made, PrivateKey, TunnelPeer, listen, tun};
use crate::error::{Error, chain};
use crate::names::{TUNNEL, tunnel_address};
use crate::netns::Netns;

/// How long either side waits for what the other says.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often the process looks whether its socket's name still leads to it.
const LOOK: Duration = Duration::from_secs(1);
/// Bytes of a request at most; one with all the nodes there can be has a tenth.
const REQUEST_BYTES_MAX: u64 = 64 << 20;

/// How the process that seals is started, and found again.
#[derive(Debug, Clone)]
pub struct Sealer {
    /// A program that calls [`seal`].
    pub program: PathBuf,
    /// What it is told on its command line.
    pub args: Vec<OsString>,
    /// The socket to it, in a folder that only root may enter.
    pub socket: PathBuf,
    /// Where its log goes.
    pub log: PathBuf,
}

/// What is asked of the process.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Begin to seal.
    Begin(Begin),
    /// Say how it is.
    Look,
    /// Have exactly these peers.
    Peers(BTreeMap<u16, TunnelPeer>),
    /// Give device and port back, and end.
    End,
}

#[derive(Serialize, Deserialize)]
struct Begin {
    /// Name of the tunnel's namespace.
    namespace: String,
    node: u16,
    at: SocketAddr,
    key: [u8; 32],
}

/// What a running tunnel is, as far as it may be told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Sealing {
    /// Of the program; another one has mended what this one may lack.
    version: String,
    /// Which namespace the device is in.
    namespace: u64,
    node: u16,
    at: SocketAddr,
    public_key: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    /// Packets pass.
    Seals(Sealing),
    /// They do not, or not any more.
    Idle,
    /// How many peers came, and how many went.
    Changed(usize, usize),
    /// It could not be done.
    Failed(String),
}

impl Sealer {
    /// Whether the process runs and seals what is wanted. One that seals something else is ended.
    pub(super) fn find(&self, namespace: &Netns, made_of: &Made) -> Result<bool, Error> {
        let wanted = Sealing {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            namespace: namespace.id()?,
            node: made_of.node,
            at: made_of.at(),
            public_key: made_of.key.public(),
        };
        match self.ask(&Request::Look) {
            Ok(Answer::Seals(sealing)) if sealing == wanted => Ok(true),
            _ => self.end().map(|()| false),
        }
    }

    /// Starts the process in the host's namespace and lets it begin.
    pub(super) fn start(&self, host: &Netns, namespace: &str, made_of: &Made) -> Result<(), Error> {
        let listener = UnixListener::bind(&self.socket).map_err(failed(&format!("make {}", self.socket.display())))?;
        let spawned = host.enter(|| self.spawn(listener).map_err(failed(&format!("start {}", self.program.display()))));
        let begin = Begin { namespace: namespace.into(), node: made_of.node, at: made_of.at(), key: made_of.key.to_bytes() };
        match spawned.and_then(|()| self.ask(&Request::Begin(begin)).map_err(failed("start the tunnel of encrypted networks"))) {
            Ok(Answer::Seals(_)) => Ok(()),
            Ok(answer) => {
                self.end()?;
                let why = if let Answer::Failed(why) = answer { why } else { format!("{answer:?}") };
                Err(Error::Sealer(why))
            }
            Err(error) => {
                self.end()?;
                Err(error)
            }
        }
    }

    fn spawn(&self, listener: UnixListener) -> io::Result<()> {
        let log = File::create(&self.log)?;
        let mut command = Command::new(&self.program);
        command.args(&self.args).stdin(OwnedFd::from(listener)).stdout(log.try_clone()?).stderr(log);
        // The service manager's watch is over the agent alone. An interrupt from a terminal is for the agent, too.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID").process_group(0);
        let mut child = command.spawn()?;
        let log = self.log.clone();
        thread::Builder::new().name("sealer".into()).spawn(move || match child.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => tracing::warn!(%status, log = %log.display(), "the process that seals encrypted networks ended"),
            Err(error) => tracing::warn!(%error, "could not wait for the process that seals encrypted networks"),
        })?;
        Ok(())
    }

    /// Makes exactly these the peers. Returns how many came, and how many went.
    pub(super) fn set_peers(&self, peers: &BTreeMap<u16, TunnelPeer>) -> Result<(usize, usize), Error> {
        match self.ask(&Request::Peers(peers.clone())).map_err(failed("tell the tunnel its peers"))? {
            Answer::Changed(added, removed) => Ok((added, removed)),
            Answer::Failed(why) => Err(Error::Sealer(why)),
            answer @ (Answer::Seals(_) | Answer::Idle) => Err(Error::Sealer(format!("{answer:?}"))),
        }
    }

    /// Ends the process, if there is one. Its port and its device are free then, unless it hangs: it ends without its socket.
    pub(crate) fn end(&self) -> Result<(), Error> {
        match self.ask(&Request::End) {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {}
            Err(error) => tracing::warn!(%error, "the process that seals encrypted networks does not answer and is left alone"),
        }
        match fs::remove_file(&self.socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&format!("remove {}", self.socket.display()))(error)),
            _ => Ok(()),
        }
    }

    /// Whether there may be a process.
    pub(crate) fn may_run(&self) -> bool {
        self.socket.exists()
    }

    fn ask(&self, request: &Request) -> io::Result<Answer> {
        let mut stream = UnixStream::connect(&self.socket)?;
        say(&mut stream, request)?;
        hear(&stream)
    }
}

fn failed(what: &str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Tunnel { what: what.to_owned(), source }
}

fn say(stream: &mut UnixStream, what: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.write_all(&Zeroizing::new(serde_json::to_vec(what)?))?;
    stream.shutdown(Shutdown::Write)
}

fn hear<T: for<'a> Deserialize<'a>>(stream: &UnixStream) -> io::Result<T> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut text = Zeroizing::new(Vec::new());
    stream.take(REQUEST_BYTES_MAX).read_to_end(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}

/// What the process does, all its life: it serves the socket that is its standard input.
///
/// # Errors
/// When standard input is no listening socket with a name.
pub fn seal() -> io::Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let socket = listener.local_addr()?.as_pathname().map(Path::to_owned).ok_or(io::ErrorKind::InvalidInput)?;
    let place = |path: &Path| fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
    let own = place(&socket)?;
    let mut tunnel = None;
    let patience = PollTimeout::try_from(LOOK).expect("a short time");
    // Who removed the name, or gave it to another process, wants this one to end.
    while place(&socket).is_ok_and(|found| found == own) {
        let mut fds = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, patience) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => continue,
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
        let heard = listener.accept().and_then(|(stream, _)| Ok((hear(&stream)?, stream)));
        let (request, mut stream) = match heard {
            Ok(heard) => heard,
            Err(error) => {
                tracing::warn!(%error, "a request could not be read");
                continue;
            }
        };
        let ends = matches!(request, Request::End);
        let answer = answer(&mut tunnel, request);
        if let Err(error) = say(&mut stream, &answer) {
            tracing::warn!(%error, "an answer was not taken");
        }
        if ends {
            break;
        }
    }
    Ok(())
}

fn answer(tunnel: &mut Option<(Sealing, Wire)>, request: Request) -> Answer {
    match request {
        Request::Begin(begin) => {
            // It holds the port and the device's name.
            *tunnel = None;
            match start(&begin) {
                Ok(started) => Answer::Seals(tunnel.insert(started).0.clone()),
                Err(error) => Answer::Failed(text(&error)),
            }
        }
        Request::Look => match tunnel {
            Some((sealing, wire)) if wire.is_well() => Answer::Seals(sealing.clone()),
            _ => Answer::Idle,
        },
        Request::Peers(peers) => match tunnel {
            Some((_, wire)) => {
                let (added, removed) = wire.set_peers(&peers);
                Answer::Changed(added, removed)
            }
            None => Answer::Idle,
        },
        Request::End => {
            *tunnel = None;
            Answer::Idle
        }
    }
}

fn text(error: &Error) -> String {
    let what = "tunnel";
    chain(what, error).trim_start_matches(what).trim_start_matches(": ").to_owned()
}

fn start(begin: &Begin) -> Result<(Sealing, Wire), Error> {
    let (key, at) = (PrivateKey::from_bytes(begin.key), begin.at);
    let namespace = Netns::find(&begin.namespace)?.ok_or_else(|| Error::NoNetwork(begin.namespace.clone()))?;
    let device = namespace.enter(|| tun::open(TUNNEL).map_err(failed("make a device for encrypted networks")))?;
    let socket = listen(at).map_err(failed(&format!("take packets of encrypted networks at UDP {at}")))?;
    let wire = Wire::start(&key, tunnel_address(begin.node), device, socket);
    let wire = wire.map_err(failed("start the tunnel of encrypted networks"))?;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Ok((Sealing { version, namespace: namespace.id()?, node: begin.node, at, public_key: key.public() }, wire))
}
