//! Converts the keys for devices and privileges into labels. A key whose option the caller does not
//! allow has no effect, and `ignored_keys` decides between a warning and an error.

use super::context::StackContext;
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::host_access::{CUSTOM_SECCOMP, HostOption, format_shm_size, seccomp_file};
use swarm_types::{SeccompOpts, ServiceSpec};

const RESERVED_DEVICES: &str = "deploy.resources.reservations.devices";
const KEYS: [(&str, HostOption); 10] = [
    ("device_cgroup_rules", HostOption::DeviceCgroupRule),
    ("devices", HostOption::Device),
    ("gpus", HostOption::Gpus),
    ("ipc", HostOption::Ipc),
    ("pid", HostOption::Pid),
    ("privileged", HostOption::Privileged),
    ("runtime", HostOption::Runtime),
    ("security_opt", HostOption::SecurityOpt),
    ("shm_size", HostOption::ShmSize),
    ("userns_mode", HostOption::Userns),
];

/// A key of a service, or one of its requests for devices.
pub(super) struct HostKey<'a> {
    name: &'static str,
    option: HostOption,
    node: Node<'a>,
}

/// Validates nothing, because an ignored key may have any value.
pub(super) fn find_keys<'a>(service: &Node<'a>) -> Vec<HostKey<'a>> {
    let mut keys = Vec::new();
    for (name, option) in KEYS.into_iter().chain([(RESERVED_DEVICES, HostOption::Gpus)]) {
        let Some(node) = name.split('.').try_fold(service.clone(), |node, key| node.get(key))
        else {
            continue;
        };

        match option {
            // `pid: service:db` asks for the namespace of a service, not for that of the host.
            HostOption::Pid | HostOption::Ipc
                if node.value.as_str().is_some_and(|mode| mode.starts_with("service:")) => {}
            HostOption::Gpus => {
                for node in node.items().unwrap_or_else(|_| vec![node]) {
                    let is_cdi = node.value["driver"].as_str() == Some("cdi");
                    let option = if is_cdi { HostOption::Device } else { option };
                    keys.push(HostKey { name, option, node });
                }
            }
            _ => keys.push(HostKey { name, option, node }),
        }
    }
    keys
}

/// Omits the keys that need no host access with `--compose`.
fn find_guarded_keys<'a>(context: &StackContext<'_>, service: &Node<'a>) -> Vec<HostKey<'a>> {
    find_keys(service)
        .into_iter()
        .filter(|key| !super::compose_keys::converts(context, service, key.name))
        .collect()
}

/// Whether this module converts or reports the service's key.
pub(super) fn has_key(service: &Node<'_>, name: &str) -> bool {
    find_keys(service).iter().any(|key| key.name == name)
}

/// Returns the names of the service's keys that the caller does not allow.
pub(super) fn ignored_keys(context: &StackContext<'_>, service: &Node<'_>) -> Vec<String> {
    find_ignored_keys(context, service).iter().map(|key| key.name.to_owned()).collect()
}

/// Returns the line that says what the ignored keys of all services need.
pub(super) fn explain_ignored_keys(context: &StackContext<'_>) -> Option<String> {
    let keys = context
        .section("services")
        .values()
        .flat_map(|service| find_ignored_keys(context, service));
    let (names, grants): (BTreeSet<_>, BTreeSet<_>) =
        keys.map(|key| (key.name, format!("--host-option {}", key.option))).unzip();
    if names.is_empty() {
        return None;
    }

    let names = Vec::from_iter(names).join(", ");
    let grants = Vec::from_iter(grants).join(" ");
    Some(format!(
        "{names}: Effective after `swarm update --host-access=on`, for an admin or a stack with \
         the grant `{grants}`."
    ))
}

fn find_ignored_keys<'a>(context: &StackContext<'_>, service: &Node<'a>) -> Vec<HostKey<'a>> {
    let mut keys = find_guarded_keys(context, service);
    keys.retain(|key| !context.project.host_options.contains(&key.option));
    keys
}

