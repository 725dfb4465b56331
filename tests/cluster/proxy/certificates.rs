//! Certificates from a secret and from a real ACME server.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;
use swarm_tests::services::{swarm, swarm_stdout, update};

use super::client::{OK, wait_on_all_nodes};
use super::knot::{Knot, TSIG_SECRET};
use super::pebble::{Pebble, create_self_signed, path, set_address, shell};
use super::{NODES, SHOP};
use crate::faults::failover::leader;
use crate::operations::metrics::expect_metric;

/// Texts in Pebble's log.
const ORDERED: &str = "Added order";
const FINALIZED: &str = "Processing finalization";
const ISSUED: &str = "Issued certificate";

pub(super) fn secrets_and_acme_provide_certificates(cluster: &Cluster) -> Result<()> {
    with_pebble(cluster, |pebble| {
        one_order_survives_elections(cluster, pebble)?;
        a_closed_port_and_wrong_dns_are_overcome(cluster, pebble)?;
        the_key_is_only_in_the_backup(cluster)?;
        pebble.expect_in_log("accounts in memory", 1)?;
        pebble.expect_in_log(ISSUED, 3)?;
        let knot = Knot::start(cluster)?;
        let result = a_wildcard_survives_an_election(cluster, pebble, &knot)
            .and_then(|()| dns_validates_other_names(cluster, pebble, &knot));
        result.and(swarm_stdout(cluster, "route zone rm --force wild.test")).map(drop)
    })
}

/// A secret serves the usual route meanwhile, so Pebble receives no order for it.
fn with_pebble(cluster: &Cluster, check: impl FnOnce(&Pebble) -> Result<()>) -> Result<()> {
    let result = serve_wildcard_from_secret(cluster).and_then(|()| check(&Pebble::start(cluster)?));
    swarm_stdout(cluster, "update --acme-email= --acme-directory= --acme-ca-cert=")?;
    update(cluster, "shop", "--label-add swarm.route=shop.example.com:8080")?;
    result.and(swarm_stdout(cluster, "secret rm wildcard"))?;
    wait_on_all_nodes(cluster, SHOP, OK)
}

fn serve_wildcard_from_secret(cluster: &Cluster) -> Result<()> {
    for command in ["create --label swarm.certificate", "update"] {
        create_self_signed(cluster, "wildcard", "DNS:*.example.com")?;
        shell(cluster, "openssl rsa -traditional -in wildcard.key -out wildcard.rsa")?;
        shell(
            cluster,
            &format!("cat wildcard.pem wildcard.rsa | swarm secret {command} wildcard -"),
        )?;
        wait_for_https(cluster, "shop.example.com", "wildcard.pem")?;
    }
    wait_for_row(cluster, "shop.example.com shop 3/3 secret wildcard []")
}

fn one_order_survives_elections(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    pebble.hold_after(ORDERED)?;
    add_route(cluster, "http.test", cluster.host(2).ip())?;
    // The cluster's CA stands in.
    wait_on_all_nodes(cluster, "https://http.test", OK)?;
    for next_hold in [FINALIZED, ""] {
        pebble.wait_until_held()?;
        kill_leader(cluster)?;
        pebble.hold_after(next_hold)?;
    }
    wait_for_https(cluster, "http.test", "root.pem")?;
    ensure!(
        pebble.log()?.contains("http://http.test:80/.well-known/acme-challenge/"),
        "{}",
        pebble.log()?
    );

    update(cluster, "shop", "--route-rm http.test:8080")?;
    update(cluster, "shop", "--route-add http.test:8080")?;
    wait_for_row(cluster, "http.test shop 3/3 acme []")?;
    pebble.expect_in_log(ORDERED, 1)
}

fn kill_leader(cluster: &Cluster) -> Result<()> {
    cluster.agent(leader(cluster)?.0).manager().context("no manager")?.kill()?;
    for node in NODES {
        cluster.until("a manager with a leader", TIMEOUT, || {
            cluster.swarm(node, &["node", "ls"])?.ok()
        })?;
        expect_metric(cluster, node, "/metrics", "swarm_agent_has_session", |has_session| {
            has_session == 1.0
        })?;
    }
    Ok(())
}

