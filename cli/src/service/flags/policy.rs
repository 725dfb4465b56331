//! Update and rollback policy flags that `service create` and `service update` share.

use crate::command_line::values;
use crate::error::CliResult;
use crate::service::flags::parse;
use swarm_types::{
    FailureAction, Labels, Nanos, UpdateConfig, UpdateOrder,
    canary::{CANARY_AUTO_LABEL, CANARY_LABEL, CANARY_SHARE_LABEL},
};

/// The default monitoring period that the docker CLI sends.
const MONITOR: Nanos = 5_000_000_000;

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct UpdatePolicyFlags {
    /// Maximum number of tasks updated simultaneously (0 to update all at once) (default 1)
    #[arg(long, value_name = "uint", value_parser = values::uint)]
    update_parallelism: Option<u64>,
    /// Delay between updates (ns|us|ms|s|m|h) (default 0s)
    #[arg(long, value_name = "duration", value_parser = parse::duration)]
    update_delay: Option<Nanos>,
    /// Duration after each task update to monitor for failure (ns|us|ms|s|m|h) (default 5s)
    #[arg(long, value_name = "duration", value_parser = parse::duration)]
    update_monitor: Option<Nanos>,
    /// Action on update failure ("pause", "continue", "rollback"); a service that names none rolls
    /// back, or pauses if it has data
    #[arg(long, value_name = "string", value_parser = parse::api_enum::<FailureAction>)]
    update_failure_action: Option<FailureAction>,
    /// Failure rate to tolerate during an update (default 0)
    #[arg(long, value_name = "float", value_parser = values::float)]
    update_max_failure_ratio: Option<f32>,
    /// Update order ("start-first", "stop-first") (default "stop-first")
    #[arg(long, value_name = "string", value_parser = parse::api_enum::<UpdateOrder>)]
    update_order: Option<UpdateOrder>,
    /// Start each update with this many extra tasks, and wait for their promotion (0 to turn off)
    #[arg(long, value_name = "uint", value_parser = values::uint)]
    canary: Option<u64>,
    /// Promote the canary after it has stayed healthy this long (s|m|h) (0 to promote by hand)
    #[arg(long, value_name = "duration")]
    canary_auto: Option<String>,
    /// Percentage of the proxy's requests that the canary gets (1 to 99) (default by the number of
    /// tasks)
    #[arg(long, value_name = "percent")]
    canary_share: Option<String>,
}

impl UpdatePolicyFlags {
    /// The manager validates the values.
    pub(crate) fn merge_canary_labels(&self, labels: &mut Labels) -> CliResult {
        let count = self.canary.map(|count| count.to_string());
        for (name, value) in [
            (CANARY_LABEL, &count),
            (CANARY_AUTO_LABEL, &self.canary_auto),
            (CANARY_SHARE_LABEL, &self.canary_share),
        ] {
            if let Some(value) = value {
                labels.insert(name.to_owned(), value.clone());
            }
        }

        let needs_canary = self.canary_auto.is_some() || self.canary_share.is_some();
        let has_canary = labels.get(CANARY_LABEL).is_some_and(|count| count != "0");
        if needs_canary && !has_canary {
            return Err("--canary-auto and --canary-share need a canary: add --canary 1".into());
        }
        Ok(())
    }
}

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct RollbackPolicyFlags {
    /// Maximum number of tasks rolled back simultaneously (0 to roll back all at once) (default 1)
    #[arg(long, value_name = "uint", value_parser = values::uint)]
    rollback_parallelism: Option<u64>,
    /// Delay between task rollbacks (ns|us|ms|s|m|h) (default 0s)
    #[arg(long, value_name = "duration", value_parser = parse::duration)]
    rollback_delay: Option<Nanos>,
    /// Duration after each task rollback to monitor for failure (ns|us|ms|s|m|h) (default 5s)
    #[arg(long, value_name = "duration", value_parser = parse::duration)]
    rollback_monitor: Option<Nanos>,
    /// Action on rollback failure ("pause", "continue") (default "pause")
    #[arg(long, value_name = "string", value_parser = parse::rollback_action)]
    rollback_failure_action: Option<FailureAction>,
    /// Failure rate to tolerate during a rollback (default 0)
    #[arg(long, value_name = "float", value_parser = values::float)]
    rollback_max_failure_ratio: Option<f32>,
    /// Rollback order ("start-first", "stop-first") (default "stop-first")
    #[arg(long, value_name = "string", value_parser = parse::api_enum::<UpdateOrder>)]
    rollback_order: Option<UpdateOrder>,
}

/// The values of either the `--update-*` or the `--rollback-*` flags.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PolicyValues {
    parallelism: Option<u64>,
    delay: Option<Nanos>,
    monitor: Option<Nanos>,
    failure_action: Option<FailureAction>,
    max_failure_ratio: Option<f32>,
    order: Option<UpdateOrder>,
}

impl From<&UpdatePolicyFlags> for PolicyValues {
    fn from(flags: &UpdatePolicyFlags) -> Self {
        Self {
            parallelism: flags.update_parallelism,
            delay: flags.update_delay,
            monitor: flags.update_monitor,
            failure_action: flags.update_failure_action,
            max_failure_ratio: flags.update_max_failure_ratio,
            order: flags.update_order,
        }
    }
}

impl From<&RollbackPolicyFlags> for PolicyValues {
    fn from(flags: &RollbackPolicyFlags) -> Self {
        Self {
            parallelism: flags.rollback_parallelism,
            delay: flags.rollback_delay,
            monitor: flags.rollback_monitor,
            failure_action: flags.rollback_failure_action,
            max_failure_ratio: flags.rollback_max_failure_ratio,
            order: flags.rollback_order,
        }
    }
}

impl PolicyValues {
    /// Whether any flag of the group is set.
    pub(crate) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Applies the flags that are set, starting from Docker's defaults if `config` is `None`. Does
    /// nothing if no flag is set. The default of the failure action is left to the manager.
    pub(crate) fn merge(self, config: &mut Option<UpdateConfig>) {
        if !self.is_set() {
            return;
        }

        let config = config.get_or_insert_with(|| UpdateConfig {
            parallelism: 1,
            monitor: Some(MONITOR),
            order: Some(UpdateOrder::StopFirst),
            ..UpdateConfig::default()
        });

        config.parallelism = self.parallelism.unwrap_or(config.parallelism);
        config.delay = self.delay.unwrap_or(config.delay);
        config.monitor = self.monitor.or(config.monitor);
        config.failure_action = self.failure_action.or(config.failure_action);
        config.max_failure_ratio = self.max_failure_ratio.unwrap_or(config.max_failure_ratio);
        config.order = self.order.or(config.order);
    }
}
