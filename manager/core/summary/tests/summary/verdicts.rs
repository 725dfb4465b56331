//! Tests that the verdict of a waiting command, the doctor and the page of a service agree at each
//! moment of a broken release.

use crate::world::{World, columns, replicas};
use serde_json::{Value, json};
use swarm_health::{ProgressQuery, Selection};
use swarm_summary::{overview, services};
use swarm_types::{
    Severity, Timestamp,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
    readiness::READY_TIMEOUT_LABEL,
};

/// Covers the timeout of a start in these specs, and a rollback after it.
const SECONDS: u64 = 120;

/// The image, the cause of the failed verdict, and words of the doctor.
const FAULTS: [(&str, ProgressCause, &str); 7] = [
    ("wrong-port", ProgressCause::NotListening, "listens on 80, not on 81"),
    ("hang", ProgressCause::NotListening, "listens on no port, not on 81"),
    ("huge", ProgressCause::Starting, "for its image"),
    ("crash", ProgressCause::Crashing, "exited with code 3"),
    ("missing", ProgressCause::Crashing, "is not available"),
    ("no-secret", ProgressCause::Crashing, "lacks the secret"),
    ("no-node", ProgressCause::NoNode, "no suitable node"),
];

/// What the three say about `web` at one moment.
#[derive(Debug)]
struct Reports {
    verdict: ServiceProgress,
    /// The causes of the doctor's errors.
    errors: Vec<String>,
    has_problem: bool,
    health: String,
}

impl Reports {
    fn read(world: &World, since: Timestamp) -> Self {
        let service = world.view.state.service_named("web").unwrap();
        let query = ProgressQuery { selection: Selection::CurrentSpec, since, now: world.now };

        let mut problems = world.find_problems();
        let has_problem = !problems.is_empty();
        problems.retain(|problem| problem.severity == Severity::Error);

        Self {
            verdict: swarm_deploy::service_progress(&world.view, service, query),
            errors: problems.into_iter().map(|problem| problem.cause).collect(),
            has_problem,
            health: columns(&world.get(services::list, ""), "Health").remove(0),
        }
    }

    fn has_failed(&self) -> bool {
        self.verdict.phase == ServicePhase::Failed
    }

    /// While the verdict is open, the doctor may already name a crash or a missing node.
    #[track_caller]
    fn assert_agreement(&self, case: &str) {
        let has_error = !self.errors.is_empty();
        let is_page_bad = ["down", "degraded"].contains(&self.health.as_str());

        assert!(is_page_bad || !has_error, "{case}: the page hides an error: {self:?}");
        assert!(self.has_problem || !is_page_bad, "{case}: nothing explains the page: {self:?}");
        if self.verdict.phase != ServicePhase::Updating {
            assert_eq!(has_error, self.has_failed(), "{case}: {self:?}");
            assert_eq!(is_page_bad, self.has_failed(), "{case}: {self:?}");
        }
    }
}

fn spec_of(image: &str) -> Value {
    let mut spec = replicas(1);
    spec["Labels"][READY_TIMEOUT_LABEL] = "70s".into();
    if image == "no-node" {
        spec["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.hostname==nowhere"]});
    }
    spec
}

/// Deploys `web`, and returns the reports of each moment after that.
fn follow_release(world: &mut World, image: &str, spec: Value) -> Vec<Reports> {
    let since = world.now;
    world.deploy("web", image, spec);

    let mut history = Vec::new();
    world.advance(SECONDS, |world| history.push(Reports::read(world, since)));
    history
}

#[test]
fn all_reports_agree_on_a_broken_service() {
    for (image, cause, words) in FAULTS {
        let history = follow_release(&mut World::with_nodes(1), image, spec_of(image));

        for reports in &history {
            reports.assert_agreement(image);
        }
        let failure = history.iter().find(|reports| reports.has_failed()).expect(image);
        assert_eq!(failure.verdict.cause, Some(cause), "{image}: {failure:?}");
        assert!(failure.errors[0].contains(words), "{image}: {failure:?}");
    }
}

#[test]
fn a_wait_is_no_error_before_its_verdict_fails() {
    for image in ["wrong-port", "hang", "huge"] {
        let history = follow_release(&mut World::with_nodes(1), image, spec_of(image));

        for reports in history {
            assert_eq!(reports.health == "down", reports.has_failed(), "{image}: {reports:?}");
        }
    }
}

#[test]
fn all_reports_agree_on_a_broken_update() {
    for (image, ..) in FAULTS {
        for action in ["rollback", "pause"] {
            let mut world = World::with_nodes(1);
            world.deploy("web", "app", spec_of("app"));
            world.run(10);
            let mut spec = spec_of(image);
            spec["UpdateConfig"] = json!({"Parallelism": 1, "FailureAction": action});

            let history = follow_release(&mut world, image, spec);

            for reports in &history {
                reports.assert_agreement(&format!("{image} with {action}"));
                assert_ne!(reports.verdict.phase, ServicePhase::Done, "{image} with {action}");
            }
        }
    }
}

#[test]
fn a_global_service_without_a_node_is_down_once_its_verdict_fails() {
    let mut spec = spec_of("no-node");
    spec["Mode"] = json!({"Global": {}});

    let last = follow_release(&mut World::with_nodes(1), "app", spec).pop().unwrap();

    last.assert_agreement("global");
    assert_eq!((last.has_failed(), last.health.as_str()), (true, "down"), "{last:?}");
}

#[test]
fn the_overview_counts_no_service_without_a_ready_task_as_healthy() {
    for image in ["wrong-port", "hang", "huge"] {
        let mut world = World::with_nodes(1);
        world.deploy("api", "app", spec_of("app"));
        world.deploy("idle", "app", replicas(0));
        world.run(10);

        world.deploy("web", image, spec_of(image));

        world.advance(SECONDS, |world| {
            let page = world.get(|inputs, _| Ok(overview::build(inputs)), "");
            assert_eq!(page["Services"], json!({"Total": 3, "Healthy": 2}), "{image}");
        });
    }
}