fn a_closed_port_and_wrong_dns_are_overcome(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    const REASON: &str = "moved.test resolves to 203.0.113.9, which is no node; the ACME server could not validate the name: ";
    set_address(cluster, "alpn.test", cluster.host(3).ip())?;
    set_address(cluster, "moved.test", Ipv4Addr::new(203, 0, 113, 9))?;
    cluster.host(3).sh("nft 'table inet closed { chain input { type filter hook input priority 0; tcp dport 80 reject; }; }'")?.ok()?;
    let by_alpn = update(cluster, "shop", "--route-add alpn.test:8080 --route-add moved.test:8080")
        .and_then(|()| wait_for_https(cluster, "alpn.test", "root.pem"));
    cluster.host(3).sh("nft delete table inet closed")?.ok()?;
    by_alpn.context(pebble.log()?)?;

    wait_for_row(cluster, &format!("moved.test shop 3/3 cluster-ca [{REASON}"))?;
    let doctor = swarm(cluster, "doctor")?;
    ensure!(
        doctor.stdout.contains(&format!("ERROR: cluster: route-certificate: {REASON}")),
        "{doctor}"
    );
    let failures = r#"swarm_route_certificate_failures{host="moved.test"}"#;
    expect_metric(cluster, leader(cluster)?.0, "/metrics/manager", failures, |count| count >= 2.0)?;
    set_address(cluster, "moved.test", cluster.host(1).ip())?;
    wait_for_https(cluster, "moved.test", "root.pem")?;
    wait_for_row(cluster, "moved.test shop 3/3 acme []")
}

fn the_key_is_only_in_the_backup(cluster: &Cluster) -> Result<()> {
    let leaf = fetch_leaf(cluster, "http.test")?;
    let backup = shell(
        cluster,
        r#"age-keygen -o age; swarm backup --recipient "$(age-keygen -y age)" backup; age -d -i age backup | zstd -d"#,
    )?;
    let (_, rest) = backup.split_once(&leaf).context("the backup lacks the certificate")?;
    let key = rest.split("PRIVATE KEY-----").nth(1).context("the backup lacks the key")?;
    fs::write(
        path(cluster, "leaf.key"),
        format!("-----BEGIN PRIVATE KEY-----{key}PRIVATE KEY-----\n"),
    )?;
    shell(
        cluster,
        r#"test "$(openssl pkey -pubout <leaf.key)" = "$(openssl x509 -pubkey -noout <leaf.pem)""#,
    )?;
    let line = key.lines().nth(2).context("the key is too short")?;
    for agent in cluster.agents() {
        let places = format!("'{}' '{}'", agent.state_dir().display(), agent.log().display());
        let found = agent.host().sh(&format!(
            "grep -rlF -D skip -e '{line}' -e \"$(sed -n 3p '{}')\" {places}",
            path(cluster, "wildcard.rsa").display()
        ))?;
        ensure!(found.stdout.is_empty(), "{found}");
    }
    Ok(())
}

