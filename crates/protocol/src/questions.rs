//! The questions that a manager asks many nodes at once.
//!
//! For example, manager `m1` asks all nodes for their uptime. It sends an [`EncodedQuestion`]
//! through its own sessions, and a [`QuestionRelay`] to `m2`, which holds the session of `w3`.
//! Only `m1` and the agents know the type of the question, so `m2` needs no code for it.
//!
//! # To add a question
//! 1. Declare its type in this file:
//!    ```text
//!    pub enum Uptime {}
//!
//!    impl Question for Uptime {
//!        const NAME: &str = "uptime";
//!        type Request = ();
//!        type Response = Duration;
//!    }
//!    ```
//! 2. Add its handler to `question_handlers` in `agent/src/member/session_runner.rs`:
//!    `.with::<Uptime, _>(|()| async { read_uptime() })`.
//!
//! A manager then calls `nodes.ask::<Uptime>(Selection::All, &())`. A node counts as silent if its
//! agent lacks the handler.

use crate::CodecError;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};
use swarm_types::{
    NodeId, PortProtocol, ProxySpec, causes::TakenPort, msgpack, settings::SettingStatus,
};

/// A node with a longer response counts as silent. With this limit, the responses of 4,000 nodes
/// fit into one response between managers.
pub const RESPONSE_BYTES_MAX: usize = 16 << 10;

pub trait Question: 'static {
    /// Identifies the question on the wire. It never changes after a release.
    const NAME: &'static str;
    /// A node that responds later counts as silent.
    const TIME_LIMIT: Duration = Duration::from_secs(2);

    type Request: Serialize + DeserializeOwned + Sync;
    /// The response of one node. A compromised worker may send any value.
    type Response: Serialize + DeserializeOwned + Send;
}

/// Every agent with a session responds at once. That proves that the session is not half-open.
pub enum Presence {}

impl Question for Presence {
    const NAME: &str = "presence";
    type Request = ();
    type Response = ();
}

/// Asks whether the kernel of another node replies at an address, which needs no agent there. The
/// response is `None` if the asked node cannot tell.
pub enum DataPathPresence {}

impl Question for DataPathPresence {
    const NAME: &str = "data-path-presence";
    type Request = (NodeId, IpAddr);
    type Response = Option<bool>;
}

/// Asks on which of these ports another program of the host answers.
pub enum TakenPorts {}

impl Question for TakenPorts {
    const NAME: &str = "taken-ports";
    /// The write of a service waits for the responses.
    const TIME_LIMIT: Duration = Duration::from_millis(750);
    type Request = Vec<(PortProtocol, u16)>;
    type Response = Vec<TakenPort>;
}

/// Asks whether the node has applied these settings of the cluster.
pub enum AppliedSettings {}

impl Question for AppliedSettings {
    const NAME: &str = "applied-settings";
    type Request = DesiredSettings;
    type Response = ObservedSettings;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredSettings {
    pub encrypts_all: bool,
    /// `None` for a node that should run no proxy. It must not get the hashes of the passwords.
    pub proxy: Option<ProxySpec>,
    /// The name under which the proxy should serve the web UI.
    pub ui_host: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedSettings {
    pub proxy: SettingStatus,
    pub encryption: SettingStatus,
}

/// The nodes that a question is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    All,
    Only(BTreeSet<NodeId>),
}

impl Selection {
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Only(nodes) => nodes.contains(&node),
        }
    }
}

/// Asks those of the selected nodes that have a session on the receiving manager.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QuestionRelay {
    pub selection: Selection,
    pub question: EncodedQuestion,
    pub time_limit: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedQuestion {
    /// [`Question::NAME`].
    pub name: String,
    pub request: EncodedValue,
}

impl EncodedQuestion {
    #[must_use]
    pub fn new<Q: Question>(request: &Q::Request) -> Self {
        Self { name: Q::NAME.to_owned(), request: EncodedValue::new(request) }
    }
}

/// A request or a response in MessagePack. The manager of a session passes it on unread.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedValue(#[serde(with = "serde_bytes")] Vec<u8>);

impl EncodedValue {
    /// A value that refuses its encoding, such as a path that is not UTF-8, becomes one that no
    /// receiver can decode. The node then counts as silent.
    #[must_use]
    pub fn new(value: &impl Serialize) -> Self {
        Self(msgpack::to_vec(value).unwrap_or_default())
    }

    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        Ok(rmp_serde::from_slice(&self.0)?)
    }

    #[must_use]
    pub fn byte_count(&self) -> usize {
        self.0.len()
    }
}
