//! The flags of `stack quota`, and the units of its resources.

use crate::command_line::values;
use crate::service::flags::parse;
use swarm_template::human;
use swarm_types::access::{DefaultLimits, QuotaResource, StackPolicyUpdate};

#[derive(clap::Args, Debug)]
pub(crate) struct QuotaArgs {
    /// Replicas of all services
    #[arg(long, value_name = "uint", value_parser = limit_of(values::decimal))]
    replicas: Option<Limit>,
    /// Sum of the CPU limits of all replicas
    #[arg(long, value_name = "decimal", value_parser = limit_of(parse_cpus))]
    cpu: Option<Limit>,
    /// Sum of the memory limits of all replicas
    #[arg(long, value_name = "bytes", value_parser = limit_of(parse_bytes))]
    memory: Option<Limit>,
    /// Published ports
    #[arg(long, value_name = "uint", value_parser = limit_of(values::decimal))]
    ports: Option<Limit>,
    /// Networks
    #[arg(long, value_name = "uint", value_parser = limit_of(values::decimal))]
    networks: Option<Limit>,
    /// Size of all secrets
    #[arg(long, value_name = "bytes", value_parser = limit_of(parse_bytes))]
    secret_bytes: Option<Limit>,
    /// Size of all configs
    #[arg(long, value_name = "bytes", value_parser = limit_of(parse_bytes))]
    config_bytes: Option<Limit>,
    /// Size of all backups in the target
    #[arg(long, value_name = "bytes", value_parser = limit_of(parse_bytes))]
    backup_bytes: Option<Limit>,
    /// CPU limit of a service that sets none; 0 for the built-in value
    #[arg(long, value_name = "decimal", value_parser = parse_cpus)]
    default_cpu: Option<u64>,
    /// Memory limit of a service that sets none; 0 for the built-in value
    #[arg(long, value_name = "bytes", value_parser = parse_bytes)]
    default_memory: Option<u64>,
    /// Process limit of a service that sets none; 0 for the built-in value
    #[arg(long, value_name = "uint", value_parser = values::decimal)]
    default_pids: Option<u64>,
    /// Add a placement constraint for the services of deployers
    #[arg(long, value_name = "list")]
    constraint_add: Vec<String>,
    /// Remove a placement constraint
    #[arg(long, value_name = "list")]
    constraint_rm: Vec<String>,
    #[arg(hide = true)]
    pub(super) stacks: Vec<String>,
}

impl QuotaArgs {
    pub(super) fn to_update(&self) -> StackPolicyUpdate {
        let limits = [
            (QuotaResource::Replicas, self.replicas),
            (QuotaResource::Cpu, self.cpu),
            (QuotaResource::Memory, self.memory),
            (QuotaResource::Ports, self.ports),
            (QuotaResource::Networks, self.networks),
            (QuotaResource::SecretBytes, self.secret_bytes),
            (QuotaResource::ConfigBytes, self.config_bytes),
            (QuotaResource::BackupBytes, self.backup_bytes),
        ];

        StackPolicyUpdate {
            quota: limits
                .into_iter()
                .filter_map(|(resource, limit)| Some((resource, limit?.0?)))
                .collect(),
            unlimited: limits
                .into_iter()
                .filter(|(_, limit)| matches!(limit, Some(Limit(None))))
                .map(|(resource, _)| resource)
                .collect(),
            default_limits: DefaultLimits {
                nano_cpus: self.default_cpu,
                memory_bytes: self.default_memory,
                pids: self.default_pids,
            },
            add_constraints: self.constraint_add.iter().cloned().collect(),
            remove_constraints: self.constraint_rm.iter().cloned().collect(),
            ..StackPolicyUpdate::default()
        }
    }
}

/// `None` is unlimited.
#[derive(Debug, Clone, Copy)]
struct Limit(Option<u64>);

fn limit_of(
    parse_amount: fn(&str) -> Result<u64, String>,
) -> impl Fn(&str) -> Result<Limit, String> + Clone {
    move |text| match text {
        "unlimited" => Ok(Limit(None)),
        amount => Ok(Limit(Some(parse_amount(amount)?))),
    }
}

fn parse_cpus(text: &str) -> Result<u64, String> {
    parse::cpus(text).and_then(reject_negative)
}

fn parse_bytes(text: &str) -> Result<u64, String> {
    parse::bytes(text).and_then(reject_negative)
}

fn reject_negative(amount: i64) -> Result<u64, String> {
    amount.try_into().map_err(|_| "the value cannot be negative".to_owned())
}

pub(super) fn format_amount(resource: QuotaResource, amount: u64) -> String {
    match resource {
        QuotaResource::Replicas | QuotaResource::Ports | QuotaResource::Networks => {
            amount.to_string()
        }
        QuotaResource::Cpu => (amount as f64 / 1e9).to_string(),
        QuotaResource::Memory
        | QuotaResource::SecretBytes
        | QuotaResource::ConfigBytes
        | QuotaResource::BackupBytes => human::bytes(amount as f64),
    }
}
