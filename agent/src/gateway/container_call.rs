//! Recognizes the requests that may reach a container on another node.

use http::Method;
use swarm_types::NodeId;

/// The method, the path after `/containers/{name}/`, and the operation in the events. Monitors poll the requests without an operation, so
/// their events would evict all others.
const CONTAINER_CALLS: [(&str, &str, Option<&str>); 16] = [
    ("GET", "json", None),
    ("GET", "stats", None),
    ("POST", "wait", None),
    ("POST", "resize", None),
    ("HEAD", "archive", None),
    ("GET", "archive", Some("copy-from")),
    ("PUT", "archive", Some("copy-to")),
    ("GET", "logs", Some("logs")),
    ("GET", "top", Some("top")),
    ("POST", "exec", Some("exec")),
    ("POST", "attach", Some("attach")),
    ("CONNECT", "attach", Some("attach")),
    ("GET", "attach/ws", Some("attach")),
    ("POST", "restart", Some("restart")),
    ("POST", "kill", Some("kill")),
    ("POST", "stop", Some("stop")),
];
/// These reach other nodes only on the cluster socket, because scripts use them to set up or clean up one host.
const CLUSTER_SOCKET_CALLS: [(&str, &str, Option<&str>); 8] = [
    ("POST", "start", Some("start")),
    ("DELETE", "", Some("remove")),
    ("POST", "rename", Some("rename")),
    ("POST", "update", Some("update")),
    ("POST", "pause", Some("pause")),
    ("POST", "unpause", Some("unpause")),
    ("GET", "changes", Some("diff")),
    ("GET", "export", Some("export")),
];
/// The length of the id of an exec in the engine.
const ENGINE_ID_CHARS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ContainerCall<'a> {
    pub(super) name: &'a str,
    pub(super) action: &'static str,
    pub(super) operation: Option<&'static str>,
    pub(super) is_for_cluster_socket: bool,
}

impl<'a> ContainerCall<'a> {
    pub(super) fn of(method: &Method, path: &'a str) -> Option<Self> {
        // The engine shows names with a leading slash, and clients pass them back.
        let rest = path.strip_prefix("/containers/")?.trim_start_matches('/');
        let (name, given) = rest.split_once('/').unwrap_or((rest, ""));
        let calls = CONTAINER_CALLS.map(|call| (call, false)).into_iter().chain(CLUSTER_SOCKET_CALLS.map(|call| (call, true)));
        let mut calls = calls.filter(|((known, action, _), _)| *known == method.as_str() && *action == given && !name.is_empty());
        calls.next().map(|((_, action, operation), is_for_cluster_socket)| Self { name, action, operation, is_for_cluster_socket })
    }

    /// Returns the path of the same call for a container id.
    pub(super) fn path_for(&self, id: &str) -> String {
        format!("/containers/{id}/{}", self.action).trim_end_matches('/').to_owned()
    }
}

/// Splits `/exec/{id}/{action}`.
pub(super) fn split_exec_path(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("/exec/")?.split_once('/').filter(|(_, action)| ["start", "resize", "json"].contains(action))
}

/// Appends the node to the id of an exec, so that every manager can route it without a table. Some clients accept only hexadecimal ids.
pub(super) fn remote_exec_id(id: &str, node: NodeId) -> String {
    node.as_str().bytes().fold(id.to_owned(), |id, byte| format!("{id}{byte:02x}"))
}

/// Reverses [`remote_exec_id`]. Returns `None` for the id of a local exec.
pub(super) fn split_remote_exec_id(id: &str) -> Option<(&str, NodeId)> {
    let (id, node) = id.split_at_checked(ENGINE_ID_CHARS)?;
    let node = (0..node.len()).step_by(2).map(|at| u8::from_str_radix(node.get(at..at + 2)?, 16).ok().map(char::from));
    Some((id, NodeId::parse(&node.collect::<Option<String>>()?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_requests_reach_other_nodes() {
        let name = |method, path| ContainerCall::of(&method, path).filter(|call| !call.is_for_cluster_socket).map(|call| call.name);
        assert_eq!(name(Method::POST, "/containers/web.1/exec"), Some("web.1"));
        assert_eq!(name(Method::GET, "/containers//web/attach/ws"), Some("web"));
        for path in ["/containers/json", "/containers/web", "/containers/web/rename", "/containers/web/start", "/containers//json"] {
            assert_eq!([Method::GET, Method::POST, Method::DELETE].map(|method| name(method, path)), [None; 3], "{path}");
        }
    }

    #[test]
    fn the_id_of_a_remote_exec_names_its_node() {
        let (id, node) = ("a".repeat(ENGINE_ID_CHARS), NodeId::from_random([9; 16]));
        assert_eq!(split_remote_exec_id(&remote_exec_id(&id, node)), Some((id.as_str(), node)));
        for local in ["abc".to_owned(), id.clone(), format!("{id}1"), format!("{id}aé")] {
            assert_eq!(split_remote_exec_id(&local), None, "{local}");
        }
    }
}
