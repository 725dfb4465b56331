//! What can go wrong between this crate and the kernel.

use std::io;
use std::path::PathBuf;

/// A change of the kernel's state that failed. All may be tried again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A namespace could not be made, opened or entered.
    #[error("could not {action} the network namespace {path}")]
    Namespace {
        /// What was tried.
        action: &'static str,
        /// Where it is pinned.
        path: PathBuf,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// A netlink request was refused.
    #[error("could not {what}: {source}")]
    Netlink {
        /// What was asked for.
        what: String,
        /// The kernel's answer.
        source: rtnetlink::Error,
    },
    /// A setting of the kernel could not be written.
    #[error("could not write {path}")]
    Setting {
        /// The file under `/proc/sys`.
        path: PathBuf,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// A program could not be started, or its input not be written.
    #[error("could not run {program}")]
    Run {
        /// The program's name.
        program: &'static str,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// A program refused its input.
    #[error("{program} failed: {message}")]
    Refused {
        /// The program's name.
        program: &'static str,
        /// What it wrote.
        message: String,
    },
    /// The table of connections could not be read or changed.
    #[error("could not {action} tracked connections")]
    Conntrack {
        /// What was tried.
        action: &'static str,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// The kernel does not tell of changes.
    #[error("could not follow what others change")]
    Watch {
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Another agent of this host carries the routing mesh.
    #[error("another agent of this host carries the routing mesh, by the device {0}")]
    MeshTaken(String),
    /// IPv6 was asked for.
    #[error("this host has no IPv6")]
    NoIpv6,
    /// Names cannot be answered on a gateway address.
    #[error("could not listen on port 53 of {address}")]
    Listen {
        /// The address.
        address: std::net::IpAddr,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// The sealed way of encrypted networks cannot be had.
    #[error("could not {what}: {source}")]
    Tunnel {
        /// What was tried.
        what: String,
        /// Why it failed.
        source: io::Error,
    },
    /// The process that seals for encrypted networks could not do what it was asked for, and says why.
    #[error("{0}")]
    UserspaceTunnel(String),
    /// A network that this node does not carry was named.
    #[error("network {0} is not on this node")]
    NoNetwork(String),
}

impl Error {
    /// Whether somebody else of this host has what was asked for.
    pub(crate) fn is_conflict(&self) -> bool {
        match self {
            Self::MeshTaken(_) => true,
            Self::Netlink { source: rtnetlink::Error::NetlinkError(error), .. } => error.raw_code().abs() == nix::libc::EEXIST,
            _ => false,
        }
    }

    pub(crate) fn tunnel(what: &str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Tunnel { what: what.to_owned(), source }
    }

    /// Names the request that `source` refused.
    pub(crate) fn netlink(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> Self {
        let what = what.into();
        move |source| Self::Netlink { what, source }
    }
}

/// An error with its causes on one line.
pub(crate) fn chain(what: &str, error: &Error) -> String {
    format!("{what}: {}", swarm_types::error_chain::chain(error))
}
