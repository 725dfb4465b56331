//! Containers that are no tasks on cluster networks: what an agent asks its manager for, over port 2377.
//!
//! `POST /networks/attach` takes an [`AttachRequest`] and answers an [`AttachResponse`]; asking the same twice gives the same.
//! `POST /networks/detach` takes a [`DetachRequest`] and answers nothing. An agent that starts says with
//! [`DetachRequest::AllBut`] what it still has. `POST /networks/find` takes a [`FindNetworkRequest`] and answers a [`FindNetworkResponse`]: before a
//! container is made there is nothing to attach yet. The network's table comes with the session, as for a task, as long as
//! something of the node is attached.

use crate::{NodeNetwork, TaskAttachment};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use swarm_types::TaskId;

/// A container is to be attached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// The container's id in the engine, or whatever else names it on the host.
    pub container: String,
    /// Its name, by which others on the network find it.
    pub name: String,
    /// The network's id or name.
    pub network: String,
    /// Addresses it is to have; none are chosen.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// Further names.
    #[serde(default)]
    pub aliases: Vec<String>,
}

/// What became of an [`AttachRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AttachResponse {
    /// It is attached.
    Attached {
        /// Stands for the container in the cluster; to be named when it goes.
        task: TaskId,
        /// Its addresses.
        attachment: TaskAttachment,
        /// The network.
        network: Box<NodeNetwork>,
    },
    /// It cannot be; in Docker's words, for the user.
    Refused(String),
    /// Nobody could decide now; to be asked again.
    Unavailable(String),
}

/// Which network does somebody mean that containers may attach to?
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindNetworkRequest {
    /// Its id, its name, or the beginning of its id.
    pub network: String,
}

/// The answer to a [`FindNetworkRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FindNetworkResponse {
    /// This one.
    Found(Box<NodeNetwork>),
    /// The cluster has none like that.
    Missing,
    /// It has, but none for containers; in Docker's words, for the user.
    Refused(String),
    /// It has several; in Docker's words, for the user.
    Ambiguous(String),
    /// That is not certain now; to be asked again.
    Unavailable(String),
}

/// Containers are attached no more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetachRequest {
    /// This one.
    One(TaskId),
    /// All of the node but these.
    AllBut(Vec<TaskId>),
}
