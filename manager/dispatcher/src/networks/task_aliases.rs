//! Computes the DNS names of a task besides its container name.

use crate::restrictions::resolvable_names;
use swarm_state::{State, Task};
use swarm_template::{Functions, Limits, Struct, Value};
use swarm_types::{SharedSpec, TaskState, access::stack_of, deploy::COMPOSE_LABEL};

/// The length of Docker's short container id, which is also the default host name.
const SHORT_ID_CHARACTERS: usize = 12;

/// No query asks for a longer name, and each endpoint of the task would carry it.
const DNS_NAME_BYTES_MAX: usize = 254;

/// The template of a host name may process longer labels.
const LIMITS: Limits = Limits { steps_max: 10_000, bytes_max: 1 << 14, depth_max: 100 };

/// Returns the short container id, the host name from the spec, and Compose's name.
pub(crate) fn task_aliases(
    state: &State,
    task: &Task,
    spec: &SharedSpec,
    guest: Option<&str>,
) -> Vec<String> {
    if !may_have_started(task) {
        return Vec::new();
    }

    let host_name =
        spec.template.container_spec.as_ref().map(|container| container.hostname.as_str());
    let host_name = host_name
        .filter(|name| !name.is_empty())
        .and_then(|name| expand_host_name(name, state, task, spec));
    let host_name = host_name.filter(|name| name.len() <= DNS_NAME_BYTES_MAX);
    let compose_name = compose_name(state, task, spec);

    short_id(task)
        .map(str::to_owned)
        .into_iter()
        .chain(resolvable_names(guest, host_name.iter().chain(&compose_name)))
        .collect()
}

/// Whether this change of a task changes its aliases. Most starts then need no message to the
/// other nodes.
pub(super) fn changes_aliases(state: &State, old: &Task, new: &Task) -> bool {
    if may_have_started(old) == may_have_started(new) && short_id(old) == short_id(new) {
        return false;
    }

    state.spec(new.spec).is_some_and(|spec| {
        task_aliases(state, old, spec, None) != task_aliases(state, new, spec, None)
    })
}

/// The permission counts, because the process looks its peers up before any report arrives. A task
/// that is only prepared may have a provisional address.
fn may_have_started(task: &Task) -> bool {
    let may_start = task.desired_state > TaskState::Ready && task.desired_state.is_desired();
    may_start || task.status.state >= TaskState::Starting
}

/// Returns the name that Compose gives to the container, such as `shop-db-1`.
fn compose_name(state: &State, task: &Task, spec: &SharedSpec) -> Option<String> {
    let labels = state.task_owner_labels(task)?;
    if task.slot == 0 || !labels.contains_key(COMPOSE_LABEL) {
        return None;
    }

    let stack = stack_of(labels)?;
    let key = spec.service_name.strip_prefix(stack)?.strip_prefix('_')?;
    Some(format!("{stack}-{key}-{}", task.slot))
}

/// Returns `None` until the node has reported the start and the id. Any other text would let the
/// node choose a DNS name.
fn short_id(task: &Task) -> Option<&str> {
    if task.status.state < TaskState::Starting {
        return None;
    }

    task.status
        .container_status
        .as_ref()?
        .container_id
        .get(..SHORT_ID_CHARACTERS)
        .filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Expands a host name template exactly as the agent's executor does. Returns `None` on failure;
/// the agent then rejects the task.
fn expand_host_name(name: &str, state: &State, task: &Task, spec: &SharedSpec) -> Option<String> {
    if !name.contains("{{") {
        return Some(name.to_owned()); // Nearly every one; parsing it would give the same.
    }

    let node = state.node(task.node_id?)?;
    let description = &node.api.description;

    let labels = Value::string_map(
        spec.service_labels.iter().map(|(key, value)| (key.as_str(), value.as_str())),
    );
    let service = Struct::new("struct { ID string; Name string; Labels map[string]string }")
        .field("ID", spec.service_id.map(|id| id.to_string()).unwrap_or_default().as_str())
        .field("Name", spec.service_name.as_str())
        .field("Labels", labels);

    let platform = Struct::new("template.Platform")
        .field("Architecture", description.platform.architecture.as_str())
        .field("OS", description.platform.os.as_str());
    let host = Struct::new("struct { ID string; Hostname string; Platform template.Platform }")
        .field("ID", node.id().as_str())
        .field("Hostname", description.hostname.as_str())
        .field("Platform", platform);

    let slot = if task.slot == 0 { node.id().to_string() } else { task.slot.to_string() };
    let task_fields = Struct::new("struct { ID string; Name string; Slot string }")
        .field("ID", task.id.as_str())
        .field("Name", task.full_name(spec).as_str())
        .field("Slot", slot.as_str());

    let data = Struct::new("template.Context")
        .field("Service", service)
        .field("Node", host)
        .field("Task", task_fields);
    let template = swarm_template::service_template(name, &Functions::new()).ok()?;
    template.limits(LIMITS).render(&data.into()).ok().filter(|name| !name.is_empty())
}
