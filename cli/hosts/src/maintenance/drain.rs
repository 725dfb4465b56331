//! Decides which effects in the manager's preview of a drain need a flag.

use serde::Deserialize;
use swarm_types::volumes::{DrainWarning, DrainWarningKind};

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
    Stays,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct DrainPolicy {
    pub is_removal: bool,
    /// Whether the drain ends after a reboot, so that a task may keep its container.
    pub is_temporary: bool,
    /// Whether the node accepts tasks again afterwards.
    pub is_reactivated: bool,
    /// Whether the node is down, so that no volume can move away from it.
    pub is_down: bool,
    pub move_volumes: bool,
    pub leave_data: bool,
    pub allow_downtime: bool,
    pub ignore_quorum: bool,
}

#[derive(Debug, Default)]
pub struct DrainEffects {
    /// Each one prevents the drain, and names the flag that accepts it.
    pub obstacles: Vec<String>,
    pub notes: Vec<String>,
}

impl DrainEffects {
    #[must_use]
    pub fn of(moves: &[TaskMove], warnings: &[DrainWarning], policy: DrainPolicy) -> Self {
        let mut effects = Self::default();
        let has_volume = |task: &String| {
            warnings.iter().any(|warning| {
                warning.kind == DrainWarningKind::Volume && warning.tasks.contains(task)
            })
        };

        for warning in warnings {
            let is_moved = moves
                .iter()
                .any(|row| row.outcome == DrainOutcome::Moves && warning.tasks.contains(&row.task));
            let leaves_bind_behind = warning.kind == DrainWarningKind::Bind
                && policy.move_volumes
                && warning.tasks.iter().any(has_volume);

            if leaves_bind_behind {
                let effect = format!(
                    "{} moves with its volumes, and without the files in {}",
                    warning.tasks.join(", "),
                    warning.name
                );
                effects.add(effect, policy.leave_data, "copy the files, and use --leave-data");
            } else {
                effects.add_warning(warning, is_moved, policy);
            }
        }
        effects.notes.dedup();

        for TaskMove { task, .. } in moves.iter().filter(|row| row.outcome == DrainOutcome::Stays) {
            if policy.move_volumes && has_volume(task) {
                let effect = format!("{task} moves with its volumes, and without its container");
                effects.add(effect, policy.leave_data, "save its files, and use --leave-data");
            } else {
                let note = format!("{task} keeps its container, and is down during the reboot");
                effects.notes.push(note);
            }
        }

        let volume_decides = policy.move_volumes || (policy.is_removal && !policy.leave_data);
        let stranded = moves.iter().filter(|row| {
            matches!(row.outcome, DrainOutcome::Stops | DrainOutcome::Waits)
                && !row.detail.is_empty()
        });
        for TaskMove { task, outcome, detail } in stranded {
            // The decision on the volume comes first. The caller checks again after a move.
            if has_volume(task) && volume_decides {
                continue;
            }

            if *outcome == DrainOutcome::Waits && policy.is_reactivated {
                effects.notes.push(format!("{task} is down until the host is back: {detail}"));
            } else {
                effects.add(
                    format!("{task} stops and gets no replacement: {detail}"),
                    policy.allow_downtime,
                    "use --allow-downtime",
                );
            }
        }

        effects
    }

    fn add_warning(
        &mut self,
        DrainWarning { kind, name, text, .. }: &DrainWarning,
        is_moved: bool,
        policy: DrainPolicy,
    ) {
        let advice = match kind {
            DrainWarningKind::Volume if policy.move_volumes => {
                return self.notes.push(format!("volume {name} moves to another node"));
            }
            DrainWarningKind::Volume if policy.is_removal && policy.is_down => {
                "the volume leaves with the host, which is down, so start the host, or use \
                 --leave-data"
            }
            DrainWarningKind::Volume if policy.is_removal => {
                "the volume leaves with the host, so use --move-volumes or --leave-data"
            }
            // The task would start on another node without its data.
            DrainWarningKind::Volume if is_moved => {
                "keep it here with `swarm service update --sticky-volumes`, or use \
                 --move-volumes or --leave-data"
            }
            DrainWarningKind::Bind if is_moved => {
                "keep it here with `swarm service update --sticky-volumes`, or use --leave-data"
            }
            DrainWarningKind::Bind if policy.is_removal => {
                "the files leave with the host, so copy them, and use --leave-data"
            }
            DrainWarningKind::AnonymousVolume => "save the files, and use --leave-data",
            DrainWarningKind::Volume
            | DrainWarningKind::Bind
            | DrainWarningKind::Containers
            | DrainWarningKind::Task => {
                return self.notes.push(text.clone());
            }
        };

        self.add(text.clone(), policy.leave_data, advice);
    }

