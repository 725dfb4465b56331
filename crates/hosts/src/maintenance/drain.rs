//! Decides whether a drain separates a task from its data, or stops it for good.

use serde::Deserialize;

/// A row of the manager's preview of a drain.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskMove {
    /// A name such as `db.1`.
    pub task: String,
    pub outcome: DrainOutcome,
    /// The next node, or why there is none. Empty for the task of a global service.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainOutcome {
    Moves,
    Stops,
    Waits,
}

#[derive(Debug, Clone)]
pub struct LocalData {
    pub task: String,
    pub kind: DataKind,
    /// The name of a volume, the source of a bind mount, or the target of an anonymous volume.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataKind {
    Volume,
    Bind,
    AnonymousVolume,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct DrainPolicy {
    pub is_removal: bool,
    /// Whether the node accepts tasks again afterwards.
    pub is_reactivated: bool,
    pub move_volumes: bool,
    pub leave_data: bool,
    pub allow_downtime: bool,
}

#[derive(Debug, Default)]
pub struct DrainEffects {
    /// Each one prevents the drain, and names the flag that accepts it.
    pub obstacles: Vec<String>,
    pub notes: Vec<String>,
}

impl DrainEffects {
    #[must_use]
    pub fn of(moves: &[TaskMove], data: &[LocalData], policy: DrainPolicy) -> Self {
        let mut effects = Self::default();
        for data in data {
            effects.add_data(data, moves.iter().find(|row| row.task == data.task).map(|row| row.outcome), policy);
        }
        for TaskMove { task, outcome, detail } in moves.iter().filter(|row| row.outcome != DrainOutcome::Moves && !row.detail.is_empty()) {
            let has_volume = data.iter().any(|data| data.task == *task && data.kind == DataKind::Volume);
            // The decision on the volume comes first. The caller checks again after a move.
            if has_volume && (policy.move_volumes || policy.is_removal && !policy.leave_data) {
                continue;
            }
            if *outcome == DrainOutcome::Waits && policy.is_reactivated {
                effects.notes.push(format!("{task} is down until the host is back: {detail}"));
            } else {
                effects.add(format!("{task} stops and gets no replacement: {detail}"), policy.allow_downtime, "use --allow-downtime");
            }
        }
        effects
    }

    fn add_data(&mut self, LocalData { task, kind, name }: &LocalData, outcome: Option<DrainOutcome>, policy: DrainPolicy) {
        let moves = outcome == Some(DrainOutcome::Moves);
        let (effect, advice) = match kind {
            DataKind::Volume if policy.move_volumes => return self.notes.push(format!("volume {name} of {task} moves to another node")),
            DataKind::Volume if policy.is_removal => {
                (format!("volume {name} of {task} leaves the swarm with the host"), "use --move-volumes or --leave-data")
            }
            DataKind::Volume if moves => (
                format!("{task} starts on another node without the data of volume {name}"),
                "keep it here with `swarm service update --sticky-volumes`, or use --move-volumes or --leave-data",
            ),
            DataKind::Bind if moves => {
                (format!("{task} starts on another node without the files in {name}"), "add a constraint, or use --leave-data")
            }
            DataKind::AnonymousVolume => (format!("{task} loses its anonymous volume at {name}"), "save the files, and use --leave-data"),
            DataKind::Volume | DataKind::Bind => return,
        };
        self.add(effect, policy.leave_data, advice);
    }

    fn add(&mut self, effect: String, is_accepted: bool, advice: &str) {
        if is_accepted { self.notes.push(effect) } else { self.obstacles.push(format!("{effect}; {advice}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::{DataKind::*, DrainOutcome::*, *};

    #[test]
    fn lost_data_and_lasting_downtime_need_a_flag() {
        let paused = DrainPolicy::default();
        let reboot = DrainPolicy { is_reactivated: true, ..paused };
        let removal = DrainPolicy { is_removal: true, ..paused };
        for (outcome, kind, policy, flag) in [
            (Some(Moves), None, removal, None),
            (Some(Moves), Some(Volume), reboot, Some("--leave-data")),
            (Some(Moves), Some(Bind), DrainPolicy { move_volumes: true, ..reboot }, Some("--leave-data")),
            (Some(Moves), Some(Volume), DrainPolicy { leave_data: true, ..reboot }, None),
            (Some(Waits), Some(Volume), reboot, None),
            (Some(Waits), Some(AnonymousVolume), reboot, Some("--leave-data")),
            (Some(Waits), Some(Volume), paused, Some("--allow-downtime")),
            (Some(Stops), None, reboot, Some("--allow-downtime")),
            (Some(Waits), None, removal, Some("--allow-downtime")),
            (Some(Waits), Some(Volume), DrainPolicy { move_volumes: true, ..removal }, None),
            (Some(Waits), Some(Volume), DrainPolicy { allow_downtime: true, ..removal }, Some("--leave-data")),
            (None, Some(Volume), removal, Some("--leave-data")),
        ] {
            let row = outcome.map(|outcome| TaskMove { task: "db.1".into(), outcome, detail: "reason".into() });
            let data = kind.map(|kind| LocalData { task: "db.1".into(), kind, name: "data".into() });
            let effects = DrainEffects::of(row.as_slice(), data.as_slice(), policy);
            let flags = Vec::from_iter(effects.obstacles.iter().filter_map(|text| text.rsplit(' ').next()));
            assert_eq!(flags, flag.as_slice(), "{outcome:?} {kind:?} {policy:?}");
        }
    }
}
