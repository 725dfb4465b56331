//! Writes the value of a flag into a label.

use swarm_types::Labels;

/// An empty value removes the label.
pub(in crate::service) fn merge_label(labels: &mut Labels, name: &str, value: Option<&str>) {
    match value {
        Some("") => labels.remove(name),
        Some(value) => labels.insert(name.to_owned(), value.to_owned()),
        None => None,
    };
}
