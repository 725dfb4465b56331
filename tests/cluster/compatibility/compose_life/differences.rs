//! Lists how the life of a project differs under Compose. The reference has the same list.

use super::facts::{Aspect, RUNNING, STOPPED, Storage};
use super::project::{HealthCheck, MIGRATION, Project, Service, Slot};
use std::collections::BTreeSet;

/// What has happened to a slot since its last marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Incident {
    Crash,
    Exit,
    Reboot,
    /// The host of Compose has rebooted, but the node of the task has not.
    RebootElsewhere,
    /// The project was removed, or the service was scaled down.
    Removal,
}

/// One fact that is not the same on both sides.
pub(super) struct Mismatch<'a> {
    pub(super) project: &'a Project,
    pub(super) slot: Slot,
    pub(super) incidents: BTreeSet<Incident>,
    pub(super) aspect: Aspect,
    pub(super) under_compose: String,
    pub(super) here: String,
}

pub(super) struct KnownDifference {
    /// The bold words of its entry under "What still differs".
    pub(super) title: &'static str,
    /// What the plan says about the service. A difference without it explains no loss.
    warning: Option<&'static str>,
    matches: fn(&Mismatch<'_>) -> bool,
}

pub(super) const NEWER_IMAGE_AFTER_REMOVAL: &str =
    "After `stack rm`, a tag gets its present image.";

const KNOWN_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        title: "A replica leaves a node that is down.",
        warning: Some("a task that leaves a node that is down loses the files outside its volumes"),
        matches: |mismatch| {
            mismatch.has_lost_layer()
                && mismatch.follows(Incident::Reboot)
                && mismatch.service().replicas > 1
        },
    },
    KnownDifference {
        title: "A task that has ended gets a new container.",
        warning: Some("a task that has ended runs again only in a new container"),
        matches: |mismatch| {
            let has_ended = match mismatch.service().restart {
                Some("no") => mismatch.follows(Incident::Exit) || mismatch.follows_failure(),
                Some("on-failure:1") => {
                    mismatch.follows(Incident::Exit) || mismatch.follows(Incident::Crash)
                }
                None | Some("on-failure") => mismatch.follows(Incident::Exit),
                Some(_) => false,
            };
            mismatch.has_lost_layer() && has_ended
        },
    },
    KnownDifference {
        title: "After an exit with 0, only a server runs again.",
        warning: Some("after an exit with 0 only if it is a server"),
        matches: |mismatch| {
            let service = mismatch.service();
            let is_server = service.port.is_some() || service.check != HealthCheck::Absent;
            let is_stopped = mismatch.aspect == Aspect::State && mismatch.here == STOPPED;
            is_stopped && mismatch.follows(Incident::Exit) && !is_server
        },
    },
    KnownDifference {
        title: "A service without `restart` returns.",
        warning: Some("a failed task restarts"),
        matches: |mismatch| {
            mismatch.runs_only_here()
                && mismatch.follows_failure()
                && mismatch.service().restart.is_none()
        },
    },
    KnownDifference {
        title: "A reboot leaves the restart attempts alone.",
        warning: Some("a reboot neither needs a restart attempt nor restores the used ones"),
        matches: |mismatch| {
            mismatch.aspect == Aspect::State
                && mismatch.follows_failure()
                && mismatch.service().restart == Some("on-failure:1")
        },
    },
    KnownDifference {
        title: "An anonymous volume returns.",
        warning: None,
        matches: |mismatch| {
            let is_anonymous = matches!(
                mismatch.aspect,
                Aspect::Mark(Storage::AnonymousVolume | Storage::ImageVolume)
            );
            is_anonymous && mismatch.under_compose.is_empty() && mismatch.follows(Incident::Removal)
        },
    },
    KnownDifference {
        title: NEWER_IMAGE_AFTER_REMOVAL,
        warning: Some("the registry's present"),
        matches: |mismatch| {
            matches!(mismatch.aspect, Aspect::Version | Aspect::Schema)
                && mismatch.follows(Incident::Removal)
        },
    },
    KnownDifference {
        title: "An unchanged migration does not run again.",
        warning: None,
        matches: |mismatch| mismatch.aspect == Aspect::MigrationRun && mismatch.here.is_empty(),
    },
    KnownDifference {
        title: "Each run of a job has new anonymous volumes.",
        warning: Some("each run has a new container, with new anonymous volumes"),
        matches: |mismatch| mismatch.aspect == Aspect::MigrationRun && mismatch.here == "new",
    },
    KnownDifference {
        title: "A check that keeps failing fails the deployment.",
        warning: None,
        matches: |mismatch| {
            let mut services = mismatch.project.services.iter();
            mismatch.aspect == Aspect::ExitCode
                && mismatch.here == "1"
                && services.any(|service| service.check == HealthCheck::MissingProgram)
        },
    },
];

impl Mismatch<'_> {
    /// `plan` is the output of the stack's deployments.
    pub(super) fn find_explanation(&self, plan: &str) -> Option<&'static KnownDifference> {
        let key = if self.aspect == Aspect::MigrationRun { MIGRATION } else { self.slot.service };
        let service = format!("{}_{key}", self.project.name);

        let mut candidates = KNOWN_DIFFERENCES.iter().filter(|known| (known.matches)(self));
        candidates.find(|known| match known.warning {
            Some(warning) => {
                plan.lines().any(|line| line.contains(&service) && line.contains(warning))
            }
            None => !self.is_loss(),
        })
    }

    /// Whether the two sides have not met the same event, so that the mismatch means nothing.
    pub(super) fn is_incomparable(&self) -> bool {
        let has_kept_memory =
            self.aspect == Aspect::Mark(Storage::Memory) && self.under_compose.is_empty();
        let was_spared = has_kept_memory || self.runs_only_here();

        // Neither side orders the starts after a reboot.
        (was_spared && self.follows(Incident::RebootElsewhere))
            || (self.aspect == Aspect::EarlyStart && self.follows(Incident::Reboot))
    }

    /// Whether something has survived only under Compose.
    fn is_loss(&self) -> bool {
        match self.aspect {
            Aspect::State => self.here == STOPPED,
            Aspect::MigrationRun => self.here == "new",
            Aspect::ExitCode => false,
            _ => !self.under_compose.is_empty(),
        }
    }

    fn service(&self) -> &Service {
        self.project.service(self.slot.service)
    }

    fn follows(&self, incident: Incident) -> bool {
        self.incidents.contains(&incident)
    }

    fn follows_failure(&self) -> bool {
        self.follows(Incident::Crash) || self.follows(Incident::Reboot)
    }

    fn has_lost_layer(&self) -> bool {
        self.aspect == Aspect::Mark(Storage::Layer) && self.here.is_empty()
    }

    fn runs_only_here(&self) -> bool {
        self.aspect == Aspect::State && self.here == RUNNING
    }
}

#[cfg(test)]
mod tests {
    use super::KNOWN_DIFFERENCES;

    #[test]
    fn the_reference_lists_exactly_the_known_differences() {
        let path = swarm_testkit::repository_root().join("docs/reference/compose.md");
        let reference = std::fs::read_to_string(path).unwrap();
        let (_, section) = reference.split_once("\n## What still differs\n").unwrap();

        let entries = section.lines().filter_map(|line| line.strip_prefix("- **"));
        let titles = Vec::from_iter(entries.map(|entry| entry.split_once("**").unwrap().0));

        assert_eq!(titles, Vec::from_iter(KNOWN_DIFFERENCES.iter().map(|known| known.title)));
    }
}
