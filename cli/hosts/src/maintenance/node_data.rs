//! Decides which data keeps `swarm node drain` from starting, and which volumes can move.
//!
//! For example, `db.1` waits for the volume `rows` and for the path `/srv/files` on h2. No move
//! copies the path, so `rows` stays too: the task would otherwise start without its files.

use std::collections::BTreeSet;
use swarm_types::{claims::is_bind_path, volumes::VolumeUse};

/// The data that slots have on one node.
#[derive(Debug, Clone)]
pub struct NodeData {
    pub uses: Vec<VolumeUse>,
    /// The names of the data that no move can copy.
    pub immovable: BTreeSet<String>,
    /// Whether the node is down, so that nothing can move.
    pub is_down: bool,
}

impl NodeData {
    /// Whether a report of the node may soon show that some of the data is empty.
    #[must_use]
    pub fn awaits_report(&self) -> bool {
        !self.is_down && self.uses.iter().any(|used| used.is_unchecked)
    }

    /// Returns one sentence for each use whose slot would wait for the node after a drain.
    #[must_use]
    pub fn describe_waits(&self) -> Vec<String> {
        self.uses.iter().filter(|used| used.sticky).map(describe_wait).collect()
    }

    /// Returns why a drain without `--leave-data` must not start.
    #[must_use]
    pub fn describe_refusal(&self, moves_volumes: bool) -> Option<String> {
        const LEAVE: &str = "--leave-data, with which the tasks stop and wait for the node";

        let staying = self.list_staying_data();
        let awaited = self.uses.iter().filter(|used| used.sticky);
        let blocking = Vec::from_iter(
            awaited.filter(|used| !moves_volumes || staying.contains(used.volume.as_str())),
        );
        if blocking.is_empty() {
            return None;
        }

        let has_staying_data = blocking.iter().any(|used| staying.contains(used.volume.as_str()));
        let advice = if self.is_down {
            format!("The node is down, so --move-volumes can copy nothing. Use {LEAVE}.")
        } else if blocking.iter().all(|used| used.is_unchecked) {
            format!("Run the command again when the tasks have started, or use {LEAVE}.")
        } else if has_staying_data {
            format!(
                "--move-volumes copies no bind and no volume of a plugin, and a task needs all of \
                 its data. Use {LEAVE}."
            )
        } else {
            format!("Use --move-volumes, which first moves the data to other nodes, or {LEAVE}.")
        };

        let mut lines = Vec::from_iter(blocking.into_iter().map(describe_wait));
        lines.push(advice);
        Some(lines.join("\n"))
    }

    /// Returns the data that cannot move, and all other data of the slots that wait for it.
    #[must_use]
    pub fn list_staying_data(&self) -> BTreeSet<&str> {
        if self.is_down {
            return self.uses.iter().map(|used| used.volume.as_str()).collect();
        }

        // A move takes along each slot that shares one of its volumes, so the search repeats.
        let mut staying = BTreeSet::from_iter(self.immovable.iter().map(String::as_str));
        loop {
            let holding = self
                .uses
                .iter()
                .filter(|used| used.sticky && staying.contains(used.volume.as_str()));
            let held_slots = BTreeSet::from_iter(holding.map(|used| (&used.service, used.slot)));

            let count = staying.len();
            let held =
                self.uses.iter().filter(|used| held_slots.contains(&(&used.service, used.slot)));
            staying.extend(held.map(|used| used.volume.as_str()));
            if staying.len() == count {
                return staying;
            }
        }
    }
}

fn describe_wait(used: &VolumeUse) -> String {
    let noun = if is_bind_path(&used.volume) { "path" } else { "volume" };
    let data = format!("{noun} {} on node {}", used.volume, used.node);

    if used.is_unchecked {
        format!("{} may have files in {data}, which has not reported on it yet", used.slot_name())
    } else {
        format!("{} cannot run without {data}", used.slot_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses uses such as `db:rows`. A slot after `~` fails over, and a path cannot move.
    fn parse(text: &str) -> NodeData {
        let parse_use = |word: &str| {
            let (service, volume) = word.trim_start_matches('~').split_once(':').unwrap();
            VolumeUse {
                volume: volume.into(),
                service: service.into(),
                slot: 1,
                node: "h2".into(),
                sticky: !word.starts_with('~'),
                is_unchecked: false,
            }
        };
        let uses = Vec::from_iter(text.split(' ').map(parse_use));
        let names = uses.iter().map(|used| used.volume.clone());
        let immovable = names.filter(|name| is_bind_path(name)).collect();
        NodeData { uses, immovable, is_down: false }
    }

    #[test]
    fn a_refusal_names_the_awaited_data_and_both_flags() {
        let data = parse("db:rows ~web:cache");

        let refusal = data.describe_refusal(false).unwrap();

        assert!(refusal.starts_with("db.1 cannot run without volume rows on node h2\nUse "));
        assert!(refusal.contains("--move-volumes") && refusal.contains("--leave-data"));
    }

    #[test]
    fn a_refusal_says_what_the_node_has_not_reported() {
        let mut data = parse("db:rows");
        data.uses[0].is_unchecked = true;

        let refusal = data.describe_refusal(false).unwrap();

        assert!(
            refusal.starts_with("db.1 may have files in volume rows on node h2, which has not")
        );
        assert!(refusal.contains("Run the command again when the tasks have started"));
        assert!(data.awaits_report());
        assert!(!NodeData { is_down: true, ..data }.awaits_report());
    }

    #[test]
    fn only_a_slot_that_would_wait_refuses_the_drain() {
        for (uses, moves_volumes, is_refused) in [
            ("~web:cache ~web:/srv", false, false),
            ("db:rows ~web:/srv", true, false),
            ("db:/srv", false, true),
            ("db:/srv", true, true),
        ] {
            let refusal = parse(uses).describe_refusal(moves_volumes);

            assert_eq!(refusal.is_some(), is_refused, "{uses}: {refusal:?}");
        }
    }

    #[test]
    fn nothing_moves_from_a_node_that_is_down() {
        let data = NodeData { is_down: true, ..parse("db:rows") };

        let refusal = data.describe_refusal(true).unwrap();

        assert!(refusal.contains("The node is down"), "{refusal}");
    }

    #[test]
    fn a_bind_keeps_the_volumes_of_its_slot_and_of_the_slots_that_share_them() {
        let data = parse("dump:dumps dump:rows db:rows db:/srv wiki:pages ~web:/www ~web:cache");

        let staying = data.list_staying_data();

        assert_eq!(Vec::from_iter(staying), ["/srv", "/www", "dumps", "rows"]);
    }
}
