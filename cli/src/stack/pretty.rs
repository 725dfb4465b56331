//! Renders `stack inspect --pretty`.

use super::quota::format_amount;
use crate::render::lines::LineWriter;
use swarm_types::access::{QuotaResource, StackStatus};

pub(super) fn pretty(stack: &StackStatus) -> String {
    let mut out = LineWriter(format!("Name:           {}", stack.name));
    out.line(&format!("Services:       {}", stack.services));
    out.line(&format!("Restricted:     {}", stack.policy.as_ref().is_some_and(|policy| policy.restricted)));
    if stack.compose {
        out.line("Compose:        true");
    }
    let usage = QuotaResource::ALL.iter().map(|resource| format_field(resource.as_str(), &format_usage(stack, *resource)));
    add_section(&mut out, "Use/Limit:", usage);
    let Some(policy) = &stack.policy else { return out.0 };
    let limits = policy.default_limits;
    let defaults = [
        limits.nano_cpus.map(|amount| format_field("cpu", &format_amount(QuotaResource::Cpu, amount))),
        limits.memory_bytes.map(|amount| format_field("memory", &format_amount(QuotaResource::Memory, amount))),
        limits.pids.map(|amount| format_field("pids", &amount.to_string())),
    ];
    add_section(&mut out, "Default Limits:", defaults.into_iter().flatten());
    add_section(&mut out, "Constraints:", policy.constraints.iter());
    add_section(&mut out, "Grants:", policy.grants.0.iter());
    out.0
}

/// Returns `USE/LIMIT`, or only the use of an unlimited resource.
pub(super) fn format_usage(stack: &StackStatus, resource: QuotaResource) -> String {
    let used = format_amount(resource, stack.usage.get(&resource).copied().unwrap_or_default());
    match stack.policy.as_ref().and_then(|policy| policy.quota.get(&resource)) {
        Some(limit) => format!("{used}/{}", format_amount(resource, *limit)),
        None => used,
    }
}

fn format_field(name: &str, value: &str) -> String {
    format!("{:15}{value}", format!("{name}:"))
}

fn add_section(out: &mut LineWriter, title: &str, items: impl Iterator<Item: std::fmt::Display>) {
    out.non_empty(title, &items.map(|item| format!("\n {item}")).collect::<String>());
}
