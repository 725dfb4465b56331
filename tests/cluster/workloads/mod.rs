//! Volumes, schedules, autoscaling, sidecars and placement, on three managers with the proxy on.
//! Each check removes what it creates.

mod autoscale;
mod placement;
mod quorum;
mod schedules;
mod sidecars;
mod sticky;
pub(crate) mod volume_data;

use crate::deployments::set_up;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::walkthrough::{build_images, run_walkthrough};

const CHECKS: &[Check<Cluster>] = &[
    (
        "sticky services wait for their volume, or move with it",
        sticky::services_wait_for_their_volume_or_move_with_it,
    ),
    (
        "a deleted volume is an error until it is forgotten",
        sticky::a_deleted_volume_is_an_error_until_it_is_forgotten,
    ),
    (
        "the runs of a schedule outlast deployments, and keep their logs",
        schedules::runs_outlast_deployments,
    ),
    (
        "a sidecar starts, restarts and stops with its primary",
        sidecars::a_sidecar_lives_with_its_primary,
    ),
    (
        "a proxy sidecar starts in order, and its update fails no request",
        sidecars::a_proxy_sidecar_starts_in_order_and_is_updated_under_requests,
    ),
    ("the walkthrough of the unattended guestbook passes", walkthrough_passes),
    (
        "the count follows the load, and no client changes it",
        autoscale::the_count_follows_the_load_and_no_client,
    ),
    (
        "PostgreSQL moves under writers and through crashes with every row",
        volume_data::postgres_keeps_every_committed_row,
    ),
    (
        "a vanished volume starts no task until an archive restores it",
        volume_data::an_archive_restores_a_vanished_volume,
    ),
    ("a second drain keeps the quorum of a service", quorum::a_second_drain_is_refused_or_waits),
    ("services follow and avoid each other", placement::services_follow_and_avoid_each_other),
    (
        "a rebalance fills new nodes, and leaves local data alone",
        placement::a_rebalance_fills_new_nodes,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("workloads", CheckOrder::Independent, set_up, CHECKS)]
}

fn walkthrough_passes(cluster: &Cluster) -> anyhow::Result<()> {
    build_images(&["guestbook"])?;
    run_walkthrough(cluster, "examples/unattended/README.md")
}
