//! The interface between the gateway and the node loop. The node loop implements it, and the
//! gateway maps its errors to HTTP statuses.

use std::{future::Future, net::IpAddr, pin::Pin};
use swarm_pki::ClockFault;
use swarm_protocol::ManagerStatus;
use swarm_types::{InitRequest, JoinRequest, LocalNodeState, NodeId, RemoteManager};

/// Dropping the future does not cancel the operation.
pub type MembershipFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub trait Membership: Send + Sync + 'static {
    fn view(&self) -> NodeView;
    /// Returns `None` if the local manager does not respond.
    fn manager_status(&self) -> MembershipFuture<'_, Option<ManagerStatus>>;
    /// Creates a swarm with this host as its first manager, empty or from a `backup` stream.
    /// Returns when the manager is ready.
    fn init(
        &self,
        request: InitRequest,
        backup: Option<Vec<u8>>,
    ) -> MembershipFuture<'_, Result<NodeId, InitError>>;
    /// Returns when the node is active. After [`JoinError::Timeout`] the join continues in the
    /// background.
    fn join(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), JoinError>>;
    /// Changes the addresses that `request` sets, and dials its remote address until a session is
    /// open. Ignores its other fields. Returns when the node has that session. After
    /// [`InitError::NotConnected`] the node keeps trying.
    fn reconnect(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), InitError>>;

    /// Sends the unlock key to the local manager. Returns when the node is active, or after a
    /// timeout.
    fn unlock(&self, key: String) -> MembershipFuture<'_, Result<(), UnlockError>>;
    /// Removes this node's task containers, identity and state.
    fn leave(&self, force: bool) -> MembershipFuture<'_, Result<(), LeaveError>>;
}

/// A snapshot of this host's membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeView {
    pub state: LocalNodeState,
    /// `None` outside a swarm, and during a join until the certificate is issued.
    pub node_id: Option<NodeId>,
    /// The advertise address without its port; empty outside a swarm.
    pub node_addr: String,
    /// Empty unless the node is in an error state.
    pub error: String,
    /// Whether the certificate expired before it could be renewed.
    pub is_expired: bool,
    /// Evidence that this host's clock is wrong.
    pub clock_fault: Option<ClockFault>,
    pub managers: Vec<RemoteManager>,
    pub manager: ManagerView,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ManagerView {
    #[default]
    None,
    /// The manager waits for the unlock key.
    Locked,
    /// The manager is starting or cannot reach the cluster.
    NotReady,
    Ready,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not supported yet")]
pub struct UnsupportedFeature(pub &'static str);

/// The texts are Docker's. Its CLI appends ` - specify one with --advertise-addr` to some of them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("invalid {field} \"\": invalid empty address")]
    Empty { field: &'static str },
    #[error("could not parse listen address {0}")]
    ListenForm(String),
    #[error(
        "listen address must be an IP address or network interface (with optional port number)"
    )]
    Listen,
    #[error(
        "advertise address must be a non-zero IP address or network interface (with optional port \
         number)"
    )]
    Advertise,
    #[error(
        "default advertise address must be a non-zero IP address or network interface (without a \
         port number)"
    )]
    DefaultAdvertise,
    #[error(
        "data path address must be a non-zero IP address or network interface (without a port \
         number)"
    )]
    DataPath,
    #[error("interface {name} has more than one {family} address ({first} and {second})")]
    InterfaceAmbiguous { name: String, family: &'static str, first: String, second: String },
    #[error("interface {0} has no usable IPv4 or IPv6 address")]
    InterfaceEmpty(String),
    #[error("could not find the system's IP address")]
    NotFound,
    #[error(
        "could not choose an IP address to advertise since this system has multiple addresses on \
         {0}"
    )]
    Ambiguous(String),
    #[error(
        "must specify a listening address because the address to advertise is not recognized as a \
         system address, and a system's IP address to use could not be uniquely identified"
    )]
    MustListen,
    #[error("listen address {0} does not belong to this host; set another with --listen-addr")]
    ListenNotLocal(IpAddr),
    #[error("could not list the network interfaces: {0}")]
    System(String),
}

