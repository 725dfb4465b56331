//! Defines the errors for which a service spec is rejected.

use super::{
    go_text::{float, quoted},
    policy,
};
use crate::{MountType, PublishMode, ServiceId};

/// A request with contradictory fields or an unknown value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MalformedSpec {
    #[error("mismatched Runtime and *Spec fields")]
    RuntimeMismatch,
    #[error("unsupported runtime")]
    Runtime,
    #[error("must specify only one service mode")]
    SeveralModes,
    #[error("invalid MountType: {}", quoted(.0.as_str()))]
    MountType(MountType),
    #[error("invalid MountPropagation: {}", quoted(.0))]
    MountPropagation(String),
    #[error("invalid Seccomp mode: {}", quoted(.0))]
    SeccompMode(String),
    #[error("invalid AppArmor mode: {}", quoted(.0))]
    AppArmorMode(String),
    #[error("memory swap provided, but no memory-limit was set")]
    SwapWithoutLimit,
    #[error("invalid memory swap value {0}: Must be -1 or greater")]
    Swap(i64),
    #[error("invalid value: {0}, valid memory swappiness range is 0-100")]
    Swappiness(i64),
}

/// A spec that the cluster cannot run.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InvalidSpec {
    #[error("meta: name must be provided")]
    NameMissing,
    #[error("name must be valid as a DNS name component")]
    NameForm,
    #[error("name must be 63 characters or fewer")]
    NameTooLong,
    /// The value is in billionths of a CPU.
    #[error("invalid cpu value {}: Must be at least 0.001", float(*.0))]
    Cpu(i64),
    #[error("invalid memory value {0}: Must be at least 4MiB")]
    Memory(i64),
    #[error("invalid pids limit {0}: Must not be negative")]
    Pids(i64),
    #[error("generic resources can be reserved but not limited")]
    GenericLimit,
    /// A reservation must be a non-negative count.
    #[error("invalid argument for resource {0}")]
    GenericKind(String),
    #[error("TaskSpec: {0} cannot be negative")]
    Negative(&'static str),
    #[error("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")]
    FailureRatio,
    #[error("ContainerSpec: image reference must be provided")]
    ImageMissing,
    #[error("ContainerSpec: {} is not a valid repository/tag", quoted(.0))]
    Image(String),
    #[error("ContainerSpec: duplicate mount point: {0}")]
    DuplicateMount(String),
    #[error("ContainerSpec: {0} in HealthConfig cannot be less than 1ms")]
    HealthDuration(&'static str),
    #[error("ContainerSpec: Retries in HealthConfig cannot be negative")]
    HealthRetries,
    #[error("ContainerSpec: stop-grace-period cannot be negative")]
    StopGrace,
    /// The count exceeds `i64::MAX`, so Docker reads it as negative.
    #[error("Number of replicas must be non-negative")]
    Replicas,
    #[error("Number of replicas must be at most {}", policy::REPLICAS_MAX)]
    TooManyReplicas,
    #[error("Maximum concurrent jobs must not be negative")]
    MaxConcurrent,
    #[error("Total completed jobs must not be negative")]
    TotalCompletions,
    #[error("Jobs may not have an update config")]
    JobWithUpdate,
    /// The routing mesh needs a VIP.
    #[error("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")]
    IngressWithDnsrr,
    #[error("EndpointSpec: duplicate published ports provided")]
    DuplicatePort,
    #[error("EndpointSpec: invalid {which} port {port}: Must be between 1 and 65535")]
    Port {
        /// `target` or `published`.
        which: &'static str,
        port: u32,
    },
    #[error("network {0} cannot be used together with other networks")]
    EngineNetworkCombined(String),
    #[error(
        "ports published with ingress mode can't be used with network {0}; publish with mode=host"
    )]
    EngineNetworkIngress(String),
    #[error(transparent)]
    PortInUse(#[from] PortInUse),
}

/// A port conflict. `mode`, `name` and `id` describe the service that holds the port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("port '{port}' is already in use by service '{name}' ({id}) as {}", published_as(*.mode))]
pub struct PortInUse {
    pub port: u32,
    pub mode: PublishMode,
    pub name: String,
    pub id: ServiceId,
}

fn published_as(mode: PublishMode) -> &'static str {
    match mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    }
}
