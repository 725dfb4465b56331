//! The flags that place a service relative to others.

use super::label::merge_label;
use swarm_types::Labels;
use swarm_types::placement::{Affinity, NEVER_WITH_LABEL, WITH_LABEL};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(super) struct AffinityFlags {
    /// Run only on nodes with a task of each of these services; replaces the list, "" clears it
    #[arg(long, value_name = "list")]
    placement_with: Vec<String>,
    /// Share no node with these services; replaces the list, "" clears it
    #[arg(long, value_name = "list")]
    placement_never_with: Vec<String>,
}

impl AffinityFlags {
    pub(super) fn merge(&self, labels: &mut Labels) {
        for (label, names) in
            [(WITH_LABEL, &self.placement_with), (NEVER_WITH_LABEL, &self.placement_never_with)]
        {
            if !names.is_empty() {
                merge_label(labels, label, Some(names.join(",").as_str()));
            }
        }
    }
}

pub(super) fn describe(labels: &Labels) -> String {
    let affinity = Affinity::of(labels);
    if affinity.is_empty() {
        return String::new();
    }

    let line = |title: &str, names: &[String]| {
        if names.is_empty() { String::new() } else { format!(" {title}\t{}\n", names.join(", ")) }
    };
    format!(
        "Affinity:\n{}{}",
        line("With:\t", &affinity.with),
        line("Never with:", &affinity.never_with)
    )
}