    fn add(&mut self, effect: String, is_accepted: bool, advice: &str) {
        if is_accepted {
            self.notes.push(effect)
        } else {
            self.obstacles.push(format!("{effect}; {advice}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DrainOutcome::*, *};
    use swarm_types::volumes::DrainWarningKind::*;

    #[test]
    fn only_a_node_that_is_up_gets_the_advice_to_move_its_volumes() {
        let warnings = [DrainWarning {
            kind: Volume,
            name: "data".into(),
            tasks: vec!["db.1".into()],
            text: String::new(),
        }];

        for is_down in [false, true] {
            let policy = DrainPolicy { is_removal: true, is_down, ..DrainPolicy::default() };

            let advice = DrainEffects::of(&[], &warnings, policy).obstacles.concat();

            assert!(advice.ends_with("--leave-data"), "{advice}");
            assert_eq!(advice.contains("--move-volumes"), !is_down, "{advice}");
        }
    }

    #[test]
    fn lost_data_and_lasting_downtime_need_a_flag() {
        let paused = DrainPolicy::default();
        let reboot = DrainPolicy { is_reactivated: true, ..paused };
        let removal = DrainPolicy { is_removal: true, ..paused };
        for (outcome, kind, policy, flag) in [
            (Some(Moves), None, removal, None),
            (Some(Moves), Some(Volume), reboot, Some("--leave-data")),
            (
                Some(Moves),
                Some(Bind),
                DrainPolicy { move_volumes: true, ..reboot },
                Some("--leave-data"),
            ),
            (Some(Moves), Some(Volume), DrainPolicy { leave_data: true, ..reboot }, None),
            (Some(Waits), Some(Volume), reboot, None),
            (Some(Waits), Some(AnonymousVolume), reboot, Some("--leave-data")),
            (Some(Waits), Some(Volume), paused, Some("--allow-downtime")),
            (Some(Stays), Some(Volume), reboot, None),
            (
                Some(Stays),
                Some(Volume),
                DrainPolicy { move_volumes: true, ..reboot },
                Some("--leave-data"),
            ),
            (Some(Stops), None, reboot, Some("--allow-downtime")),
            (Some(Waits), None, removal, Some("--allow-downtime")),
            (Some(Waits), Some(Volume), DrainPolicy { move_volumes: true, ..removal }, None),
            (
                Some(Waits),
                Some(Volume),
                DrainPolicy { allow_downtime: true, ..removal },
                Some("--leave-data"),
            ),
            (None, Some(Volume), removal, Some("--leave-data")),
            (Some(Waits), Some(Bind), reboot, None),
            (
                Some(Waits),
                Some(Bind),
                DrainPolicy { allow_downtime: true, ..removal },
                Some("--leave-data"),
            ),
            (None, Some(Containers), removal, None),
        ] {
            let row = outcome.map(|outcome| TaskMove {
                task: "db.1".into(),
                outcome,
                detail: "reason".into(),
            });
            let data = kind.map(|kind| DrainWarning {
                kind,
                name: "data".into(),
                tasks: vec!["db.1".into()],
                text: String::new(),
            });
            let effects = DrainEffects::of(row.as_slice(), data.as_slice(), policy);
            let flags =
                Vec::from_iter(effects.obstacles.iter().filter_map(|text| text.rsplit(' ').next()));
            assert_eq!(flags, flag.as_slice(), "{outcome:?} {kind:?} {policy:?}");
        }
    }
}
