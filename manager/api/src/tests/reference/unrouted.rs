//! Declares the endpoints without a row in the manager's tables: those of the agent, and the login,
//! which precedes authentication.

use crate::endpoints::declare_endpoints;
use swarm_types::{access::Right, backups::ClusterRestore};

declare_endpoints! {
    UNROUTED: Unrouted;
    /// Turn a link into a session. Only the API port serves it, without a credential. Later
    /// requests need the cookie, and the key in `X-Swarm-Session-Key`. A WebSocket offers the
    /// subprotocols `swarm` and `key.KEY` instead. The login, writes and WebSockets need a matching
    /// `Origin`.
    /// - 200: The key. `Set-Cookie` has the cookie.
    row("POST", "/swarm/session", Right::Read) => log_in_browser(SessionCreate) -> 200 SessionKey;
    /// List the providers at which people log in. Only the API port serves it, without a
    /// credential.
    row("GET", "/swarm/sso/login", Right::Read) => list_sso_choices() -> 200 Vec<String>;
    /// Start the login of a person. Only the API port serves it, without a credential.
    /// - 502: The provider is unavailable.
    row("POST", "/swarm/sso/start", Right::Read) => start_sso_login(SsoTarget) -> 200 SsoAuthorization;
    /// Exchange a code or the token of a job for a credential. Only the API port serves it, without
    /// a credential. A refusal has status 401, and names the claim that has failed.
    /// - 502: The provider is unavailable.
    row("POST", "/swarm/sso/login", Right::Read) => finish_sso_login(SsoLoginRequest) -> 200 SsoLogin;
    /// Start the cluster of a backup, with this host as its only manager. The host must not be in a
    /// swarm. The agent reads the whole body first, so a broken upload changes nothing. The
    /// response comes when the manager is ready. An empty parameter has its default. The body is
    /// the stream of `POST /swarm/backup`, not the encrypted file of `swarm backup`.
    /// - `ListenAddr`: The address or interface to listen on, with an optional port. The default is
    ///   `0.0.0.0:2377`.
    /// - `AdvertiseAddr`: The address, interface or host name that other nodes connect to, with an
    ///   optional port. The default is detected.
    /// - `DataPathAddr`: The address or interface for VXLAN. The default is the advertised address.
    /// - `Availability`: The availability of this node. The default is `active`.
    /// - `HostsGone` (boolean): Counts the nodes of the backup as down, without a wait for them.
    /// - 200: The id of this node.
    /// - 400: The body is not a backup, a newer version wrote it, or a parameter is invalid.
    /// - 413: The body is larger than 16 GiB.
    /// - 500: The manager did not start with this backup, or the agent could not save its state.
    /// - 503: This host or its dockerd is already in a swarm, or the operation was interrupted.
    row("POST", "/swarm/restore", Right::Cluster) => restore(Binary) -> 200 NodeId;
    /// Start the cluster of the newest backup in a target, with its volumes and images. The host
    /// must not be in a swarm. The response comes when the manager is ready. The volumes return
    /// afterwards, as moves.
    /// - `ListenAddr`: The address or interface to listen on, with an optional port. The default is
    ///   `0.0.0.0:2377`.
    /// - `AdvertiseAddr`: The address, interface or host name that other nodes connect to, with an
    ///   optional port. The default is detected.
    /// - `DataPathAddr`: The address or interface for VXLAN. The default is the advertised address.
    /// - `Availability`: The availability of this node. The default is `active`.
    /// - `HostsGone` (boolean): Counts the nodes of the backup as down, without a wait for them.
    /// - 200: The id of this node.
    /// - 400: The request is invalid, the key is wrong, or the target has no intact backup.
    /// - 500: The manager did not start with this backup, or the agent could not save its state.
    /// - 502: The target did not respond.
    /// - 503: This host or its dockerd is already in a swarm, or the operation was interrupted.
    row("POST", "/swarm/restore/target", Right::Cluster) => restore_from_target(ClusterRestore) -> 200 NodeId;
    /// Change the addresses of this node, or the manager that it contacts. Serves
    /// `swarm reconnect`. The node keeps its id and its tasks. It reads `ListenAddr`,
    /// `AdvertiseAddr`, `DataPathAddr` and the first of `RemoteAddrs`. An empty one keeps its value.
    /// An error changes nothing, unless it comes from the wait for the connection.
    /// - 200: The addresses are stored, and the node is connected. The body is empty.
    /// - 400: The body or an address is invalid.
    /// - 413: The body is larger than 4 MiB.
    /// - 500: The agent could not save its state.
    /// - 503: This node is in no swarm or is locked, or no manager of its swarm responds at the
    ///   remote address. Or the addresses are stored, but the node is refused as a copy, or is not
    ///   connected after 60 s.
    row("POST", "/swarm/reconnect", Right::Cluster) => reconnect(JoinRequest) -> 200;
}

pub(crate) struct Unrouted {
    method: &'static str,
    path: &'static str,
    right: Right,
}

const fn row(method: &'static str, path: &'static str, right: Right) -> Unrouted {
    Unrouted { method, path, right }
}
