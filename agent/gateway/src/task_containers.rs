//! Shows the container of a task as Docker Swarm does. Hides the agent's mounts and labels, and
//! adds the ports that the agent publishes.

use serde_json::{Value, json};
use swarm_host::task_labels::{
    LABEL_CREATOR, LABEL_FIRST_START, LABEL_IMAGE, LABEL_NETWORKS, LABEL_PORTS,
    LABEL_RESTRICTED_BINDS, LABEL_SCRATCH_VOLUMES, LABEL_STACK, LABEL_TASK_ID, parse_ports,
};
use swarm_network::RESOLV_CONF;
use swarm_protocol::images::ImageName;
use swarm_types::PortConfig;

const ANY_ADDRESS: &str = "0.0.0.0";

pub(super) fn is_task(summary: &Value) -> bool {
    summary["Labels"][LABEL_TASK_ID].as_str().is_some_and(|id| !id.is_empty())
}

/// Edits one entry of a container list.
pub(super) fn edit_summary(summary: &mut Value) {
    let task = summary["Labels"][LABEL_TASK_ID].clone();
    hide_agent_mounts(summary, &task);
    show_requested_image(summary);

    let published = take_agent_labels(summary.get_mut("Labels"));
    let is_running = summary["State"] == "running" || summary["State"] == "paused";
    if !is_running || published.is_empty() {
        return;
    }
    let Some(ports) = summary.get_mut("Ports") else { return };

    let mut listed = ports.as_array().cloned().unwrap_or_default();
    for PortConfig { target_port, published_port, protocol, .. } in published {
        listed.retain(|port| *port != json!({"PrivatePort": target_port, "Type": protocol}));
        listed.push(json!({
            "IP": ANY_ADDRESS,
            "PrivatePort": target_port,
            "PublicPort": published_port,
            "Type": protocol,
        }));
    }
    *ports = listed.into();
}

pub(super) fn edit_inspection(container: &mut Value) {
    let task = container["Config"]["Labels"][LABEL_TASK_ID].clone();
    hide_agent_mounts(container, &task);
    if let Some(config) = container.get_mut("Config") {
        show_requested_image(config);
    }

    if let Some(host) = container.get_mut("HostConfig") {
        hide_agent_mounts(host, &task);
        if let Some(host) = host.as_object_mut() {
            host.retain(|name, value| name != "Mounts" || *value != json!([]));
        }
    }

    for port in take_agent_labels(container.pointer_mut("/Config/Labels")) {
        add_binding(container.pointer_mut("/HostConfig/PortBindings"), &port, "");
        if container["State"]["Running"] == true {
            add_binding(container.pointer_mut("/NetworkSettings/Ports"), &port, ANY_ADDRESS);
        }
    }
}

pub(super) fn edit_event(event: &mut Value) {
    if let Some(attributes) = event.pointer_mut("/Actor/Attributes").and_then(Value::as_object_mut)
        && let Some(requested) = attributes.remove(LABEL_IMAGE)
        && is_copy_of(attributes.get("image"), &requested)
    {
        attributes.insert("image".to_owned(), requested.clone());
        if let Some(from) = event.get_mut("from") {
            *from = requested;
        }
    }

    take_agent_labels(event.pointer_mut("/Actor/Attributes"));
}

fn show_requested_image(container: &mut Value) {
    let requested = container
        .get_mut("Labels")
        .and_then(Value::as_object_mut)
        .and_then(|labels| labels.remove(LABEL_IMAGE));

    if let Some(requested) = requested
        && is_copy_of(container.get("Image"), &requested)
    {
        container["Image"] = requested;
    }
}

/// Whether the agent has chosen the reference. A container of a committed image inherits the label,
/// but not the reference.
fn is_copy_of(reference: Option<&Value>, requested: &Value) -> bool {
    let reference = reference.and_then(Value::as_str).unwrap_or_default();
    if ImageName::from_agent_tag(reference).is_some() {
        return true;
    }

    let Some(requested) = requested.as_str().and_then(ImageName::parse) else { return false };
    let Some(digest) = requested.digest() else { return false };

    let is_with_id =
        |used: ImageName| used.digest().is_some() && used.repository() == requested.repository();
    digest == reference || ImageName::parse(reference).is_some_and(is_with_id)
}

/// Returns the ports that the agent publishes.
fn take_agent_labels(labels: Option<&mut Value>) -> Vec<PortConfig> {
    let Some(labels) =
        labels.and_then(Value::as_object_mut).filter(|labels| labels.contains_key(LABEL_TASK_ID))
    else {
        return Vec::new();
    };

    labels.remove(LABEL_CREATOR);
    labels.remove(LABEL_FIRST_START);
    labels.remove(LABEL_SCRATCH_VOLUMES);
    labels.remove(LABEL_NETWORKS);
    labels.remove(LABEL_RESTRICTED_BINDS);
    labels.remove(LABEL_STACK);

    // A container of a committed task inherits the label of the ports, but not the ports.
    match labels.remove(LABEL_PORTS) {
        Some(ports) if labels[LABEL_TASK_ID] != "" => {
            parse_ports(ports.as_str().unwrap_or_default()).collect()
        }
        _ => Vec::new(),
    }
}

/// Backup tools would copy the secrets with the other mounts. The state directory is not compared,
/// because agents can share an engine.
fn hide_agent_mounts(parent: &mut Value, task: &Value) {
    let Some(mounts) = parent.get_mut("Mounts").and_then(Value::as_array_mut) else { return };

    mounts.retain(|mount| {
        let source = mount["Source"].as_str().unwrap_or_default();
        let segments: Vec<_> = source.split('/').collect();
        match segments[..] {
            [.., "files", directory, _] | [.., "files", directory, _, _] if *task == directory => {
                false
            }
            [.., "resolvers", name]
                if name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-') =>
            {
                mount["Destination"] != RESOLV_CONF && mount["Target"] != RESOLV_CONF
            }
            _ => true,
        }
    });
}

fn add_binding(port_map: Option<&mut Value>, port: &PortConfig, address: &str) {
    let Some(port_map) = port_map.filter(|map| map.is_object() || map.is_null()) else { return };

    let binding = json!({"HostIp": address, "HostPort": port.published_port.to_string()});
    match &mut port_map[format!("{}/{}", port.target_port, port.protocol)] {
        Value::Array(bindings) => bindings.push(binding),
        unbound => *unbound = json!([binding]),
    }
}
