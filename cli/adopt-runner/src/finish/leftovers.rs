//! Removes what Docker's swarm leaves in the kernel of a host. Each object must have a mark or a
//! name that only dockerd gives.

use crate::hosts::SwarmHost;
use std::collections::BTreeMap;
use std::time::Duration;
use swarm_console::error::CliResult;
use swarm_console::wait::retry;
use swarm_hosts::quote;

/// Docker's packet mark for encrypted networks. It is also the request id of its IPsec states.
const ENCRYPTION_MARK: &str = "0xd0c4e3";
const INGRESS_CHAIN: &str = "DOCKER-INGRESS";
/// Covers the wait for the lock of iptables.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);

/// `networks` has the ids of Docker's networks as keys.
pub(super) async fn remove_leftovers(
    host: &SwarmHost,
    networks: &BTreeMap<String, String>,
) -> CliResult {
    // dockerd may still be removing some of the same objects.
    retry("remove what Docker's swarm has left", async || {
        // The devices go first, because the rules keep their packets encrypted.
        remove_devices(host, networks).await?;

        for program in ["iptables", "ip6tables"] {
            // dockerd has written no rule with a program that does not work.
            let save = format!("! {program} -w -S INPUT >/dev/null 2>&1 || {program}-save");
            let saved = host.host.run(&save).await?;
            let changes = plan_rule_removal(&saved);
            if !changes.is_empty() {
                let restore = format!("{program}-restore -w --noflush");
                host.host.run_with(&restore, changes.as_bytes(), RESTORE_TIMEOUT).await?;
            }
        }

        remove_ipsec(host).await
    })
    .await
}

async fn remove_devices(host: &SwarmHost, networks: &BTreeMap<String, String>) -> CliResult {
    let links = host.host.run("ip -o -d link show type vxlan").await?;
    for device in links.lines().filter_map(find_docker_device) {
        host.host.run(&format!("ip link delete dev {}", quote(device))).await?;
    }

    let mounts = host.host.run("grep '^nsfs ' /proc/mounts || [ $? = 1 ]").await?;
    let mount_points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    for path in mount_points.filter(|path| is_overlay_namespace(path, networks)) {
        // The kernel deletes the devices with their namespace.
        host.host.run(&format!("umount -l -- {0}; rm -f -- {0}", quote(path))).await?;
    }
    Ok(())
}

/// dockerd names a device `vx-VNI-NETWORK`, with the VNI in hexadecimal.
fn find_docker_device(line: &str) -> Option<&str> {
    let name = line.split(": ").nth(1)?;
    let vni: u32 = line.split_once("vxlan id ")?.1.split(' ').next()?.parse().ok()?;
    let network = name.strip_prefix(&format!("vx-{vni:06x}-"))?;
    if network.len() == 5 { Some(name) } else { None }
}

/// dockerd names the namespace `NUMBER-NETWORK`, cut to 12 characters.
fn is_overlay_namespace(path: &str, networks: &BTreeMap<String, String>) -> bool {
    let Some((_, name)) = path.rsplit_once("/netns/") else { return false };
    let Some((number, prefix)) = name.split_once('-') else { return false };

    name.len() == 12
        && number.parse::<u16>().is_ok()
        && networks.keys().any(|id| id.starts_with(prefix))
}

