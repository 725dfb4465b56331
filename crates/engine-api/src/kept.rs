//! Words the field `Kept`, which Swarm adds to the response of a prune.
//!
//! The docker CLI prints only the list of deleted objects, so its response gets the words there.
//! Any other client could take them for an object that is gone, and reads the field instead.

use serde_json::{Value, json};

/// Returns a line for each kept object below a heading, or `None` if the prune has kept nothing.
/// `title` is a plural such as `Volumes`.
#[must_use]
pub fn describe_kept(report: &Value, title: &str) -> Option<String> {
    let lines = Vec::from_iter(report["Kept"].as_array()?.iter().map(describe_object));
    if lines.is_empty() { None } else { Some(format!("Kept {title}:\n{}", lines.join("\n"))) }
}

/// Only the cluster socket names the node.
fn describe_object(entry: &Value) -> String {
    let name = entry["Name"].as_str().unwrap_or_default();
    let reason = entry["Reason"].as_str().unwrap_or_default();
    let node = entry["Node"].as_str().map(|node| format!(" on {node}")).unwrap_or_default();

    match entry["Until"].as_str() {
        Some(until) => format!("{name}{node}, until {until}: {reason}"),
        None => format!("{name}{node}: {reason}"),
    }
}

/// Appends the kept objects to what the docker CLI prints of the report of a prune.
pub fn show_kept_to_docker_cli(report: &mut Value) {
    let is_of_images = report.get("ImagesDeleted").is_some();
    let title = if is_of_images { "Images" } else { "Volumes" };
    let Some(kept) = describe_kept(report, title) else { return };

    let list = &mut report[format!("{title}Deleted")];
    let mut deleted = list.as_array().cloned().unwrap_or_default();
    let end = if deleted.is_empty() { "nothing" } else { "nothing else" };
    let text = format!("({end})\n\n{kept}");

    deleted.push(if is_of_images { json!({"Deleted": text}) } else { text.into() });
    *list = deleted.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docker_cli_gets_the_kept_objects_after_the_deleted_ones() {
        let volume = json!({"Name": "data", "Reason": "why", "Until": "2026-01-02T03:04:05Z"});
        let image = json!({"Name": "shop:1", "Reason": "why", "Until": null, "Node": "h2"});
        let mut reports = [
            json!({"VolumesDeleted": ["old"], "Kept": [volume]}),
            json!({"ImagesDeleted": null, "Kept": [image]}),
            json!({"VolumesDeleted": [], "Kept": []}),
        ];

        reports.iter_mut().for_each(show_kept_to_docker_cli);

        let of_volumes = "(nothing else)\n\nKept Volumes:\ndata, until 2026-01-02T03:04:05Z: why";
        let of_images = "(nothing)\n\nKept Images:\nshop:1 on h2: why";
        assert_eq!(reports[0]["VolumesDeleted"], json!(["old", of_volumes]));
        assert_eq!(reports[1]["ImagesDeleted"], json!([{"Deleted": of_images}]));
        assert_eq!(reports[2]["VolumesDeleted"], json!([]));
    }
}
