//! The settings beyond Docker's spec: the flags that write their labels, and their parts of
//! `inspect --pretty`.

mod autoscale;
mod host_access;
pub(super) mod label;
mod placement;
pub(super) mod schedule;
mod sidecar;
mod volumes;

use crate::cli::Cli;
use crate::error::CliResult;
use crate::render::canary::{describe_canary, read_canary};
use swarm_types::{Service, ServiceSpec};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct ExtensionFlags {
    #[command(flatten)]
    sidecar: sidecar::SidecarFlags,
    #[command(flatten)]
    pub(super) schedule: schedule::ScheduleFlags,
    #[command(flatten)]
    volumes: volumes::VolumeFlags,
    #[command(flatten)]
    autoscale: autoscale::AutoscaleFlags,
    #[command(flatten)]
    host_access: host_access::HostAccessFlags,
    #[command(flatten)]
    affinity: placement::AffinityFlags,
}

impl ExtensionFlags {
    /// Runs after all other flags, for `create` and for `update`.
    pub(super) fn merge(&self, spec: &mut ServiceSpec) -> CliResult {
        self.sidecar.merge(&mut spec.labels);
        self.schedule.merge(&mut spec.labels);
        self.volumes.merge(spec);
        self.autoscale.merge(&mut spec.labels)?;
        self.host_access.merge(spec)?;
        self.affinity.merge(&mut spec.labels);
        Ok(())
    }
}

/// Returns the sections that follow those of Docker.
pub(super) async fn describe(service: &Service, cli: &Cli) -> CliResult<String> {
    let mut text = String::new();
    text.extend(sidecar::describe(service));
    text.push_str(&host_access::describe(&service.spec.labels));
    text.push_str(&placement::describe(&service.spec.labels));
    text.extend(read_canary(service, cli).await?.as_ref().map(describe_canary));
    text.push_str(&schedule::describe(service, cli).await?);
    text.push_str(&volumes::describe(service, cli).await?);
    text.push_str(&autoscale::describe(service, cli).await?);
    Ok(text)
}
