//! The flag and the description of sticky volumes.

use super::label::merge_label;
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::CliResult;
use swarm_client::paths;
use swarm_types::volumes::{STICKY_LABEL, VolumeUse, sticky_label};
use swarm_types::{Service, ServiceSpec, claims::DataClaim};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(super) struct VolumeFlags {
    /// Keep each task on the node that has its local volumes; "" restores the default of the swarm
    #[arg(long, true_without_value())]
    sticky_volumes: Option<String>,
}

impl VolumeFlags {
    pub(super) fn merge(&self, spec: &mut ServiceSpec) {
        merge_label(&mut spec.labels, STICKY_LABEL, self.sticky_volumes.as_deref());
    }
}

/// Returns nothing for a service that no volume binds. Docker lacks the endpoint.
pub(super) async fn describe(service: &Service, cli: &Cli) -> CliResult<String> {
    let has_home = DataClaim::of_spec(&service.spec).any(|claim| claim.has_home());
    if !has_home && sticky_label(&service.spec.labels).is_none() {
        return Ok(String::new());
    }

    let path = format!("{}?service={}", paths::LIST_VOLUME_USES, service.id);
    let uses: Vec<VolumeUse> = cli.api.find(&path).await?.unwrap_or_default();

    let lines: Vec<_> = uses
        .iter()
        .filter(|used| used.sticky)
        .map(|used| format!(" {}:\t{} on {}\n", used.slot_name(), used.volume, used.node))
        .collect();
    Ok(if lines.is_empty() {
        String::new()
    } else {
        format!("Sticky volumes:\n{}", lines.concat())
    })
}
