//! Tests services from creation to removal: command output, placement and updates.

mod changing;
mod creating;
mod listing;
mod offline;
mod placement;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::tasks_per_host;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "services",
            CheckOrder::Independent,
            || Cluster::formed(1, 2),
            &[
                ("local images", creating::local_images),
                ("progress", creating::progress),
                ("quiet", creating::quiet),
                ("progress of a pending task", creating::progress_of_a_pending_task),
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
            CheckOrder::Independent,
            || Cluster::formed(1, 2),
            &[
                ("tasks are spread", placement::tasks_are_spread),
                ("constraints", placement::constraints),
                ("labels that change", placement::labels_that_change),
                ("invalid constraints", placement::refused_constraints),
                ("maximum for each node", placement::maximum_for_each_node),
                ("preferences", placement::preferences),
                ("reservations", placement::reservations),
                ("history", placement::history),
            ],
        ),
        Scenario::new(
            "offline images",
            CheckOrder::Independent,
            || Ok(()),
            &[("local images are not pulled", |()| offline::offline_images_can_be_preferred())],
        ),
    ]
}

/// Checks how many running tasks a service has on each host.
fn expect_tasks_per_host(cluster: &Cluster, name: &str, expected: &[(&str, usize)]) -> Result<()> {
    let pair = |(host, number): &(&str, usize)| ((*host).to_owned(), *number);
    let expected: BTreeMap<_, _> = expected.iter().map(pair).collect();
    let found = tasks_per_host(cluster, name)?;
    ensure!(found == expected, "{name} is on {found:?}, not {expected:?}");
    Ok(())
}
