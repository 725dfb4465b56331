//! Tests that every container flag of `service create` and `service update` reaches the host's dockerd.

mod create;
mod mounts;
mod networks;
mod ports;
mod templates;
mod update;

use swarm_testkit::Cluster;
use swarm_tests::scenario::{Order, Scenario};

/// Checks of a single container place it on this host, `h2`.
const HOST: u8 = 2;
/// A second in the unit of the API's durations.
const SECOND: u64 = 1_000_000_000;
const MIB: u64 = 1024 * 1024;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "container flags",
        Order::Independent,
        || Cluster::formed(1, 2),
        &[
            ("flags of create", create::flags),
            ("more flags of create", create::more_flags),
            ("the stop signal", create::stop_signal),
            ("mounts", mounts::mounts),
            ("missing sources of mounts", mounts::missing_sources),
            ("what volumes keep", mounts::kept_data),
            ("mounts that no engine can make", mounts::impossible),
            ("update adds and removes", update::adds_and_removes),
            ("swap", update::swap),
            ("labels of the service", update::labels_of_the_service),
            ("templates", templates::replicated),
            ("templates of global services", templates::global),
            ("templates that cannot be used", templates::refused),
            ("ports of the host", ports::published),
            ("ports of the host in updates", ports::updated),
            ("ports of both modes", ports::both_modes),
            ("the engine's own networks", networks::engines_own),
        ],
    )]
}
