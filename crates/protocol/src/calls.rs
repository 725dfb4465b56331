//! Every [`Call`](crate::Call) of port 2377 and of the manager's private socket.
//!
//! For example, an agent renews its certificate with
//! `connection.call::<RenewCertificate>(&request)`. The row below gives it the path and both
//! bodies. The manager binds its handler to the same type, so the two cannot disagree.
//!
//! # To add a call
//! 1. Add a row here.
//! 2. Add its handler and its permission to the table in `manager/src/server/mod.rs`. For the
//!    private socket, add the handler to `manager/src/control.rs`.
//!
//! A manager of the last release responds to the new call with 404. A question to the nodes needs
//! no call of its own: see [`questions`](crate::questions).

use crate::{
    AnnounceResponse, AttachRequest, AttachResponse, CertificateRecord, DetachRequest,
    DiagnoseRequest, EndpointsRemoved, FindNetworkRequest, FindNetworkResponse, IssueRequest,
    IssueResponse, LeaderMessage, LeaderResponse, LogSubscriptionRelay, ManagerAddresses,
    ManagerStatus, MemberStatus, RaftJoinRequest, ReadIndexRequest, RenewExpiredRequest,
    RenewRequest, RenewResponse, UnlockRequest,
    backups::TargetProbe,
    declare_calls,
    history::{HistoryMarks, ManagerHistory},
    images::{
        CredentialsRequest, FindImageRequest, FindImageResponse, ImageGrant, ImageName,
        ImageSearch, ImageSearchRequest,
    },
    node_stream::{AccessRecord, CallDelivery, ContainerLocation, NodeSummary, StreamCallRelay},
    questions::{EncodedValue, QuestionRelay},
    usage::{NodeReport, UsageRequest},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_types::{
    NodeDiagnosis, NodeId, RegistryAuth, registry_attempts::RegistryCredentials,
    standalone::ContainerPlacement,
};

// The certificate authority.
declare_calls! {
    /// Returns the root certificates as PEM.
    GetRootCertificates: GET "/ca/root", Empty() => Text(Bytes);

    /// Admits a node.
    IssueCertificate: POST "/ca/issue", Json(IssueRequest) => Json(IssueResponse);

    /// Replaces the certificate that the caller presents.
    RenewCertificate: POST "/ca/renew", Json(RenewRequest) => Json(RenewResponse);

    /// The caller presents no certificate.
    RenewExpiredCertificate: POST "/ca/renew-expired",
        Json(RenewExpiredRequest) => Json(RenewResponse);
}

// From an agent to a manager.
declare_calls! {
    /// Returns the nodes from which the caller may fetch an image.
    FindImage: POST "/images/find", Msgpack(FindImageRequest) => Msgpack(FindImageResponse);

    /// Returns the first credentials for a pull or a look-up.
    GetRegistryCredentials: POST "/images/credentials",
        Msgpack(CredentialsRequest) => Msgpack(Option<Arc<RegistryAuth>>);

    /// Returns all credentials in their order, after the first have failed.
    ListRegistryCredentials: POST "/images/credentials/all",
        Msgpack(CredentialsRequest) => Msgpack(Vec<RegistryCredentials>);

    /// Takes names and ids of images. Returns those that a task, a service or a rollback needs.
    SelectNeededImages: POST "/images/needed",
        Msgpack(BTreeSet<String>) => Msgpack(BTreeSet<String>);

    /// Fails if a node with these marks must not follow the receiver. It needs no certificate,
    /// because a copy may have removed the node, and the certificate may have expired.
    CheckHistory: POST "/history/check", Msgpack(HistoryMarks) => Msgpack(());

    /// The calling node leaves the cluster.
    LeaveCluster: POST "/leave", Empty() => Empty();

    /// Returns the host names of those nodes that have a session.
    SelectConnectedNodes: POST "/connected-nodes",
        Msgpack(BTreeSet<NodeId>) => Msgpack(BTreeMap<NodeId, String>);

    /// Resolves the name or the id of an attachable network.
    FindNetwork: POST "/networks/find", Msgpack(FindNetworkRequest) => Msgpack(FindNetworkResponse);

    /// Attaches a standalone container to a network. Idempotent.
    AttachContainer: POST "/networks/attach", Msgpack(AttachRequest) => Msgpack(AttachResponse);

    /// Removes attachments of standalone containers.
    DetachContainers: POST "/networks/detach", Msgpack(DetachRequest) => Msgpack(());
}

// Between managers.
declare_calls! {
    /// The leader records a renewed certificate.
    RecordCertificate: POST "/ca/record", Msgpack(CertificateRecord) => Msgpack(());

    /// Takes the caller's address. Returns whether the receiver has an older epoch than the
    /// caller's certificate, and is now superseded.
    AnnounceEpoch: POST "/epoch/announce", Msgpack(String) => Msgpack(bool);

    /// A manager tells the leader about its agents.
    ReportToLeader: POST "/dispatch/leader-message",
        Msgpack(LeaderMessage) => Msgpack(LeaderResponse);

    /// Returns the runs of the receiver, and its newest mark.
    ReadHistory: POST "/history/read", Msgpack(()) => Msgpack(ManagerHistory);

    /// Returns whether the receiver knows a leader.
    HasLeader: POST "/dispatch/has-leader", Msgpack(()) => Msgpack(bool);

    /// The receiver reports a remote access as an event.
    ShareAccessRecord: POST "/access-record", Msgpack(AccessRecord) => Msgpack(());

    /// Returns why the receiver could not take backups to the target as a leader.
    ProbeBackupTarget: POST "/backups/probe", Msgpack(TargetProbe) => Msgpack(Result<(), String>);
}

// From a manager to the nodes that have their session with the receiving manager.
declare_calls! {
    /// Carries every [`Question`](crate::questions::Question). Omits the silent nodes.
    RelayQuestion: POST "/dispatch/question",
        Msgpack(QuestionRelay) => Msgpack(BTreeMap<NodeId, EncodedValue>);

    /// Omits the nodes that do not respond in time.
    RelayDiagnose: POST "/dispatch/diagnose",
        Msgpack(DiagnoseRequest) => Msgpack(Vec<NodeDiagnosis>);

    /// Names the nodes that have the image, and counts all that have responded.
    RelayImageSearch: POST "/dispatch/find-image",
        Msgpack(ImageSearchRequest) => Msgpack(ImageSearch);

    /// Returns the newest reports, and waits for no node.
    RelayUsage: POST "/dispatch/usage", Msgpack(UsageRequest) => Msgpack(Vec<NodeReport>);

    /// Asks nodes to connect to the caller and send logs.
    RelayLogSubscription: POST "/dispatch/logs", Msgpack(LogSubscriptionRelay) => Msgpack(());

    /// Asks a node to connect to the caller and serve a stream.
    RelayStreamCall: POST "/dispatch/stream", Msgpack(StreamCallRelay) => Msgpack(CallDelivery);

    /// Responds once the nodes have applied the removal.
    ConfirmEndpointsRemoved: POST "/dispatch/endpoints-removed",
        Msgpack(EndpointsRemoved) => Msgpack(());
}

// Raft. The manager declares the appends and the votes, because their bodies are openraft's.
declare_calls! {
    /// Returns the log index that a linearizable read waits for.
    GetReadIndex: POST "/raft/read-index", Msgpack(ReadIndexRequest) => Msgpack(u64);

    /// Needs the query [`TargetMember`](crate::TargetMember).
    GetMemberStatus: POST "/raft/status", Msgpack(()) => Msgpack(MemberStatus);

    /// Takes a Raft id.
    IsMember: POST "/raft/is-member", Msgpack(u64) => Msgpack(bool);

    /// The leader notifies the member with this Raft id of its removal.
    NotifyRemovedMember: POST "/raft/member-removed", Msgpack(u64) => Msgpack(());

    /// Returns the address that the leader has recorded.
    JoinRaft: POST "/raft/join", Msgpack(RaftJoinRequest) => Msgpack(String);

    /// A member reports its current address.
    AnnounceAddress: POST "/raft/announce", Msgpack(RaftJoinRequest) => Msgpack(AnnounceResponse);

    /// Takes the caller's own id.
    LeaveRaft: POST "/raft/leave", Msgpack(NodeId) => Msgpack(());
}

// From an agent to the manager of its host, on the private socket.
declare_calls! {
    /// A locked manager also serves it.
    GetManagerStatus: GET "/internal/status", Empty() => Json(ManagerStatus);

    /// Returns the metrics in the format OpenMetrics.
    GetMetrics: GET "/internal/metrics", Empty() => Text(Bytes);

    /// Reports the current addresses of the host.
    SetAddresses: POST "/internal/addresses", Json(ManagerAddresses) => Empty();

    /// Stops the manager process.
    StopManager: POST "/internal/stop", Empty() => Empty();

    /// Succeeds if the other managers can do without this one during a restart. A 409 has the
    /// reason as text.
    PrepareRestart: POST "/internal/prepare-restart", Empty() => Empty();

    /// The manager reads the certificates from disk again.
    ReloadCertificates: POST "/internal/certs-changed", Empty() => Empty();

    /// Renews the certificate of the manager's own node.
    RenewOwnCertificate: POST "/internal/renew", Json(RenewRequest) => Json(RenewResponse);

    /// Removes the manager from the Raft membership.
    RemoveOwnMember: POST "/internal/leave", Empty() => Empty();

    /// Only a locked manager serves it.
    UnlockManager: POST "/internal/unlock", Json(UnlockRequest) => Empty();

    /// Takes a name or an id.
    LocateTaskContainer: POST "/internal/task-container",
        Json(String) => Json(Option<ContainerLocation>);

    /// Responds with 403 while remote access is off.
    ListNodes: POST "/internal/nodes", Json(()) => Json(Vec<NodeSummary>);

    /// Takes constraints. Returns the nodes that satisfy them, whatever their state and
    /// availability.
    ListMatchingNodes: POST "/internal/matching-nodes", Json(Vec<String>) => Json(BTreeSet<NodeId>);

    /// A 409 says why no node fits.
    PlaceContainer: POST "/internal/place-container", Json(ContainerPlacement) => Json(NodeId);

    /// Lets a node fetch an image that none of its tasks has.
    GrantImage: POST "/internal/image-grant", Json((NodeId, ImageName)) => Json(Option<ImageGrant>);

    /// Reports what a client of the agent does on another node.
    RecordAccess: POST "/internal/access-record", Json(AccessRecord) => Json(());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Call as _;

    #[test]
    fn each_encoding_has_its_own_bytes_for_no_content() {
        const MSGPACK_NIL: u8 = 0xc0;

        assert_eq!(LeaveCluster::encode_request(&()).unwrap(), b"");
        assert_eq!(ListNodes::encode_request(&()).unwrap(), b"null");
        assert_eq!(HasLeader::encode_request(&()).unwrap(), [MSGPACK_NIL]);
    }

    #[test]
    fn a_request_in_msgpack_names_its_fields() {
        let request = ReadIndexRequest { raft_id: Some(7) };

        assert_eq!(GetReadIndex::encode_request(&request).unwrap(), b"\x81\xa7raft_id\x07");
    }

    #[test]
    fn a_response_of_another_type_is_an_error() {
        let seven = Bytes::from_static(&[7]);

        assert_eq!(GetReadIndex::decode_response(&seven).unwrap(), 7);
        assert!(JoinRaft::decode_response(&seven).is_err());
    }
}
