//! Adds up CPU and memory.

use serde::Serialize;
use swarm_types::TaskSpec;

/// CPU is in billionths of a core, and memory is in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, schemars::JsonSchema)]
pub struct Usage {
    #[serde(rename = "CPU")]
    pub nano_cpus: u64,
    #[serde(rename = "Memory")]
    pub memory_bytes: u64,
}

impl Usage {
    /// Returns the value for the sort keys `cpu` and `memory`, and zero for all others.
    pub fn rank(usage: Option<Self>, sort_key: &str) -> u64 {
        match (usage, sort_key) {
            (Some(usage), "cpu") => usage.nano_cpus,
            (Some(usage), "memory") => usage.memory_bytes,
            _ => 0,
        }
    }
}

/// Saturates, because a node may report any number.
impl std::ops::Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }
}

pub fn reservations(template: &TaskSpec) -> Usage {
    let reserved =
        template.resources.as_ref().and_then(|resources| resources.reservations.as_ref());
    reserved.map(|reserved| to_usage(reserved.nano_cpus, reserved.memory_bytes)).unwrap_or_default()
}

pub fn limits(template: &TaskSpec) -> Usage {
    let limits = template.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    limits.map(|limits| to_usage(limits.nano_cpus, limits.memory_bytes)).unwrap_or_default()
}

pub fn to_usage(nano_cpus: i64, memory_bytes: i64) -> Usage {
    Usage {
        nano_cpus: nano_cpus.max(0).unsigned_abs(),
        memory_bytes: memory_bytes.max(0).unsigned_abs(),
    }
}