pub(super) fn apply_keys(
    context: &StackContext<'_>,
    service: &Node<'_>,
    spec: &mut ServiceSpec,
) -> Result<()> {
    let mut labels: BTreeMap<HostOption, Vec<String>> = BTreeMap::new();
    for key in find_guarded_keys(context, service) {
        let HostKey { option, node, .. } = &key;
        // `ignored_keys` reports a key that the caller does not allow.
        if !context.project.host_options.contains(option) {
            continue;
        }

        for mut value in read_values(&key)?.into_iter().filter(|value| !value.is_empty()) {
            // The profile travels in the spec, and the label only says that there is one.
            if *option == HostOption::SecurityOpt
                && let Some(file) = seccomp_file(&value)
            {
                let path = context.project.path(file);
                let profile = (context.load_options.read)(&path)
                    .map_err(|error| ComposeError::Unreadable { path, reason: error.reason })?;
                let seccomp = SeccompOpts::custom(swarm_text::decode_lossy(&profile).as_bytes())
                    .ok_or_else(|| node.invalid(format!("names {file}, which is not JSON")))?;
                let container = spec.task_template.container_spec.get_or_insert_default();
                container.privileges.get_or_insert_default().seccomp = Some(seccomp);
                CUSTOM_SECCOMP.clone_into(&mut value);
            }

            if !option.accepts(&value) {
                return Err(node.invalid(format!("must be {}", option.expected())));
            } else if spec.labels.contains_key(option.label()) {
                return Err(node.invalid(format!("conflicts with the label {}", option.label())));
            } else if *option == HostOption::Gpus && labels.contains_key(option) {
                return Err(node.invalid("must be the only request for GPUs"));
            } else {
                labels.entry(*option).or_default().push(value);
            }
        }
    }

    spec.labels.extend(
        labels.into_iter().map(|(option, values)| (option.label().to_owned(), values.join(","))),
    );
    Ok(())
}

fn read_values(HostKey { name, option, node }: &HostKey<'_>) -> Result<Vec<String>> {
    Ok(match option {
        HostOption::Device if *name == "devices" => {
            node.items()?.iter().map(read_device).collect::<Result<_>>()?
        }
        HostOption::Device => {
            node.check_keys(&["capabilities", "driver", "device_ids"])?;
            node.get("device_ids").ok_or_else(|| node.invalid("must have device_ids"))?.texts()?
        }
        HostOption::Gpus if node.value.is_mapping() => vec![read_gpu_request(node)?],
        HostOption::DeviceCgroupRule | HostOption::SecurityOpt => node.texts()?,
        HostOption::Privileged if node.boolean()? => vec!["true".to_owned()],
        HostOption::Privileged => Vec::new(),
        HostOption::ShmSize => vec![format_shm_size(node.bytes()?)],
        HostOption::Gpus
        | HostOption::Ipc
        | HostOption::Pid
        | HostOption::Runtime
        | HostOption::Userns => vec![node.text()?],
    })
}

fn read_device(node: &Node<'_>) -> Result<String> {
    const PARTS: [&str; 3] = ["source", "target", "permissions"];
    if !node.value.is_mapping() {
        return node.text();
    }

    node.check_keys(&PARTS)?;
    let source = node.get("source").ok_or_else(|| node.invalid("must have a source"))?.text()?;
    // `docker compose config` writes all three parts for a CDI device too.
    if !source.starts_with('/') {
        return Ok(source);
    }

    let parts = PARTS.iter().filter_map(|part| node.get(part)).map(|part| part.text());
    Ok(parts.collect::<Result<Vec<_>>>()?.join(":"))
}

/// As in Compose, a request without a count and without ids takes all GPUs.
fn read_gpu_request(node: &Node<'_>) -> Result<String> {
    node.check_keys(&["capabilities", "driver", "count", "device_ids"])?;
    let driver = node.get("driver").map(|driver| driver.text()).transpose()?;
    if driver.is_none()
        && let Some(capabilities) = node.get("capabilities")
        && !capabilities.texts()?.iter().any(|name| name == "gpu")
    {
        return Err(capabilities
            .invalid("must include gpu; other devices need `driver: cdi` and device_ids"));
    }

    let selection = match (node.get("count"), node.get("device_ids")) {
        (Some(_), Some(_)) => return Err(node.invalid("must not have both count and device_ids")),
        (Some(count), None) => count.text()?,
        (None, Some(ids)) => format!("device={}", ids.texts()?.join(",")),
        (None, None) => "all".to_owned(),
    };
    Ok(selection + &driver.map(|driver| format!(",driver={driver}")).unwrap_or_default())
}
