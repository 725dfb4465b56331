//! Names the settings of dockerd that do not hold for each task.

use serde_json::Value;
use swarm_engine::{Engine, ObservedConfig};
use swarm_engine_settings::{Caveat, ConfigError, IdMapping, require_docker};
use swarm_types::{Finding, error_chain::chain};

const CHECK: &str = "engine-settings";

/// `info` is the engine's response to `GET /info`.
pub(super) fn check_settings(engine: &Engine, info: &Value) -> Vec<Finding> {
    // The check `engine` reports another product.
    if require_docker(info).is_err() {
        return Vec::new();
    }

    let ObservedConfig { config, fault } = engine.observe_config();
    let mut findings = Vec::from_iter(config.caveats(info).iter().map(describe_caveat));
    findings.extend(fault.as_ref().map(describe_fault));

    if engine.is_local()
        && let Err(error) = IdMapping::observe(info)
    {
        let advice = "Restore its range, because secrets, moves and backups need it";
        findings.push(Finding::error(CHECK, chain(&error), advice));
    }

    if findings.is_empty() {
        findings.push(Finding::ok(CHECK, "all settings of dockerd hold for tasks"));
    }
    findings
}

fn describe_caveat(caveat: &Caveat) -> Finding {
    if caveat.is_harmful {
        Finding::warning(CHECK, caveat.to_string(), caveat.advice)
    } else {
        Finding::note(CHECK, caveat.to_string(), caveat.advice)
    }
}

fn describe_fault(fault: &ConfigError) -> Finding {
    let message = format!("tasks may lack the DNS settings of dockerd: {}", chain(fault));

    match fault {
        // The operator has chosen an engine on TCP, or in another PID namespace.
        ConfigError::NoProcess => Finding::note(CHECK, message, "Give the services --dns"),
        ConfigError::Read { .. } | ConfigError::Syntax { .. } => {
            Finding::warning(CHECK, message, "Correct the file before dockerd restarts")
        }
    }
}
