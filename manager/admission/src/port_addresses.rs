//! Derives the addresses at which users reach the API port and the web UI.

use swarm_state::State;
use swarm_store::Store;

/// Returns the preferred address of the web UI as the start of a URL, or `None` while the API port
/// is off.
pub fn ui_origin(store: &Store) -> Option<String> {
    let state = store.state();
    state.api_port()?;

    proxy_address(&state)
        .or_else(|| port_addresses(store).into_iter().next())
        .map(|address| format!("https://{address}"))
}

/// Returns each `https://HOST[:PORT]` at which a client can log in, the preferred one first.
pub fn login_urls(store: &Store) -> Vec<String> {
    let addresses = proxy_address(&store.state()).into_iter().chain(port_addresses(store));
    addresses.map(|address| format!("https://{}", address.trim_end_matches(":443"))).collect()
}

pub fn proxy_address(state: &State) -> Option<String> {
    let host = state.ui_host()?;
    let port = state.proxy()?.https_port;
    Some(if port == 443 { host.to_owned() } else { format!("{host}:{port}") })
}

/// Returns the `host:port` of each way to the API port, the preferred one first.
pub fn port_addresses(store: &Store) -> Vec<String> {
    let api = store
        .state()
        .cluster()
        .and_then(|cluster| cluster.api.spec.api.clone())
        .unwrap_or_default();
    let mut peers = store.peers();
    peers.sort_by_key(|peer| !peer.leader);

    let hosts =
        api.hosts.iter().map(String::as_str).chain(peers.iter().map(|peer| host_of(&peer.addr)));
    hosts.map(|host| join_host_port(host, api.port)).collect()
}

pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the host of `host:port` or `[host]:port`.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
