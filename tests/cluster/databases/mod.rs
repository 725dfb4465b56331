//! Tests databases that replicate themselves, with the stack files of the examples.
//!
//! `make test-long PART=databases` runs them. `SWARM_DATABASES='Patroni: an update'` selects one.
//! A power cut keeps the page cache, so it does not test the syncs of a database.

mod patroni;
mod power;
mod power_cuts;

use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::walkthrough::run_walkthrough;

use crate::operations::examples::with_images;

pub(crate) fn scenarios() -> Vec<Scenario> {
    if std::env::var_os("SWARM_DATABASES").is_none() {
        return Vec::new();
    }

    let examples = Scenario::new(
        "databases, examples",
        CheckOrder::Independent,
        || with_images(&["etcd", "patroni", "redis"]),
        &[
            ("postgres-ha", |cluster| run_walkthrough(cluster, "examples/postgres-ha/README.md")),
            ("redis-sentinel", |cluster| {
                run_walkthrough(cluster, "examples/redis-sentinel/README.md")
            }),
        ],
    );
    vec![patroni::scenario(), power_cuts::scenario(), examples]
}