/// Returns the input for `iptables-restore`. The marking rules identify the others, so they go
/// last.
fn plan_rule_removal(saved: &str) -> String {
    let lines_of = |table: &'static str| {
        saved.lines().skip_while(move |line| *line != table).take_while(|line| *line != "COMMIT")
    };
    let set_mark = format!(" -j MARK --set-xmark {ENCRYPTION_MARK}/0xffffffff");
    let marking = lines_of("*mangle")
        .filter_map(|line| line.strip_prefix("-A OUTPUT -p udp ")?.strip_suffix(&set_mark));
    let vni_matches: Vec<_> = marking.collect();

    let is_leftover = |rule: &&str| {
        let Some((condition, target)) = rule.rsplit_once(" -j ") else { return false };
        let is_for_vni = vni_matches.iter().any(|vni_match| condition.ends_with(vni_match));
        let is_filter =
            condition.split(' ').next() == Some("INPUT") && matches!(target, "ACCEPT" | "DROP");
        target == INGRESS_CHAIN || (is_for_vni && (is_filter || rule.ends_with(&set_mark)))
    };

    let mut input = String::new();
    for table in ["*filter", "*nat", "*mangle"] {
        let rules = lines_of(table).filter_map(|line| line.strip_prefix("-A "));
        let mut commands: Vec<_> =
            rules.filter(is_leftover).map(|rule| format!("-D {rule}")).collect();
        if lines_of(table).any(|line| line.starts_with(&format!(":{INGRESS_CHAIN} "))) {
            commands.extend([format!("-F {INGRESS_CHAIN}"), format!("-X {INGRESS_CHAIN}")]);
        }
        if !commands.is_empty() {
            input += &format!("{table}\n{}\nCOMMIT\n", commands.join("\n"));
        }
    }
    input
}

async fn remove_ipsec(host: &SwarmHost) -> CliResult {
    // A kernel without IPsec fails the first command.
    let script = format!(
        "ip xfrm state count >/dev/null 2>&1 || exit 0\n\
         ip xfrm state deleteall reqid {ENCRYPTION_MARK}\n\
         ip -o xfrm policy"
    );
    let policies = host.host.run(&script).await?;

    let mark = format!("mark {ENCRYPTION_MARK}/0xffffffff");
    for policy in policies.lines().filter(|policy| policy.contains(&mark)) {
        let selector: Vec<_> =
            policy.split('\\').next().unwrap_or_default().split_whitespace().map(quote).collect();
        host.host
            .run(&format!(
                "ip xfrm policy delete {} dir out mark {ENCRYPTION_MARK} mask 0xffffffff",
                selector.join(" ")
            ))
            .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_docker_s_swarm_are_removed() {
        let vni = r#"-m udp --dport 4789 -m u32 --u32 "0x0>>0x16&0x3c@0xc&0xffffff00=0x100100""#;
        let mark = format!("OUTPUT -p udp {vni} -j MARK --set-xmark 0xd0c4e3/0xffffffff");
        let drop = format!("INPUT -p udp -m policy --dir in --pol none {vni} -j DROP");
        let foreign = format!(
            "-A INPUT -p udp -m udp --dport 4789 -j DROP\n-A {}\n-A FORWARD -j DOCKER",
            drop.replace("0x100100", "0x700")
        );
        let saved = format!(
            "*mangle\n-A {mark}\nCOMMIT\n*filter\n:DOCKER-INGRESS - [0:0]\n-A {drop}\n{foreign}\n-A FORWARD -j DOCKER-INGRESS\nCOMMIT\n"
        );
        let filter = format!(
            "-D {drop}\n-D FORWARD -j DOCKER-INGRESS\n-F DOCKER-INGRESS\n-X DOCKER-INGRESS"
        );
        assert_eq!(
            plan_rule_removal(&saved),
            format!("*filter\n{filter}\nCOMMIT\n*mangle\n-D {mark}\nCOMMIT\n")
        );
        assert_eq!(plan_rule_removal(&format!("*filter\n{foreign}\nCOMMIT\n")), "");
    }

    #[test]
    fn devices_and_namespaces_need_docker_s_names() {
        assert_eq!(
            find_docker_device("7: vx-001001-lab53: <UP> \\ vxlan id 4097 srcport 0 0"),
            Some("vx-001001-lab53")
        );
        assert_eq!(find_docker_device("7: vx-001001-lab53: <UP> \\ vxlan id 7 srcport 0 0"), None);
        assert_eq!(find_docker_device("7: vxlan0: <UP> \\ vxlan id 4097 srcport 0 0"), None);
        let networks =
            BTreeMap::from([("lab5328kgooj688ms43v3dexf".to_owned(), "back".to_owned())]);
        let found = ["1-lab5328kgo", "1-0m4b8r08c5", "1-l"]
            .map(|name| is_overlay_namespace(&format!("/run/docker/netns/{name}"), &networks));
        assert_eq!(found, [true, false, false]);
    }
}
