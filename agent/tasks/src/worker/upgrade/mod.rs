//! Converts what earlier releases of the agent have stored, as this agent loads it. No other module
//! of the agent knows a release.
//!
//! For example, a task record of release 0.1 does not say which volumes its task writes. The worker
//! gets that record with the volumes of the task's template.
//!
//! The other files of the agent have only gained fields, whose defaults are right for an old file.

use super::{copies::written_data, record::TaskRecord};
use serde::{Deserialize, de::IgnoredAny};
use swarm_protocol::AgentView;
use swarm_types::TaskId;

#[cfg(test)]
mod tests;

/// The fields of a stored record whose default would be wrong.
#[derive(Deserialize)]
struct PresentFields {
    #[serde(default)]
    written_data: Option<IgnoredAny>,
}

/// Decodes the record of a task. `view` is the stored assignment.
///
/// Returns `None` for a record that cannot be completed. The worker then treats the container as
/// that of an unknown task: it stops it gracefully, and starts no other one until then.
pub(super) fn read_record(
    bytes: &[u8],
    id: TaskId,
    view: &AgentView,
) -> Result<Option<TaskRecord>, rmp_serde::decode::Error> {
    let present: PresentFields = rmp_serde::from_slice(bytes)?;
    let template = view.tasks.get(&id).and_then(|task| Some((task, view.specs.get(&task.spec)?)));

    let mut record = match (present.written_data, template) {
        (Some(_), _) => rmp_serde::from_slice(bytes)?,
        // Release 0.1 did not record the data of a task.
        (None, Some((task, spec))) => TaskRecord {
            written_data: written_data(task, spec, view),
            ..rmp_serde::from_slice(bytes)?
        },
        // The task was being removed, so its container may write any volume.
        (None, None) => return Ok(None),
    };

    // Builds before release 0.1 stored errors of any length, which the managers reject.
    record.status.truncate_texts();
    Ok(Some(record))
}
