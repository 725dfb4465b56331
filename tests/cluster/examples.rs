//! Runs the walkthrough in each example's README.

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Order, Scenario};
use swarm_tests::walkthrough::{follow, make_images};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "example vote",
            Order::Sequence,
            || with_images(&["vote"]),
            &[("its walkthrough holds", |cluster| follow(cluster, "vote"))],
        ),
        Scenario::new(
            "example tomcat",
            Order::Sequence,
            || with_images(&["tomcat"]),
            &[("its walkthrough holds", |cluster| follow(cluster, "tomcat"))],
        ),
        Scenario::new(
            "example etcd",
            Order::Sequence,
            || with_images(&["etcd"]),
            &[("its walkthrough holds", |cluster| follow(cluster, "etcd"))],
        ),
        Scenario::new(
            "example galera-wordpress",
            Order::Sequence,
            || with_images(&["etcd", "galera", "wordpress"]),
            &[("its walkthrough holds", |cluster| follow(cluster, "galera-wordpress"))],
        ),
        Scenario::new(
            "example observability",
            Order::Sequence,
            || with_images(&["node-exporter", "prometheus"]),
            &[("its walkthrough holds", |cluster| follow(cluster, "observability"))],
        ),
    ]
}

fn with_images(names: &[&str]) -> Result<Cluster> {
    make_images(names)?;
    Cluster::formed(3, 0)
}
