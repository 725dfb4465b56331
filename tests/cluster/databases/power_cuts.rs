//! Each database returns from a power cut of all hosts with its data, and without a command.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, load_image, repository_root};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::shell::admin;

use super::power::cut_power_of_all;

const CHECKS: &[Check<Cluster>] = &[
    ("etcd", |cluster| check_power_cut(cluster, &ETCD)),
    ("Sentinel", |cluster| check_power_cut(cluster, &SENTINEL)),
    ("Redis Cluster", |cluster| check_power_cut(cluster, &REDIS_CLUSTER)),
    ("Galera", |cluster| check_power_cut(cluster, &GALERA)),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("databases, power cut", CheckOrder::Independent, || Cluster::formed(3, 0), CHECKS)
}

/// The scripts run in each member, until they succeed.
struct Database {
    stack: &'static str,
    service: &'static str,
    file: &'static str,
    images: &'static [&'static str],
    before_cut: &'static str,
    /// Reads what `before_cut` has written, and writes again.
    after_cut: &'static str,
}

const ETCD: Database = Database {
    stack: "kv",
    service: "kv_etcd",
    file: "examples/etcd/stack.yml",
    images: &["etcd"],
    before_cut: "etcdctl put old kept",
    after_cut: "etcdctl get old | grep -x kept; etcdctl put new 1",
};

const SENTINEL: Database = Database {
    stack: "cache",
    service: "cache_redis",
    file: "examples/redis-sentinel/stack.yml",
    images: &["redis"],
    before_cut: "redis-cli -h redis set old kept; redis-cli get old | grep -x kept",
    after_cut: "redis-cli get old | grep -x kept
        redis-cli -h redis set new 1; redis-cli get new | grep -x 1",
};

/// The keys `a`, `b` and `c` belong to different shards.
const REDIS_CLUSTER: Database = Database {
    stack: "shards",
    service: "shards_redis",
    file: "tests/cluster/databases/redis_cluster.yml",
    images: &["redis"],
    before_cut: "redis-cli cluster info | grep known_nodes:3 ||
            redis-cli --cluster create redis-1:6379 redis-2:6379 redis-3:6379 --cluster-yes
        for key in a b c; do redis-cli -c set $key kept | grep -x OK; done",
    after_cut: "for key in a b c; do
            redis-cli -c get $key | grep -x kept; redis-cli -c set {$key}new 1 | grep -x OK
        done",
};

const GALERA: Database = Database {
    stack: "blog",
    service: "blog_db",
    file: "examples/galera-wordpress/stack.yml",
    images: &["etcd", "galera", "wordpress"],
    before_cut: "mariadb wordpress -e 'create table if not exists cut (id int primary key);
        replace into cut values (1)'",
    after_cut: "mariadb -Ne 'show status' | grep -x 'wsrep_cluster_size.3'
        mariadb wordpress -Ne 'replace into cut values (2); select id from cut' | grep -x 1",
};

fn check_power_cut(cluster: &Cluster, database: &Database) -> Result<()> {
    let Database { stack, service, .. } = database;
    let file = repository_root().join(database.file).display().to_string();
    database.images.iter().try_for_each(|image| load_image(cluster, image))?;
    admin(
        cluster,
        &format!("swarm stack deploy --detach --resolve-image never -c '{file}' {stack}"),
    )?;
    wait_for_script(cluster, service, database.before_cut)?;

    cut_power_of_all(cluster)?;

    wait_for_script(cluster, service, database.after_cut)?;
    admin(cluster, &format!("swarm stack rm -d {stack}")).map(drop)
}

fn wait_for_script(cluster: &Cluster, service: &str, script: &str) -> Result<()> {
    cluster.until("three working members", LONG_TIMEOUT, || {
        let healthy = cluster.running_tasks(service)?.len();
        let members = cluster.containers(service)?;
        ensure!(healthy == 3 && members.len() == 3, "{healthy} of {members:?} are healthy");

        for (host, id) in members {
            cluster
                .host(host)
                .docker(&["exec", &id, "timeout", "30", "sh", "-ec", script])?
                .ok()?;
        }
        Ok(())
    })
}
