//! Displays the progress of a canary.

use super::{
    message::ProgressMessage,
    slots::{BARS_MAX, line, representatives},
};
use swarm_types::{Task, deploy::CanaryStatus};

/// `tasks` are the canary tasks if `awaits_canary`, and the stable ones otherwise. `are_verified`
/// is the managers' verdict on them. Returns whether the wait has ended.
pub(super) fn draw_canary(
    name: &str,
    status: &CanaryStatus,
    awaits_canary: bool,
    tasks: &[Task],
    are_verified: bool,
    out: &mut Vec<ProgressMessage>,
) -> bool {
    let (title, group) = if awaits_canary {
        ("canary progress", &status.canary)
    } else {
        ("overall progress", &status.stable)
    };
    out.push(ProgressMessage::line(
        title,
        format!("{} out of {} tasks", group.running, group.desired),
    ));

    let slots = representatives(tasks, |task| task.slot, None);
    for (slot, task) in slots.into_iter().take(BARS_MAX) {
        out.extend(line(&format!("{name}.{slot}"), task));
    }

    if group.running != group.desired || !are_verified {
        return false;
    }

    out.push(ProgressMessage::line("canary", status.message.clone()));
    if !status.is_automatic {
        out.push(ProgressMessage::Text(format!(
            "Run `swarm service promote {name}` or `swarm service rollback {name}`."
        )));
    }

    // The cluster promotes an automatic canary, so the wait continues with the update.
    let awaits_promotion = awaits_canary && status.is_automatic && group.desired > 0;
    !awaits_promotion
}