fn a_wildcard_survives_an_election(cluster: &Cluster, pebble: &Pebble, knot: &Knot) -> Result<()> {
    const ZONE: &str = "--domain '*.wild.test' wild.test";
    knot.set_zone("d3Jvbmc=", ZONE)?;
    wait_for_zone_problem(
        cluster,
        "*.wild.test: could not change the DNS zone wild.test: the name server refuses the TSIG key",
    )?;
    // Pebble logs this when the validation starts.
    pebble.hold_after(r#"wild.test"}, Challenge"#)?;
    knot.set_zone(TSIG_SECRET, ZONE)?;
    pebble.wait_until_held()?;
    knot.wait_for_challenges(1)?;
    let removal = swarm(cluster, "route zone rm wild.test")?;
    ensure!(
        removal.stderr.contains("has not removed the TXT record _acme-challenge.wild.test"),
        "{removal}"
    );
    kill_leader(cluster)?;
    pebble.hold_after("")?;
    update(cluster, "shop", "--route-add shop.wild.test:8080")?;
    wait_for_https(cluster, "shop.wild.test", "root.pem")?;
    shell(
        cluster,
        "openssl s_client -connect h2:443 -servername shop.wild.test </dev/null | openssl x509 -text | grep -F 'DNS:*.wild.test'",
    )?;
    wait_for_row(cluster, "shop.wild.test shop 3/3 acme []")?;
    knot.wait_for_challenges(0)?;
    pebble.expect_in_log(ISSUED, 4)
}

/// The apex is closed to HTTP-01, `alias` has a CNAME for its challenges, and `bare` has only the
/// address of the wildcard record.
fn dns_validates_other_names(cluster: &Cluster, pebble: &Pebble, knot: &Knot) -> Result<()> {
    let flags = ["", "*.", "*.alias.", "*.bare."]
        .map(|labels| format!("--domain '{labels}wild.test'"))
        .join(" ");
    knot.set_zone(TSIG_SECRET, &format!("{flags} wild.test"))?;
    wait_for_zone_problem(cluster, "a challenge would take *.bare.wild.test out of DNS")?;
    cluster.until("two more certificates", TIMEOUT, || pebble.expect_in_log(ISSUED, 6))?;
    knot.wait_for_challenges(0)?;
    for agent in cluster.agents() {
        let found = agent.host().sh(&format!(
            "grep -rlF -D skip {TSIG_SECRET} '{}' '{}'",
            agent.state_dir().display(),
            agent.log().display()
        ))?;
        ensure!(found.stdout.is_empty(), "{found}");
    }
    Ok(())
}

fn wait_for_zone_problem(cluster: &Cluster, text: &str) -> Result<()> {
    cluster.until(text, TIMEOUT, || {
        let rows = swarm_stdout(cluster, "route zone ls")?;
        ensure!(rows.contains(text), "{rows}");
        Ok(())
    })
}

/// Needs a Pebble with ARI and profiles, which `make test-long PART=acme` provides.
pub(super) fn renewal_follows_ari(cluster: &Cluster) -> Result<()> {
    with_pebble(cluster, |pebble| {
        add_route(cluster, "ari.test", cluster.host(2).ip())?;
        wait_for_https(cluster, "ari.test", "root.pem")?;
        let first = fetch_leaf(cluster, "ari.test")?;
        // Without ARI, the renewal would start after 300 s.
        let started_at = std::time::Instant::now();
        let [start, end] = [75, 80].map(|seconds| {
            shell(cluster, &format!("date --utc --date '{seconds} seconds' +%FT%TZ"))
        });
        let window = serde_json::json!({"suggestedWindow": {"start": start?, "end": end?}});
        fs::write(
            path(cluster, "window.json"),
            serde_json::json!({"Certificate": first, "ARIResponse": window.to_string()})
                .to_string(),
        )?;
        pebble.manage("set-renewal-info/ --data @window.json")?;
        cluster
            .until("the renewal", Duration::from_secs(120), || pebble.expect_in_log(ISSUED, 2))?;
        println!("renewed after {:.0?}", started_at.elapsed());
        ensure!(started_at.elapsed() > Duration::from_secs(74), "the renewal preceded its window");
        cluster.until("the new certificate", TIMEOUT, || {
            (fetch_leaf(cluster, "ari.test")? != first).then_some(()).context("the first one")
        })?;
        wait_for_https(cluster, "ari.test", "root.pem")?;
        pebble.expect_in_log("is a replacement of", 1)?;
        pebble.expect_in_log(ORDERED, 2)
    })
}

fn add_route(cluster: &Cluster, name: &str, address: Ipv4Addr) -> Result<()> {
    set_address(cluster, name, address)?;
    update(cluster, "shop", &format!("--route-add {name}:8080"))
}

/// Returns the served certificate, and writes it to `leaf.pem`.
fn fetch_leaf(cluster: &Cluster, name: &str) -> Result<String> {
    shell(
        cluster,
        &format!(
            "openssl s_client -connect {name}:443 </dev/null | openssl x509 >leaf.pem; cat leaf.pem"
        ),
    )
}

fn wait_for_https(cluster: &Cluster, name: &str, root: &str) -> Result<()> {
    wait_on_all_nodes(
        cluster,
        &format!("--cacert '{}' https://{name}", path(cluster, root).display()),
        OK,
    )
}

fn wait_for_row(cluster: &Cluster, start: &str) -> Result<()> {
    cluster.until(start, TIMEOUT, || {
        let rows = swarm_stdout(
            cluster,
            "route ls --format '{{.Host}} {{.Service}} {{.Tasks}} {{.Certificate}} [{{.Error}}]'",
        )?;
        ensure!(rows.lines().any(|row| row.starts_with(start)), "{rows}");
        Ok(())
    })
}
