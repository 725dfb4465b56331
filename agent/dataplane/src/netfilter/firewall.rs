//! Lets the routing mesh pass the host's firewall. The functions run in the host namespace.
//!
//! A drop in any table is final, so the agent's own nftables table cannot accept packets on behalf
//! of iptables. The agent therefore has a chain in iptables' `filter` table. `FORWARD` jumps to it.
//! It passes the packets of the agent's devices to `DOCKER-USER`, if that chain exists and they
//! have not passed it yet, and then accepts them.
//!
//! firewalld needs two more things. The uplink must be in a zone that accepts its packets. And a
//! reload flushes iptables but not the agent's DNAT rules, which would open the ports that
//! `DOCKER-USER` closes. So a rule in iptables sets [`FILTERED_MARK`], and the agent's table drops
//! new connections without it. The agent restores that rule last.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::desired::Family;
use crate::error::{Error, chain};
use crate::names::Prefix;
use crate::program;
use crate::report::Report;

/// The packet mark bit that shows that iptables has its rules. It exists only within the forward
/// hook, for packets to the agent's devices.
pub(crate) const FILTERED_MARK: u32 = 0x1000_0000;
pub(crate) const DOCKER_USER: &str = "DOCKER-USER";
/// firewalld creates this directory when it starts, and may leave it behind.
const FIREWALLD_DIR: &str = "/run/firewalld";
/// The calls delay the starts of containers.
const FIREWALLD_TIMEOUT: Duration = Duration::from_secs(5);
const FIREWALLD_BUS_NAME: &str = "org.fedoraproject.FirewallD1";

/// Returns whether the agent's table must require [`FILTERED_MARK`]; `is_mark_required` is the
/// previous result. Does nothing on a host without iptables.
pub(crate) fn ensure_rules(
    prefix: Prefix,
    family: Family,
    is_mark_required: bool,
    report: &mut Report,
) -> Result<bool, Error> {
    let mark = mark_rule(prefix);
    // A reload that starts after this listing must not get the mark back in this pass.
    let mangle = if Path::new(FIREWALLD_DIR).exists() { list(family, "mangle")? } else { None };
    let has_mark =
        mangle.as_ref().is_some_and(|rules| rules.lines().any(|line| line == format!("-A {mark}")));
    let has_firewalld = mangle.is_some() && is_firewalld_running();

    // firewalld responds only after it has finished a reload.
    let started_at = Instant::now();
    if has_firewalld && let Err(error) = ensure_zone(&prefix.uplink(), report) {
        report.warnings.push(chain("could not put the uplink into a zone of firewalld", &error));
    }
    let may_be_reloading = started_at.elapsed() >= FIREWALLD_TIMEOUT;

    let Some(listing) = list(family, "filter")? else { return Ok(false) };
    let forward = ForwardChain::compare(prefix, &listing);
    if !forward.commands.is_empty() {
        restore(family, "filter", &forward.commands)?;
    }
    for subject in &forward.missing {
        report.record_addition(format!("{} {subject}", iptables(family)));
    }

    match (has_firewalld, has_mark) {
        (true, false) if may_be_reloading => {
            report
                .warnings
                .push("the published ports wait for firewalld to finish its reload".to_owned());
            return Ok(is_mark_required);
        }
        (true, false) => {
            restore(family, "mangle", &[format!("-I {mark}")])?;
            report.record_addition(format!("{} rule -t mangle {mark}", iptables(family)));
        }
        // firewalld has stopped. The mark stays until the agent's table no longer requires it.
        (false, true) if !is_mark_required => restore(family, "mangle", &[format!("-D {mark}")])?,
        _ => {}
    }
    Ok(has_firewalld)
}

/// Returns the missing parts of the agent's chain. `None` means that the host has no iptables.
pub(crate) fn observe_missing(
    prefix: Prefix,
    family: Family,
) -> Result<Option<Vec<String>>, Error> {
    Ok(list(family, "filter")?.map(|listing| ForwardChain::compare(prefix, &listing).missing))
}

/// Returns whether `FORWARD` drops packets by default and no rule accepts those of dockerd's
/// bridges. Blocks.
pub fn observe_blocked_bridges() -> Result<bool, Error> {
    let listing = list(Family::V4, "filter")?.unwrap_or_default();
    Ok(blocks_bridges(&listing))
}

