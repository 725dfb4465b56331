//! Marks each refusal of the engine that could quote the options of a log driver or a volume.
//!
//! For example, the engine refuses `syslog-address=tcp://me:hunter2@host:x` with `parse
//! "tcp://me:hunter2@host:x": invalid port`. After the mark, the managers hide that text from a
//! viewer, also where an update repeats it. A driver may decode, escape or cut a value, so the
//! request decides about the mark, and a search for the value would not do.
//!
//! The error also reaches the agent's log and the output of a deployment. So no reader gets a login
//! that is recognizable as one.

use super::{ContainerConfig, ExecutorError, TaskError};
use swarm_types::{
    CauseKind, Driver, Mount, TaskSpec, access::OPTION_QUOTE, private_values::hide_logins,
};

/// Takes the response to the creation of a container or of its volume, which checks all options.
pub(super) fn mark_creation(error: ExecutorError, config: &ContainerConfig) -> ExecutorError {
    let mut drivers = config.log_driver.iter().chain(list_volume_drivers(&config.spec.mounts));
    let has_options = drivers.any(|driver| !driver.options.is_empty());

    match error {
        ExecutorError::Rejected(text) if has_options => ExecutorError::Rejected(mark(&text)),
        error => error,
    }
}

/// Takes the error of a start. A log driver and a local volume then fail with fixed words of the
/// engine, which the managers know. A volume plugin has its own.
pub(crate) fn mark_start(error: TaskError, template: &TaskSpec) -> TaskError {
    let mounts = template.container_spec.as_ref().map_or(&[][..], |container| &container.mounts);
    let has_plugin_options = list_volume_drivers(mounts)
        .any(|driver| driver.is_volume_plugin() && !driver.options.is_empty());

    if has_plugin_options { TaskError { text: mark(&error.text), ..error } } else { error }
}

/// Takes any error that ends a task. The engine keeps the error of a start with the container, and
/// an agent that has restarted meanwhile reads it as the detail of an exit.
pub(crate) fn mark_exit(mut error: TaskError, template: &TaskSpec) -> TaskError {
    error.text = hide_logins(&error.text);
    if let CauseKind::Exit { detail, .. } = &mut error.kind {
        *detail = hide_logins(detail);
    }

    match &error.kind {
        CauseKind::Exit { detail, .. } if !detail.is_empty() => mark_start(error, template),
        _ => error,
    }
}

fn list_volume_drivers(mounts: &[Mount]) -> impl Iterator<Item = &Driver> {
    mounts.iter().filter_map(|mount| mount.volume_options.as_ref()?.driver_config.as_ref())
}

fn mark(text: &str) -> String {
    format!("{OPTION_QUOTE}: {text}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn template_with_volume(driver: &str) -> TaskSpec {
        let options = json!({"DriverConfig": {"Name": driver, "Options": {"key": "abc"}}});
        let template = json!({"ContainerSpec": {"Mounts": [{"VolumeOptions": options}]}});
        serde_json::from_value(template).unwrap()
    }

    #[test]
    fn only_the_options_of_a_plugin_mark_a_failed_start() {
        for (driver, is_marked) in [("sshfs", true), ("local", false), ("", false)] {
            let refusal = TaskError::other("no access with abc".into());

            let error = mark_start(refusal, &template_with_volume(driver));

            assert_eq!(error.text.starts_with(OPTION_QUOTE), is_marked, "{driver}");
        }
    }

    #[test]
    fn the_error_that_ends_a_task_has_no_login() {
        let detail = "dial tcp://me:hunter2@host failed";
        let kind = CauseKind::Exit { code: 128, detail: detail.into() };
        let exit = TaskError { kind, text: format!("exit: {detail}") };

        let error = mark_exit(exit, &TaskSpec::default());

        assert_eq!(error.text, "exit: dial tcp://<redacted>@host failed");
        assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
    }

    #[test]
    fn only_an_exit_with_a_text_of_the_engine_is_marked() {
        for (detail, is_marked) in [("no access with abc", true), ("", false)] {
            let kind = CauseKind::Exit { code: 128, detail: detail.into() };
            let exit = TaskError { kind, text: format!("exit: {detail}") };

            let error = mark_exit(exit, &template_with_volume("sshfs"));

            assert_eq!(error.text.starts_with(OPTION_QUOTE), is_marked, "{detail}");
        }
    }
}
