//! Builds every request for the volumes of a node. One that reaches data takes its name, its node
//! and its scope from a proof.
//!
//! Invariant: a stream opens only for a [`ProvenRequest`], and only this file creates one.

use crate::streams::{
    backups::{DataOrder, RestoreOrder},
    volumes::orders::{CopyOrder, UndoOrder},
};
use swarm_access::proofs::{DumpProof, FreezeProof, MountProof, Reading, Writing};
use swarm_protocol::volumes::{DumpRequest, Pass, Request, RestoreRequest};
use swarm_types::{Labels, NodeId, deploy::SurveyRequest};

pub struct ProvenRequest {
    node: NodeId,
    request: Request,
}

impl ProvenRequest {
    /// Needs no proof, because the response has no contents of files.
    pub(super) fn list(node: NodeId, filters: &str, with_sizes: bool) -> Self {
        Self { node, request: Request::List { filters: filters.to_owned(), with_sizes } }
    }

    /// Needs no proof, for the same reason.
    pub(super) fn survey(node: NodeId, request: SurveyRequest) -> Self {
        Self { node, request: Request::Survey(request) }
    }

    pub fn export(proof: &MountProof<Reading>) -> Self {
        Self { node: proof.node(), request: Request::Export { volume: proof.name().to_owned() } }
    }

    pub fn import(proof: &MountProof<Writing>, labels: Labels) -> Self {
        Self {
            node: proof.node(),
            request: Request::Import { volume: proof.name().to_owned(), labels },
        }
    }

    pub fn remove(proof: &MountProof<Writing>) -> Self {
        Self { node: proof.node(), request: Request::Remove { volume: proof.name().to_owned() } }
    }

    /// Returns the requests for the source and for the target.
    pub(super) fn copy_pass(order: &CopyOrder, is_final: bool) -> (Self, Self) {
        let source = order.proof.source();
        let pass = Pass {
            volume: source.name().to_owned(),
            attempt: order.attempt,
            source_node: source.node().to_string(),
            is_final,
            replaces_kept_copy: order.replaces_kept_copy,
            sets_aside: order.sets_aside,
        };

        let send = Self { node: source.node(), request: Request::Send(pass.clone()) };
        let receive = Self { node: order.proof.target().node(), request: Request::Receive(pass) };
        (send, receive)
    }

    pub(super) fn undo(UndoOrder { proof, attempt, .. }: &UndoOrder) -> Self {
        Self {
            node: proof.node(),
            request: Request::Abort { volume: proof.name().to_owned(), attempt: *attempt },
        }
    }

    pub(in crate::streams) fn back_up(freeze: &FreezeProof, data: &[&DataOrder]) -> Self {
        let mounts = Vec::from_iter(data.iter().map(|data| &data.proof));
        assert!(
            mounts.iter().all(|mount| mount.node() == freeze.node()),
            "the data of one freeze is on one node"
        );

        let request = Request::BackUp {
            names: mounts.iter().map(|mount| mount.name().to_owned()).collect(),
            freeze_limit: freeze.limit(),
            scopes: mounts
                .iter()
                .map(|mount| (mount.name().to_owned(), mount.scope().clone()))
                .collect(),
            pause: freeze.scope().clone(),
            offers_preload: true,
            expected_mounts: data
                .iter()
                .map(|data| (data.name.clone(), data.expected_mounts.clone()))
                .collect(),
        };
        Self { node: freeze.node(), request }
    }

    pub(in crate::streams) fn dump(dump: &DumpProof, data: &DataOrder) -> Self {
        let mount = &data.proof;
        let entry = dump.entry();
        let request = DumpRequest {
            name: mount.name().to_owned(),
            task: entry.task().to_string(),
            command: dump.command().to_owned(),
            container: entry.container().map(str::to_owned),
            scope: mount.scope().clone(),
            expected_mounts: data.expected_mounts.clone(),
        };
        Self { node: entry.node(), request: Request::Dump(request) }
    }

    pub(in crate::streams) fn restore(order: &RestoreOrder, is_final: bool) -> Self {
        let destination = order.proof.destination();
        let request = RestoreRequest {
            volume: destination.name().to_owned(),
            attempt: order.attempt,
            sets_aside: order.sets_aside,
            is_final,
            scope: destination.scope().clone(),
            origin_scope: order.proof.origin_scope().clone(),
            is_for_tasks: order.is_for_tasks,
            bound_volume: order.proof.bound_volume().cloned(),
            taken_at: Some(order.taken_at),
        };
        Self { node: destination.node(), request: Request::Restore(request) }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(super) fn into_request(self) -> Request {
        self.request
    }
}
