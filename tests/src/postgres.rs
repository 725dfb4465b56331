//! Queries a PostgreSQL that runs as a service.

use crate::LONG_TIMEOUT;
use anyhow::{Context as _, Result};
use std::collections::BTreeSet;
use swarm_testkit::Cluster;

pub const POSTGRES: &str = "swarm-example/postgres:1";

/// Waits for the database. Returns its host and the rows.
pub fn query(cluster: &Cluster, database: &str, statement: &str) -> Result<(u8, BTreeSet<String>)> {
    cluster.until("the database", LONG_TIMEOUT, || {
        let (host, id) = cluster.containers(database)?.pop().context("no container")?;
        Ok((
            host,
            cluster
                .host(host)
                .docker(&["exec", &id, "psql", "-qAtc", statement])?
                .lines()?
                .into_iter()
                .collect(),
        ))
    })
}