/// With its backend nftables, dockerd has no rules in iptables. The operator then accepts the
/// bridges, for example in a chain of ufw.
fn blocks_bridges(listing: &str) -> bool {
    let accepts_bridge = listing.lines().any(|rule| {
        let words = Vec::from_iter(rule.split(' '));
        let is_from_bridge =
            words.windows(2).any(|pair| matches!(pair, ["-i", "docker_gwbridge" | "docker+"]));
        is_from_bridge && words.ends_with(&["-j", "ACCEPT"])
    });

    has_drop_policy(listing) && !has_engine_rules(listing) && !accepts_bridge
}

/// `listing` is the output of `iptables -S`.
pub(crate) fn has_drop_policy(listing: &str) -> bool {
    listing.lines().any(|line| line == "-P FORWARD DROP")
}

/// Returns whether `FORWARD` has rules of dockerd. `listing` is the output of `iptables -S`.
///
/// The jump to [`DOCKER_USER`] does not count, because it outlasts a switch to the backend nftables.
pub(crate) fn has_engine_rules(listing: &str) -> bool {
    rules_of(listing, "FORWARD")
        .iter()
        .any(|rule| rule.to_ascii_lowercase().contains("docker") && !rule.ends_with(DOCKER_USER))
}

pub(crate) fn remove_rules(prefix: Prefix, family: Family) -> Result<(), Error> {
    let chain = prefix.forward_chain();
    for (table, rule) in [("filter", format!("FORWARD -j {chain}")), ("mangle", mark_rule(prefix))]
    {
        // A table that iptables cannot read has never got a rule from the agent.
        let listing = list(family, table).ok().flatten().unwrap_or_default();
        let mut commands: Vec<_> = listing
            .lines()
            .filter(|line| *line == format!("-A {rule}"))
            .map(|_| format!("-D {rule}"))
            .collect();
        if listing.lines().any(|line| line == format!("-N {chain}")) {
            commands.extend([format!("-F {chain}"), format!("-X {chain}")]);
        }

        if !commands.is_empty() {
            restore(family, table, &commands)?;
        }
    }
    Ok(())
}

/// Takes the uplink out of its zone.
pub(crate) fn remove_from_zone(prefix: Prefix) -> Result<(), Error> {
    if !Path::new(FIREWALLD_DIR).exists() || !is_firewalld_running() {
        return Ok(());
    }

    let device = prefix.uplink();
    match call_firewalld("getZoneOfInterface", &[&device])?.first() {
        Some(zone) => call_firewalld("removeInterface", &[zone, &device]).map(drop),
        None => Ok(()),
    }
}

/// The difference between the `filter` table and the agent's chain with its jump.
#[derive(Debug, Default, PartialEq, Eq)]
struct ForwardChain {
    /// The input for `iptables-restore` that removes the difference.
    commands: Vec<String>,
    /// Omits the changes that only follow dockerd's normal work.
    missing: Vec<String>,
}

impl ForwardChain {
    /// `listing` is the output of `iptables -S`.
    fn compare(prefix: Prefix, listing: &str) -> Self {
        let chain = prefix.forward_chain();
        let to_docker_user = format!("-j {DOCKER_USER}");
        let to_chain = format!("-j {chain}");
        let forward = rules_of(listing, "FORWARD");
        let position = |rule: &str| forward.iter().position(|known| *known == rule);
        let own = position(&to_chain);

        // dockerd moves its jump to the top. A packet must pass DOCKER-USER only once, because its
        // rules may count packets.
        let has_passed = match (position(&to_docker_user), own) {
            (Some(dockers), Some(own)) => dockers < own,
            _ => false,
        };

        let short =
            vec![format!("! -i {prefix}+ ! -o {prefix}+ -j RETURN"), "-j ACCEPT".to_owned()];
        let long = vec![short[0].clone(), to_docker_user, short[1].clone()];
        let has_docker_user = listing.lines().any(|line| line == format!("-N {DOCKER_USER}"));
        let desired = if has_docker_user && !has_passed { &long } else { &short };

        let observed = rules_of(listing, &chain);
        let mut diff = Self::default();
        if observed != *desired {
            diff.commands.push(format!(":{chain} - [0:0]"));
            diff.commands.extend(desired.iter().map(|rule| format!("-A {chain} {rule}")));
            // A switch between the two forms only follows dockerd, and is no repair.
            if observed != short && observed != long {
                diff.missing.push(format!("chain {chain}"));
            }
        }

        // An existing jump never moves, so the rules that the operator inserts above it keep their
        // precedence.
        if own.is_none() {
            diff.commands.push(format!("-I FORWARD 1 {to_chain}"));
            diff.missing.push(format!("rule FORWARD {to_chain}"));
        }
        diff
    }
}

