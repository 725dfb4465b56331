//! Adds the devices and the privileges of a task to the body of `POST /containers/create`. Performs
//! no I/O.

use swarm_engine::models::{ContainerCreateBody, DeviceMapping, DeviceRequest};
use swarm_types::host_access::{CUSTOM_SECCOMP, HostSettings};

/// The docker CLI translates this option itself, and the engine rejects it.
const UNCONFINED_PATHS: &str = "systempaths=unconfined";

/// Ignores `settings.gpus`, because the scheduler has turned them into CDI devices.
pub(super) fn add_host_settings(body: &mut ContainerCreateBody, settings: &HostSettings) {
    let HostSettings {
        paths,
        cdi_devices,
        gpus: _,
        cgroup_rules,
        privileged,
        shm_bytes,
        pid,
        ipc,
        userns,
        runtime,
        security_options,
    } = settings;
    let host = body.host_config.get_or_insert_default();

    for device in paths {
        host.devices.get_or_insert_default().push(DeviceMapping {
            path_on_host: Some(device.source.clone()),
            path_in_container: Some(device.target.clone()),
            cgroup_permissions: Some(device.permissions.clone()),
        });
    }
    if !cdi_devices.is_empty() {
        let device_ids = Some(cdi_devices.iter().cloned().collect());
        host.device_requests = Some(vec![DeviceRequest {
            driver: Some("cdi".to_owned()),
            device_ids,
            ..DeviceRequest::default()
        }]);
    }
    host.device_cgroup_rules =
        if cgroup_rules.is_empty() { None } else { Some(cgroup_rules.clone()) };

    host.privileged = privileged.then_some(true);
    host.shm_size = *shm_bytes;
    host.runtime.clone_from(runtime);
    host.pid_mode = pid.map(str::to_owned);
    host.ipc_mode = ipc.map(str::to_owned);
    host.userns_mode = userns.map(str::to_owned);

    for option in security_options {
        if option == UNCONFINED_PATHS {
            host.masked_paths = Some(Vec::new());
            host.readonly_paths = Some(Vec::new());
        } else if option != CUSTOM_SECCOMP {
            host.security_opt.get_or_insert_default().push(option.clone());
        }
    }

    // CUDA images set this variable to `all`, and NVIDIA's runtime would then add the GPUs of other
    // tasks.
    if cdi_devices.iter().any(|name| name.starts_with("nvidia.com/gpu=")) {
        let env = body.env.get_or_insert_default();
        env.retain(|entry| entry.split('=').next() != Some("NVIDIA_VISIBLE_DEVICES"));
        env.push("NVIDIA_VISIBLE_DEVICES=void".to_owned());
    }
}
