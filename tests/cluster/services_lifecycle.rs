//! Tests services from creation to removal: command output, placement and updates.

mod changing;
mod creating;
mod listing;
mod offline;
mod placement;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Order, Scenario};
use swarm_tests::services::spread;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "services",
            Order::Independent,
            || Cluster::formed(1, 2),
            &[
                ("images of the host", creating::images_of_the_host),
                ("progress", creating::progress),
                ("quiet", creating::quiet),
                ("progress of what cannot run", creating::progress_of_what_cannot_run),
                ("global services", creating::global),
                ("table of services", listing::table_of_services),
                ("table of tasks", listing::table_of_tasks),
                ("formats", listing::formats),
                ("filters of services", listing::filters_of_services),
                ("filters of tasks", listing::filters_of_tasks),
                ("names, ids and prefixes", listing::names),
                ("inspect", listing::inspect),
                ("scale", changing::scale),
                ("scale that is refused", changing::refused_scale),
                ("update", changing::update_of_the_image),
                ("progress of an update", changing::progress_of_an_update),
                ("update of an update", changing::update_of_an_update),
                ("update that fails", changing::update_that_fails),
                ("force", changing::force),
                ("removal", changing::removal),
            ],
        ),
        Scenario::new(
            "placement",
            Order::Independent,
            || Cluster::formed(1, 2),
            &[
                ("tasks are spread", placement::tasks_are_spread),
                ("constraints", placement::constraints),
                ("labels that change", placement::labels_that_change),
                ("constraints that cannot be read", placement::refused_constraints),
                ("maximum for each node", placement::maximum_for_each_node),
                ("preferences", placement::preferences),
                ("reservations", placement::reservations),
                ("history", placement::history),
            ],
        ),
        Scenario::new(
            "offline images",
            Order::Independent,
            || Ok(()),
            &[("a registry is not asked for them", |()| offline::offline_images_are_preferred_when_told_so())],
        ),
    ]
}

/// Checks how many running tasks a service has on each host.
fn is_spread(cluster: &Cluster, name: &str, expected: &[(&str, usize)]) -> Result<()> {
    let pair = |(host, number): &(&str, usize)| ((*host).to_owned(), *number);
    let expected: BTreeMap<_, _> = expected.iter().map(pair).collect();
    let found = spread(cluster, name)?;
    ensure!(found == expected, "{name} is on {found:?}, not {expected:?}");
    Ok(())
}