pub(crate) fn rules_of<'a>(listing: &'a str, chain: &str) -> Vec<&'a str> {
    listing.lines().filter_map(|line| line.strip_prefix(&format!("-A {chain} "))).collect()
}

/// In the form that `iptables -S` prints.
fn mark_rule(prefix: Prefix) -> String {
    format!("FORWARD -o {prefix}+ -j MARK --set-xmark {FILTERED_MARK:#x}/{FILTERED_MARK:#x}")
}

/// Returns `None` if iptables is not installed.
pub(crate) fn list(family: Family, table: &str) -> Result<Option<String>, Error> {
    match program::run(iptables(family), &["--wait", "--table", table, "--list-rules"], "") {
        Err(Error::Run { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        listing => listing.map(Some),
    }
}

/// Applies the commands atomically.
pub(crate) fn restore(family: Family, table: &str, commands: &[String]) -> Result<(), Error> {
    let name = match family {
        Family::V4 => "iptables-restore",
        Family::V6 => "ip6tables-restore",
    };

    let script = format!("*{table}\n{}\nCOMMIT\n", commands.join("\n"));
    program::run(name, &["--wait", "--noflush"], &script).map(drop)
}

pub(crate) fn iptables(family: Family) -> &'static str {
    match family {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    }
}

/// Puts the device into the zone `docker`, unless the operator has chosen a zone. firewalld keeps
/// that across reloads, but not restarts.
fn ensure_zone(device: &str, report: &mut Report) -> Result<(), Error> {
    if !is_firewalld_running() || !call_firewalld("getZoneOfInterface", &[device])?.is_empty() {
        return Ok(());
    }

    // dockerd creates its zone only if firewalld ran first. Both zones accept everything.
    let has_docker_zone = call_firewalld("getZones", &[])?.iter().any(|zone| zone == "docker");
    let zone = if has_docker_zone { "docker" } else { "trusted" };

    call_firewalld("addInterface", &[zone, device])?;
    report.record_addition(format!("device {device} in firewalld's zone {zone}"));
    Ok(())
}

/// The call fails on a host without D-Bus, where firewalld cannot run either.
fn is_firewalld_running() -> bool {
    const BUS: &str = "org.freedesktop.DBus";
    let response = program::run(
        "busctl",
        &["call", BUS, "/org/freedesktop/DBus", BUS, "NameHasOwner", "s", FIREWALLD_BUS_NAME],
        "",
    );
    response.is_ok_and(|response| response.trim() == "b true")
}

/// Calls a method of the zone interface, and returns the non-empty strings of the response.
/// `busctl` comes with systemd, and takes a hundredth of the time of `firewall-cmd`.
fn call_firewalld(method: &str, arguments: &[&str]) -> Result<Vec<String>, Error> {
    let interface = format!("{FIREWALLD_BUS_NAME}.zone");
    let signature = "s".repeat(arguments.len());
    let timeout = format!("--timeout={}", FIREWALLD_TIMEOUT.as_secs());
    let call = [
        "call",
        "--auto-start=no",
        &timeout,
        FIREWALLD_BUS_NAME,
        "/org/fedoraproject/FirewallD1",
        &interface,
        method,
    ];

    let response = program::run("busctl", &[&call[..], &[&signature], arguments].concat(), "")?;
    let quoted = response.split('"').skip(1).step_by(2);
    Ok(quoted.filter(|text| !text.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_that_drops_blocks_the_bridges_unless_a_rule_accepts_them() {
        for (rule, is_blocked) in [
            ("-A FORWARD -j DOCKER-FORWARD", false),
            ("-A ufw-user-forward -i docker_gwbridge -j ACCEPT", false),
            ("-A FORWARD -j ufw-before-forward", true),
            // dockerd leaves this rule and its policy behind when it switches to nftables.
            ("-A FORWARD -j DOCKER-USER", true),
        ] {
            assert_eq!(blocks_bridges(&format!("-P FORWARD DROP\n{rule}\n")), is_blocked, "{rule}");
            assert!(!blocks_bridges(&format!("-P FORWARD ACCEPT\n{rule}\n")), "{rule}");
        }
    }
}
