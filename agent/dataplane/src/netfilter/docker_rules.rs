//! Finds the iptables rules with which dockerd forces the VNI of an encrypted overlay through
//! IPsec.
//!
//! dockerd 20.10 leaves them behind when it leaves its swarm. They then cut any other network with
//! that VNI.

use crate::desired::Family;
use crate::error::Error;
use crate::netfilter::firewall;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VniRule {
    pub vni: u32,
    /// The shell command that deletes the rule.
    pub removal: String,
}

/// Returns the rules of the calling thread's namespace that drop or mark the packets of one VNI on
/// this UDP port. Blocks.
pub fn observe_vni_rules(port: u16) -> Result<Vec<VniRule>, Error> {
    let mut rules = Vec::new();
    for table in ["filter", "mangle"] {
        let listing = firewall::list(Family::V4, table)?.unwrap_or_default();
        rules.extend(listing.lines().filter_map(|line| parse_rule(table, line, port)));
    }
    Ok(rules)
}

fn parse_rule(table: &str, line: &str, port: u16) -> Option<VniRule> {
    let rule =
        line.strip_prefix("-A ").filter(|rule| rule.contains(&format!(" --dport {port} ")))?;
    let [options, expression, target] = rule.split('"').collect::<Vec<_>>()[..] else {
        return None;
    };

    let vni = match options.split_whitespace().next_back()? {
        "--u32" => {
            let (_, shifted_vni) = expression.split_once("@0xc&0xffffff00=0x")?;
            u32::from_str_radix(shifted_vni, 16).ok()? >> 8
        }
        // The opcode 21 compares with the constant in the last field.
        "--bytecode" => {
            let comparison =
                expression.split(',').find(|instruction| instruction.starts_with("21 "))?;
            comparison.rsplit(' ').next()?.parse().ok()?
        }
        _ => return None,
    };

    if !target.contains("-j DROP") && !target.contains("-j MARK") {
        return None;
    }
    Some(VniRule { vni, removal: format!("iptables -t {table} -D {rule}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_rule_name_their_vni() {
        let bpf = r#"bpf --bytecode "7,32 0 0 4294963252,7 0 0 0,64 0 0 4,116 0 0 8,21 1 0 4097,6 0 0 0,6 0 0 4294967295""#;
        for matcher in [r#"u32 --u32 "0x0>>0x16&0x3c@0xc&0xffffff00=0x100100""#, bpf] {
            let vni = |(port, target)| {
                parse_rule(
                    "filter",
                    &format!("-A INPUT -p udp -m udp --dport 4789 -m {matcher} -j {target}"),
                    port,
                )
                .map(|rule| rule.vni)
            };
            assert_eq!(
                [(4789, "DROP"), (4789, "MARK --set-xmark 0xd0c4e3/0xffffffff")].map(vni),
                [Some(4097); 2]
            );
            assert_eq!([(4789, "ACCEPT"), (478, "DROP")].map(vni), [None; 2]);
        }
    }
}
