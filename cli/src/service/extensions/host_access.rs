//! The flags of `docker run` for devices and privileges. On an update a flag replaces the stored
//! value, and an empty one removes it.

use super::label::merge_label;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::service::environment::open_error;
use swarm_files::beneath::read_input_text;
use swarm_types::host_access::{CUSTOM_SECCOMP, HostOption, format_shm_size, seccomp_file};
use swarm_types::{Labels, SeccompOpts, ServiceSpec};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(super) struct HostAccessFlags {
    /// Give each task a device of its host, by path or CDI name; replaces the list, "" clears it
    #[arg(long, value_name = "list")]
    device: Vec<String>,
    /// Add a rule to the cgroup's list of allowed devices; replaces the list, "" clears it
    #[arg(long, value_name = "list")]
    device_cgroup_rule: Vec<String>,
    /// GPUs that each task gets for itself ("all", a number, "device=0,1")
    #[arg(long, value_name = "gpu-request")]
    gpus: Option<String>,
    /// IPC mode ("host", "private", "shareable", "none")
    #[arg(long, value_name = "string")]
    ipc: Option<String>,
    /// PID namespace ("host")
    #[arg(long, value_name = "string")]
    pid: Option<String>,
    /// Give the tasks all capabilities and devices of their hosts
    #[arg(long, boolean_flag())]
    privileged: Option<bool>,
    /// OCI runtime of the containers
    #[arg(long, value_name = "string")]
    runtime: Option<String>,
    /// Security options; replaces the list, "" clears it
    #[arg(long, value_name = "list")]
    security_opt: Vec<String>,
    /// Size of /dev/shm
    #[arg(long, value_name = "bytes", value_parser = parse_shm_size)]
    shm_size: Option<String>,
    /// User namespace ("host")
    #[arg(long, value_name = "string")]
    userns: Option<String>,
}

impl HostAccessFlags {
    pub(super) fn merge(&self, spec: &mut ServiceSpec) -> CliResult {
        let join =
            |values: &[String]| if values.is_empty() { None } else { Some(values.join(",")) };
        let privileged = self.privileged.map(|is_set| if is_set { "true" } else { "" });
        let options = [
            (HostOption::Device, join(&self.device)),
            (HostOption::DeviceCgroupRule, join(&self.device_cgroup_rule)),
            (HostOption::Gpus, self.gpus.clone()),
            (HostOption::Ipc, self.ipc.clone()),
            (HostOption::Pid, self.pid.clone()),
            (HostOption::Privileged, privileged.map(str::to_owned)),
            (HostOption::Runtime, self.runtime.clone()),
            (HostOption::SecurityOpt, self.merge_seccomp_profile(spec)?),
            (HostOption::ShmSize, self.shm_size.clone()),
            (HostOption::Userns, self.userns.clone()),
        ];

        for (option, value) in options {
            if let Some(value) = &value
                && !value.is_empty()
                && !option.accepts(value)
            {
                return Err(CliError::flags(format!(
                    "invalid argument {value:?} for \"--{option}\" flag: expected {}",
                    option.expected()
                )));
            }
            merge_label(&mut spec.labels, option.label(), value.as_deref());
        }
        Ok(())
    }

    /// Replaces the profile in the spec. Returns the value of the label.
    fn merge_seccomp_profile(&self, spec: &mut ServiceSpec) -> CliResult<Option<String>> {
        if self.security_opt.is_empty() {
            return Ok(None);
        }
        let Some(container) = spec.task_template.container_spec.as_mut() else { return Ok(None) };

        if let Some(file) = self.security_opt.iter().rev().find_map(|option| seccomp_file(option)) {
            let profile =
                read_input_text(file).map_err(|error| CliError::new(open_error(file, &error)))?;
            let seccomp = SeccompOpts::custom(profile.as_bytes())
                .ok_or_else(|| CliError::new(format!("the seccomp profile {file} is not JSON")))?;
            container.privileges.get_or_insert_default().seccomp = Some(seccomp);
        } else if let Some(privileges) = &mut container.privileges
            && !self.security_opt.iter().any(|option| option == CUSTOM_SECCOMP)
        {
            privileges.seccomp = None;
        }

        // The spec holds the profile, so the label does not name the local file.
        let options: Vec<_> = self
            .security_opt
            .iter()
            .map(|option| seccomp_file(option).map_or(option.as_str(), |_| CUSTOM_SECCOMP))
            .collect();
        Ok(Some(options.join(",")))
    }
}

fn parse_shm_size(text: &str) -> Result<String, String> {
    if text.is_empty() {
        Ok(String::new())
    } else {
        crate::service::flags::parse::bytes(text).map(format_shm_size)
    }
}

pub(super) fn describe(labels: &Labels) -> String {
    let lines: Vec<_> = HostOption::in_labels(labels)
        .map(|(option, value)| format!(" {option}:\t{value}\n"))
        .collect();
    if lines.is_empty() { String::new() } else { format!("Host Access:\n{}", lines.concat()) }
}
