//! The flags of autoscaling, and its section of `inspect --pretty`.

use super::label::merge_label;
use crate::{cli::Cli, command_line::BooleanFlag as _, error::CliResult, render::list::ago};
use swarm_client::paths;
use swarm_types::{
    Labels, Service, Timestamp,
    autoscale::{AUTOSCALE_LABEL, AUTOSCALE_PAUSED_LABEL, AutoscaleStatus, ScalingDecision},
};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(super) struct AutoscaleFlags {
    /// Let the load decide the replicas, as in min=2,max=10,cpu=70% (also memory, requests,
    /// tolerance, down-after, warmup; "" removes it)
    #[arg(long, value_name = "options")]
    autoscale: Option<String>,
    /// Freeze the replicas of an autoscaled service
    #[arg(long, boolean_flag())]
    autoscale_paused: Option<bool>,
}

impl AutoscaleFlags {
    pub(super) fn merge(&self, labels: &mut Labels) -> CliResult {
        merge_label(labels, AUTOSCALE_LABEL, self.autoscale.as_deref());
        if self.autoscale_paused == Some(true) && !labels.contains_key(AUTOSCALE_LABEL) {
            return Err("--autoscale-paused needs a service with --autoscale".into());
        }

        let paused = match self.autoscale_paused {
            Some(true) => Some("true"),
            Some(false) => Some(""),
            // `--autoscale ""` also removes the pause.
            None if self.autoscale.as_deref() == Some("") => Some(""),
            None => None,
        };
        merge_label(labels, AUTOSCALE_PAUSED_LABEL, paused);
        Ok(())
    }
}

/// Sends a request only for a service with the label. Docker lacks the endpoint.
pub(super) async fn describe(service: &Service, cli: &Cli) -> CliResult<String> {
    if !service.spec.labels.contains_key(AUTOSCALE_LABEL) {
        return Ok(String::new());
    }

    let status: Option<AutoscaleStatus> =
        cli.api.find(&paths::inspect_autoscaling(service.id.as_str())).await?.flatten();
    let Some(AutoscaleStatus { min, max, replicas, metrics, message, decisions, .. }) = status
    else {
        return Ok(String::new());
    };

    let now = Timestamp::from_system(std::time::SystemTime::now());
    let mut text = format!(
        "Autoscaling:\n State:\t\t{message}\n Replicas:\t{replicas} (min {min}, max {max})\n"
    );
    text.extend(metrics.iter().map(|figures| format!(" Load:\t\t{figures}\n")));
    for ScalingDecision { at, from, to, reason, .. } in decisions.iter().rev() {
        text.push_str(&format!(" Scaled:\tfrom {from} to {to}, {}: {reason}\n", ago(*at, now)));
    }
    Ok(text)
}
