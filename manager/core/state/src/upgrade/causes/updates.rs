//! Reads the message of an update.

use crate::Service;
use swarm_types::{TaskId, UpdateStatus};

pub(super) fn convert(service: &Service) -> Option<Service> {
    let update = convert_status(service.update.as_ref()?)?;
    Some(Service { update: Some(update), ..service.clone() })
}

fn convert_status(update: &UpdateStatus) -> Option<UpdateStatus> {
    if update.failed_task.is_some() || update.is_canary_rollback {
        return None;
    }

    let failed_task = find_failed_task(&update.message);
    let is_canary_rollback = update.message.starts_with("canary rolled back");
    if failed_task.is_none() && !is_canary_rollback {
        return None;
    }

    Some(UpdateStatus { failed_task, is_canary_rollback, ..update.clone() })
}

/// The error of the task follows the first colon, and may name any other task.
fn find_failed_task(message: &str) -> Option<TaskId> {
    let reason = message.split(':').next()?;
    let (_, rest) = reason.split_once(" task ")?;
    TaskId::parse(rest.split([' ', ';']).next()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_the_task_and_the_canary() {
        let id = TaskId::from_random([1; 16]);

        for (message, expected) in [
            ("update paused due to failure of task ID: it is failed", Some((Some(id), false))),
            ("canary rolled back because task ID did not run within 9 s", Some((Some(id), true))),
            ("canary rolled back because 9% of its requests failed", Some((None, true))),
            ("update paused because it made no progress within 9 s: task ID", None),
            ("update completed", None),
        ] {
            let message = message.replace("ID", id.as_str());

            let converted = convert_status(&UpdateStatus { message, ..UpdateStatus::default() });

            assert_eq!(converted.as_ref().and_then(convert_status), None);
            assert_eq!(converted.map(|new| (new.failed_task, new.is_canary_rollback)), expected);
        }
    }
}
