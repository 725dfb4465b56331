//! Configures and measures connection tracking, which each namespace has for itself.
//!
//! For example, a task answers a client of its VIP with a segment beyond the window. Strict tracking
//! calls that segment invalid, and the kernel forwards it without translation. The client does not
//! know the task's address and sends a RST, which ends the connection (moby #40374). *Liberal*
//! tracking translates the segment, and the client's socket discards it.
//!
//! A rule that drops invalid packets would also affect the connections that nothing translates.

use std::{fs, io, path::Path};

use crate::devices::kernel::ensure_setting;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::Prefix;
use crate::report::Report;

/// The least idle times in seconds. The kernel then forgets a connection, and so its translation.
const TIMEOUTS_MIN: [(&str, u64); 2] = [
    // A client has sent its request and a FIN, and waits for a slow response. The default of 60
    // seconds loses that response. A FIN beyond the window causes the same state.
    ("nf_conntrack_tcp_timeout_close_wait", 3600),
    // This applies from a RST beyond the window until the next segment, and is 300 by default.
    // Docker's swarm mode keeps an idle connection for 900.
    ("nf_conntrack_tcp_timeout_unacknowledged", 900),
];

/// Makes tracking liberal in the calling thread's namespace, also for the existing connections.
/// Raises the short timeouts, and keeps a longer one of the operator.
///
/// Call it after the rules are loaded, because they load the kernel module that has the setting.
pub(crate) fn ensure_liberal_tracking(report: &mut Report) -> Result<(), Error> {
    ensure_setting("netfilter/nf_conntrack_tcp_be_liberal", "1", report)?;

    for (timeout, seconds_min) in TIMEOUTS_MIN {
        if read_number(timeout)? < seconds_min {
            ensure_setting(&format!("netfilter/{timeout}"), &seconds_min.to_string(), report)?;
        }
    }
    Ok(())
}

/// The numbers of connections that the kernel tracks for one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackedConnections {
    /// The limit of each namespace, and not of their sum. Zero means no limit.
    pub count_max: u64,
    pub on_host: u64,
    /// The name and the count of each namespace of the agent.
    pub in_namespaces: Vec<(String, u64)>,
}

impl TrackedConnections {
    /// Blocks, and takes the calling thread's namespace for that of the host.
    ///
    /// # Errors
    /// Fails if the kernel has no connection tracking, or if a namespace cannot be entered.
    pub fn observe(prefix: Prefix) -> Result<Self, Error> {
        let mut in_namespaces = Vec::new();
        for name in Netns::names(&format!("{prefix}-"))? {
            match count_in_namespace(&name) {
                Ok(Some(count)) => in_namespaces.push((name, count)),
                Err(error) if Netns::find(&name)?.is_some() => return Err(error),
                // The agent has removed the network since the listing.
                Ok(None) | Err(_) => {}
            }
        }

        Ok(Self {
            count_max: read_number("nf_conntrack_max")?,
            on_host: read_number("nf_conntrack_count")?,
            in_namespaces,
        })
    }
}

fn count_in_namespace(name: &str) -> Result<Option<u64>, Error> {
    let Some(namespace) = Netns::find(name)? else { return Ok(None) };
    namespace.enter(|| read_number("nf_conntrack_count")).map(Some)
}

fn read_number(setting: &str) -> Result<u64, Error> {
    let path = Path::new("/proc/sys/net/netfilter").join(setting);
    let number =
        fs::read_to_string(&path).and_then(|text| text.trim().parse().map_err(io::Error::other));
    number.map_err(|source| Error::Setting { path, source })
}
