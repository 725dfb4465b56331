//! The errors of kernel operations.

use std::io;
use std::path::PathBuf;

/// A failed kernel operation. Every error may be retried.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("could not {action} the network namespace {path}")]
    Namespace {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not {what}: {source}")]
    Netlink { what: String, source: rtnetlink::Error },
    #[error("could not access {path}")]
    Setting {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not run {program}")]
    Run {
        program: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("{program} failed: {message}")]
    Refused { program: &'static str, message: String },
    #[error("could not {action} tracked connections")]
    Conntrack {
        action: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("could not subscribe to netlink notifications")]
    Watch {
        #[source]
        source: io::Error,
    },
    #[error("could not probe other nodes")]
    Probe(#[source] io::Error),
    #[error("could not reset the connections of lost tasks")]
    Reset(#[source] io::Error),
    #[error("another agent on this host runs the routing mesh, with the device {0}")]
    MeshTaken(String),
    #[error("this host has no IPv6")]
    NoIpv6,
    #[error("could not listen on port 53 of {address}")]
    Listen {
        address: std::net::IpAddr,
        #[source]
        source: io::Error,
    },
    #[error("could not {what}: {source}")]
    Tunnel { what: String, source: io::Error },
    /// An error that the userspace tunnel process reported.
    #[error("{0}")]
    UserspaceTunnel(String),
    #[error("network {0} is not on this node")]
    NoNetwork(String),
}

impl Error {
    /// Returns whether other software on this host holds the requested resource.
    pub(crate) fn is_conflict(&self) -> bool {
        match self {
            Self::MeshTaken(_) => true,
            Self::Netlink { source: rtnetlink::Error::NetlinkError(error), .. } => {
                error.code.abs() == nix::libc::EEXIST
            }
            _ => false,
        }
    }

    pub(crate) fn tunnel(what: &str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Tunnel { what: what.to_owned(), source }
    }

    pub(crate) fn netlink(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> Self {
        let what = what.into();
        move |source| Self::Netlink { what, source }
    }
}

/// Formats an error and its causes on one line, after `what`.
pub(crate) fn chain(what: &str, error: &Error) -> String {
    format!("{what}: {}", swarm_types::error_chain::chain(error))
}
