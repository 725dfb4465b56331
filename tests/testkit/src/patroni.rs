//! Runs `examples/postgres-ha` as the stack `pg`, with clients that record each acknowledged row.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::cluster::Cluster;
use crate::example_images::load_image;
use crate::output::run_with_timeout;
use crate::tools::repository_root;

/// Covers a failover and the rewind of the former primary on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Deploys the stack without the lines that contain one of `omitted`, and creates the table.
pub fn deploy(cluster: &Cluster, omitted: &[&str]) -> Result<()> {
    let example = repository_root().join("examples/postgres-ha");
    let text = fs::read_to_string(example.join("stack.yml"))?
        .replace("file: .", &format!("file: {}", example.display()));
    let lines = text.lines().filter(|line| !omitted.iter().any(|word| line.contains(*word)));
    let file = cluster.testbed().dir().join("pg.yml");
    fs::write(&file, Vec::from_iter(lines).join("\n"))?;

    load_image(cluster, "etcd")?;
    load_image(cluster, "patroni")?;
    run_swarm(
        cluster,
        "stack deploy --detach --resolve-image never -c",
        &[&file.to_string_lossy(), "pg"],
    )?;

    let primary = wait_for_members(cluster)?.primary;
    query(cluster, primary, "create table rows (id text primary key)").map(drop)
}

/// The numbers of the hosts of two members.
#[derive(Debug, Clone, Copy)]
pub struct MemberHosts {
    pub primary: u8,
    pub synchronous: u8,
}

/// Waits until all members are healthy, and Patroni has a replica that it may promote.
pub fn wait_for_members(cluster: &Cluster) -> Result<MemberHosts> {
    cluster.until("the members of Patroni", TIMEOUT, || {
        ensure_etcd_passes_checks(cluster)?;
        for service in ["pg_etcd", "pg_db"] {
            let healthy = cluster.running_tasks(service)?.len();
            ensure!(healthy == 3, "{service} has {healthy} healthy tasks");
        }

        let primary = find_member(cluster, "primary")?;
        let states = query(cluster, primary, "select state from pg_stat_replication")?;
        ensure!(states == "streaming\nstreaming", "the replicas are {states:?}");
        Ok(MemberHosts { primary, synchronous: find_member(cluster, "sync")? })
    })
}

/// After a partition, a member may have failed two checks and be about to fail the third. The
/// managers still call it healthy then, so this asks the engines.
fn ensure_etcd_passes_checks(cluster: &Cluster) -> Result<()> {
    // The baseline of the benchmark has no health check.
    let format = "{{with .State.Health}}{{.FailingStreak}}{{else}}0{{end}}";

    for (host, id) in cluster.containers("pg_etcd")? {
        let failures = cluster.host(host).docker(&["inspect", "--format", format, &id])?.ok()?;
        ensure!(failures == "0", "etcd on h{host} has failed its last {failures} checks");
    }
    Ok(())
}

fn find_member(cluster: &Cluster, role: &str) -> Result<u8> {
    let url = format!("http://127.0.0.1:8008/{role}");
    for (host, id) in cluster.containers("pg_db")? {
        if cluster.host(host).docker(&["exec", &id, "wget", "-qO-", &url])?.status.success() {
            return Ok(host);
        }
    }
    bail!("no member passes {url}")
}

/// Replaces all members, and waits for the new ones.
pub fn update_members(cluster: &Cluster) -> Result<()> {
    run_swarm(cluster, "service update --force --quiet --no-resolve-image pg_db", &[])?;
    wait_for_members(cluster).map(drop)
}

pub fn query(cluster: &Cluster, host: u8, sql: &str) -> Result<String> {
    exec(cluster, host, &["psql", "-Atc", sql])
}

/// Runs a command in the member on a host.
pub fn exec(cluster: &Cluster, host: u8, command: &[&str]) -> Result<String> {
    let members = cluster.containers("pg_db")?;
    let (_, id) =
        members.iter().find(|member| member.0 == host).context("the host has no member")?;

    let mut arguments = vec!["exec", id.as_str()];
    arguments.extend_from_slice(command);
    cluster.host(host).docker(&arguments)?.ok()
}

/// Runs `swarm` on the first host, with the words of `line` and then `arguments`.
pub fn run_swarm(cluster: &Cluster, line: &str, arguments: &[&str]) -> Result<()> {
    let mut command = cluster.agent(1).swarm_command()?;
    command.args(line.split_whitespace()).args(arguments);
    run_with_timeout(command, TIMEOUT, None)?.ok().map(drop)
}

/// A service that inserts rows. It has no timeout for a query, so it depends on resets.
#[derive(Debug)]
pub struct RowWriter {
    pub name: &'static str,
    /// A connection string of libpq.
    pub target: &'static str,
    pub pause_seconds: f64,
}

#[derive(Debug)]
pub struct AcknowledgedRow {
    pub id: String,
    /// Each promotion starts the next timeline.
    pub timeline: u32,
    pub since_epoch: Duration,
}

impl RowWriter {
    /// `placement` has flags of `service create`.
    pub fn start(&self, cluster: &Cluster, placement: &str) -> Result<()> {
        let journals = self.journal_dir(cluster);
        fs::create_dir_all(&journals)?;
        fs::write(journals.join("writer.py"), include_str!("scripts/row_writer.py"))?;
        for host in cluster.testbed().hosts() {
            fs::File::options().create(true).append(true).open(journals.join(host.hostname()))?;
        }

        let Self { name, target, pause_seconds } = self;
        let create = format!(
            "service create --detach --no-resolve-image --name {name} {placement} --user root
            --network pg_default --secret source=pg_db-password,target=db-password
            --mount type=bind,source={},target=/journals --label swarm.volume.shared=/journals
            --env NODE={{{{.Node.Hostname}}}} --stop-signal KILL swarm-example/patroni:1 sh -c",
            journals.display()
        );
        let script =
            format!("exec python3 /journals/writer.py '{target}' /journals/$NODE {pause_seconds}");
        run_swarm(cluster, &create, &[&script])
    }

    /// Waits for a row that the task on this host has sent after the call.
    pub fn wait_for_row(&self, cluster: &Cluster, host: u8) -> Result<AcknowledgedRow> {
        // The next row may already be committed.
        let index = self.read_journal(cluster, host)?.len() + 1;

        cluster.until(&format!("a write from h{host}"), TIMEOUT, || {
            self.read_journal(cluster, host)?.into_iter().nth(index).context("there is none")
        })
    }

    pub fn read_journal(&self, cluster: &Cluster, host: u8) -> Result<Vec<AcknowledgedRow>> {
        let text = fs::read_to_string(self.journal_dir(cluster).join(format!("h{host}")))?;
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(parse_row).collect()
    }

    fn journal_dir(&self, cluster: &Cluster) -> PathBuf {
        cluster.testbed().dir().join(self.name)
    }
}

fn parse_row(line: &str) -> Result<AcknowledgedRow> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [id, timeline, micros] = fields[..] else { bail!("invalid line in a journal: {line}") };

    Ok(AcknowledgedRow {
        id: id.to_owned(),
        timeline: timeline.parse()?,
        since_epoch: Duration::from_micros(micros.parse()?),
    })
}
