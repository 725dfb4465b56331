//! Defines how the dispatcher reaches the leader and the other managers.

use std::{future::Future, pin::Pin};
use swarm_protocol::{
    EndpointsRemoved, LeaderMessage, LeaderResponse,
    history::ManagerHistory,
    questions::{EncodedValue, QuestionRelay},
};
use swarm_types::Timestamp;

/// The dispatcher's connection to the leader, which may be this manager, and to the other managers.
pub trait LeaderLink: Send + Sync {
    fn send(&self, message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>>;

    /// Whether another manager accepts a connection within a few seconds.
    fn accepts_connections<'a>(&'a self, addr: &'a str) -> LinkFuture<'a, bool>;

    /// Whether a quorum of the managers, including this one, reports that there is no leader.
    fn is_leaderless(&self) -> LinkFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns the histories of the other managers that respond within about a second.
    fn read_other_histories(&self) -> LinkFuture<'_, Vec<ManagerHistory>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// This manager's time; `None` if the other managers contradict its clock.
    fn clock(&self) -> Option<Timestamp> {
        None
    }

    /// Returns the responses that the nodes with sessions on other managers give in time.
    fn ask_remote_nodes<'a>(
        &'a self,
        _relay: &'a QuestionRelay,
    ) -> LinkFuture<'a, Vec<EncodedValue>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Waits until the nodes with sessions on other managers have confirmed the removal.
    fn wait_for_remote_drain<'a>(&'a self, _removal: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
}

pub type LinkFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A message did not reach the leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    #[error("the swarm does not have a leader")]
    NoLeader,
    #[error("the leader did not respond: {0}")]
    Failed(String),
}
