//! Tests that every container flag of `service create` and `service update` reaches the host's
//! dockerd.

mod create;
mod mounts;
mod networks;
mod ports;
mod templates;
mod update;

use swarm_testkit::Cluster;
use swarm_tests::scenario::{CheckOrder, Scenario};

/// Checks of a single container place it on this host, `h2`.
const HOST: u8 = 2;
/// A second in the unit of the API's durations.
const SECOND: u64 = 1_000_000_000;
const MIB: u64 = 1024 * 1024;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "container flags",
        CheckOrder::Independent,
        || Cluster::formed(1, 2),
        &[
            ("flags of create", create::flags),
            ("more flags of create", create::more_flags),
            ("the stop signal", create::stop_signal),
            ("mounts", mounts::mounts),
            ("missing sources of mounts", mounts::missing_sources),
            ("volumes keep data", mounts::volumes_keep_data),
            ("unsupported mounts", mounts::unsupported_mounts),
            ("update adds and removes", update::adds_and_removes),
            ("swap", update::swap),
            ("labels of the service", update::labels_of_the_service),
            ("templates", templates::replicated),
            ("templates of global services", templates::global),
            ("invalid templates", templates::invalid_templates),
            ("host-mode ports", ports::published),
            ("host-mode ports in updates", ports::updated),
            ("ports of both modes", ports::both_modes),
            ("the engine's own networks", networks::predefined_networks),
        ],
    )]
}
