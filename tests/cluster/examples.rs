//! Runs the walkthrough in each example's README.

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::walkthrough::{build_images, run_walkthrough};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "example vote",
            CheckOrder::Sequence,
            || with_images(&["vote"]),
            &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "vote"))],
        ),
        Scenario::new(
            "example tomcat",
            CheckOrder::Sequence,
            || with_images(&["tomcat"]),
            &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "tomcat"))],
        ),
        Scenario::new(
            "example etcd",
            CheckOrder::Sequence,
            || with_images(&["etcd"]),
            &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "etcd"))],
        ),
        Scenario::new(
            "example galera-wordpress",
            CheckOrder::Sequence,
            || with_images(&["etcd", "galera", "wordpress"]),
            &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "galera-wordpress"))],
        ),
        Scenario::new(
            "example observability",
            CheckOrder::Sequence,
            || with_images(&["node-exporter", "prometheus"]),
            &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "observability"))],
        ),
    ]
}

fn with_images(names: &[&str]) -> Result<Cluster> {
    build_images(names)?;
    Cluster::formed(3, 0)
}
