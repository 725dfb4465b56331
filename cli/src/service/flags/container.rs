//! Container and health check flags that `service create` and `service update` share.

use crate::command_line::{
    BooleanFlag as _,
    values::{self, ShellWords},
};
use crate::service::flags::credential::{CredentialFlag, credential_spec};
use crate::service::flags::parse;
use swarm_types::Nanos;

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerFlags {
    /// Working directory inside the container
    #[arg(short = 'w', long, value_name = "string")]
    pub(crate) workdir: Option<String>,
    /// Username or UID (format: <name|uid>[:<group|gid>])
    #[arg(short = 'u', long, value_name = "string")]
    pub(crate) user: Option<String>,
    /// Container hostname
    #[arg(long, value_name = "string")]
    pub(crate) hostname: Option<String>,
    /// Overwrite the default ENTRYPOINT of the image
    #[arg(long, value_name = "command", value_parser = values::shell_words)]
    pub(crate) entrypoint: Option<ShellWords>,
    /// Add Linux capabilities
    #[arg(long, value_name = "list")]
    pub(crate) cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "list")]
    pub(crate) cap_drop: Vec<String>,
    /// Use an init inside each service container to forward signals and reap processes
    #[arg(long, boolean_flag())]
    pub(crate) init: Option<bool>,
    /// Allocate a pseudo-TTY
    #[arg(short = 't', long, boolean_flag())]
    pub(crate) tty: Option<bool>,
    /// Mount the container's root filesystem as read only
    #[arg(long, boolean_flag())]
    pub(crate) read_only: Option<bool>,
    /// Signal to stop the container
    #[arg(long, value_name = "string")]
    pub(crate) stop_signal: Option<String>,
    /// Time to wait before force killing a container (ns|us|ms|s|m|h) (default 10s)
    #[arg(long, value_name = "duration", value_parser = parse::duration)]
    pub(crate) stop_grace_period: Option<Nanos>,
    /// Service container isolation mode
    #[arg(long, value_name = "string")]
    pub(crate) isolation: Option<String>,
    /// Credential spec for managed service account (Windows only)
    #[arg(long, value_name = "credential-spec", value_parser = credential_spec)]
    pub(crate) credential_spec: Option<CredentialFlag>,
    /// Tune host's OOM preferences (-1000 to 1000)
    #[arg(long, value_name = "int", value_parser = values::int)]
    pub(crate) oom_score_adj: Option<i64>,
    /// Logging driver for service
    #[arg(long, value_name = "string")]
    pub(crate) log_driver: Option<String>,
    /// Logging driver options
    #[arg(long, value_name = "list", value_parser = parse::env)]
    pub(crate) log_opt: Vec<String>,
}

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct HealthFlags {
    /// Command to run to check health
    #[arg(long, value_name = "string")]
    pub(crate) health_cmd: Option<String>,
    /// Time between running the check (ms|s|m|h)
    #[arg(long, value_name = "duration", value_parser = parse::positive_duration)]
    pub(crate) health_interval: Option<Nanos>,
    /// Maximum time to allow one check to run (ms|s|m|h)
    #[arg(long, value_name = "duration", value_parser = parse::positive_duration)]
    pub(crate) health_timeout: Option<Nanos>,
    /// Consecutive failures needed to report unhealthy
    #[arg(long, value_name = "int", value_parser = values::int)]
    pub(crate) health_retries: Option<i64>,
    /// Start period for the container to initialize before counting retries towards unstable
    /// (ms|s|m|h)
    #[arg(long, value_name = "duration", value_parser = parse::positive_duration)]
    pub(crate) health_start_period: Option<Nanos>,
    /// Time between running the check during the start period (ms|s|m|h)
    #[arg(long, value_name = "duration", value_parser = parse::positive_duration)]
    pub(crate) health_start_interval: Option<Nanos>,
    /// Disable any container-specified HEALTHCHECK
    #[arg(long, boolean_flag())]
    pub(crate) no_healthcheck: Option<bool>,
}
