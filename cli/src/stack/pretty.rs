//! Renders `stack inspect --pretty`.

use super::quota::format_amount;
use crate::render::lines::LineWriter;
use swarm_types::access::{QuotaResource, StackStatus};

pub(super) fn pretty(stack: &StackStatus) -> String {
    let mut out = LineWriter(format!("Name:           {}", stack.name));
    out.line(&format!("Services:       {}", stack.services));
    let is_restricted = stack.policy.as_ref().is_some_and(|policy| policy.restricted);
    out.line(&format!("Restricted:     {is_restricted}"));
    if stack.compose {
        out.line("Compose:        true");
    }

    let resources =
        if stack.backups.is_some() { QuotaResource::ALL } else { QuotaResource::OF_SPECS };
    let usage = resources
        .iter()
        .map(|resource| format_field(resource.as_str(), &format_usage(stack, *resource)));
    add_section(&mut out, "Use/Limit:", usage);

    let Some(policy) = &stack.policy else { return out.0 };
    let limits = policy.default_limits;
    let defaults = [
        limits
            .nano_cpus
            .map(|amount| format_field("cpu", &format_amount(QuotaResource::Cpu, amount))),
        limits
            .memory_bytes
            .map(|amount| format_field("memory", &format_amount(QuotaResource::Memory, amount))),
        limits.pids.map(|amount| format_field("pids", &amount.to_string())),
    ];

    add_section(&mut out, "Default Limits:", defaults.into_iter().flatten());
    add_section(&mut out, "Constraints:", policy.constraints.iter());
    add_section(&mut out, "Grants:", policy.grants.0.iter());
    out.0
}

/// Returns `USE/LIMIT`, or only the use of an unlimited resource.
pub(super) fn format_usage(stack: &StackStatus, resource: QuotaResource) -> String {
    let used = match resource {
        QuotaResource::BackupBytes => stack.backups.map(|share| share.used_bytes),
        _ => stack.usage.get(&resource).copied(),
    };

    let used = format_amount(resource, used.unwrap_or_default());
    match find_limit(stack, resource) {
        Some(limit) => format!("{used}/{}", format_amount(resource, limit)),
        None => used,
    }
}

pub(super) fn find_limit(stack: &StackStatus, resource: QuotaResource) -> Option<u64> {
    match resource {
        QuotaResource::BackupBytes => stack.backups?.limit_bytes,
        _ => stack.policy.as_ref()?.quota.get(&resource).copied(),
    }
}

fn format_field(name: &str, value: &str) -> String {
    format!("{:15}{value}", format!("{name}:"))
}

fn add_section(out: &mut LineWriter, title: &str, items: impl Iterator<Item: std::fmt::Display>) {
    out.non_empty(title, &items.map(|item| format!("\n {item}")).collect::<String>());
}
