//! Runs the walkthrough in each example's README.

use anyhow::Result;
use swarm_testkit::{AgentOptions, Cluster, Testbed};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::walkthrough::{build_images, run_walkthrough};

pub(crate) fn scenarios() -> Vec<Scenario> {
    if std::env::var_os("SWARM_LONG_EXAMPLES").is_some() {
        return long_scenarios();
    }

    vec![
        Scenario::new(
            "example vote",
            CheckOrder::Sequence,
            || with_images(&["vote"]),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "examples/vote/README.md")
            })],
        ),
        Scenario::new(
            "example etcd",
            CheckOrder::Sequence,
            || with_images(&["etcd"]),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "examples/etcd/README.md")
            })],
        ),
        Scenario::new(
            "example observability",
            CheckOrder::Sequence,
            || with_images(&["node-exporter", "prometheus"]),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "examples/observability/README.md")
            })],
        ),
    ]
}

/// Each takes minutes of CPU time, so `make test-long PART=examples` runs them.
fn long_scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "example tomcat",
            CheckOrder::Sequence,
            || with_images(&["tomcat"]),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "examples/tomcat/README.md")
            })],
        ),
        Scenario::new(
            "example galera-wordpress",
            CheckOrder::Sequence,
            || with_images(&["etcd", "galera", "wordpress"]),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "examples/galera-wordpress/README.md")
            })],
        ),
    ]
}

pub(crate) fn with_images(names: &[&str]) -> Result<Cluster> {
    build_images(names)?;
    Cluster::with_options(Testbed::up(3)?, |_| AgentOptions::with_metrics())?.form(3, 0)
}