#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{ALREADY_IN_SWARM}")]
    AlreadyInSwarm,
    #[error("no manager of this swarm responds: {0}")]
    NoManager(swarm_rpc::RpcError),
    #[error(
        "this node is not connected to its swarm: {0}. The addresses are stored, and `swarm doctor` \
         shows how far the node is"
    )]
    NotConnected(String),
    /// This and the next two variants occur only with `--force-new-cluster` and `swarm reconnect`.
    #[error("This node is not part of a swarm")]
    NoSwarm,
    #[error(
        "This node is not a swarm manager. A new cluster can only be made of the state of a \
         manager."
    )]
    NotManager,
    #[error("{LOCKED}")]
    Locked,
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("{0}")]
    Spec(String),
    /// The address pools, the subnet size or the data path port are invalid.
    #[error("{0}")]
    Pool(String),
    #[error("error updating cluster settings: rpc error: code = InvalidArgument desc = {0}")]
    Settings(String),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFeature),
    /// The manager did not become ready.
    #[error("swarm component could not be started: {0}")]
    Manager(String),
    #[error("could not save this node's state: {0}")]
    State(String),
    #[error("the operation was interrupted because {0}")]
    Interrupted(&'static str),
}

/// Every error except [`JoinError::Timeout`] rolls the attempt back.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{ALREADY_IN_SWARM}")]
    AlreadyInSwarm,
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("at least 1 RemoteAddr is required to join")]
    NoRemote,
    /// The token is malformed or belongs to another cluster.
    #[error("{0}")]
    Token(String),
    /// Carries the manager's HTTP status and message.
    #[error("{message}")]
    Refused { status: u16, message: String },
    #[error(
        "rpc error: code = Unavailable desc = connection error: desc = \"transport: Error while \
         dialing {0}\""
    )]
    Unavailable(String),
    /// The remote server is not a swarm manager.
    #[error("{0}")]
    NotManager(String),
    #[error(
        "the manager is too old for this host of release {current}: upgrade the swarm to release \
         {oldest} first",
        current = swarm_types::Release::CURRENT,
        oldest = swarm_types::Release::OLDEST_PEER
    )]
    OutdatedManager,
    #[error(transparent)]
    Clock(#[from] ClockFault),
    #[error("{JOIN_TIMEOUT}")]
    Timeout,
    #[error("could not save this node's state: {0}")]
    State(String),
    #[error("the operation was interrupted because {0}")]
    Interrupted(&'static str),
}

#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    /// Carries the manager's HTTP status and message.
    #[error("{message}")]
    Refused { status: u16, message: String },
    #[error("the manager of this node does not respond: {0}")]
    Unavailable(String),
    #[error("the manager accepted the key and then exited; unlock it again after the repair: {0}")]
    Exited(String),
}

/// `force` overrides `Manager`, `Locked` and `Containers`.
#[derive(Debug, thiserror::Error)]
pub enum LeaveError {
    #[error("This node is not part of a swarm")]
    NoSwarm,
    /// The host is a manager. The text explains the effect on the quorum.
    #[error("{0}")]
    Manager(String),
    #[error(
        "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this \
         message."
    )]
    Locked,
    /// The node stays a member.
    #[error("could not remove the containers of this node's tasks: {0}")]
    Containers(String),
    /// The result of `Containers` with `force`.
    #[error(
        "this node has left the swarm, but could not remove the containers of its tasks: {0}. \
         They may still run: remove them with `docker rm --force`"
    )]
    LeftWithContainers(String),
    /// Another leave resumes the removal.
    #[error("could not remove this node's state: {0}")]
    State(String),
    #[error("the agent is stopping")]
    Stopping,
}

/// The texts are Docker's.
pub const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be \
    used. Please use \"docker swarm unlock\" to unlock it.";
const ALREADY_IN_SWARM: &str = "This node is already part of a swarm. Use \"docker swarm leave\" \
    to leave this swarm and join another one.";
const JOIN_TIMEOUT: &str = "Timeout was reached before node joined. The attempt to join the swarm \
    will continue in the background. Use the \"docker info\" command to see the current swarm \
    status of your node.";
