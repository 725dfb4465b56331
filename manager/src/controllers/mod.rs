//! Does the work of the leader. Each controller commits the decisions of a pure crate, and
//! `driver.rs` runs them all.
//!
//! The daemon and the simulation start the same list. The Raft membership and the dispatcher have
//! their own loops, because they must also work in a cluster that a newer epoch has replaced.

pub(crate) mod driver;

pub(crate) mod alerts;
pub(crate) mod autoscaler;
pub(crate) mod backups;
mod canaries;
pub(crate) mod certificates;
pub(crate) mod deployer;
mod hints;
mod image_manifests;
pub(crate) mod payloads;
mod planner;
mod registry_logins;
mod root_rotation;
mod sso;
mod volume_moves;
mod volume_records;

pub use hints::HintSender;
pub use planner::PlannerMetrics;

use backups::data_recovery;
use driver::{Controller, LeaderTerm, drive};
use futures_util::FutureExt as _;
use std::sync::Arc;
use swarm_admission::{Committer, registries::LocalEngine};
use swarm_dispatcher::Dispatcher;
use swarm_monitoring::{
    LeaderStatus, ProblemSources,
    alerts::{AlertSender, report_missing_leader},
};
use swarm_nodes::{
    relay::Nodes,
    streams::{backups::BackupRunner, volumes::orders::VolumeCopier},
};
use swarm_store::{Store, loops::Loops};
use swarm_types::NodeId;

/// What the controllers need besides the store. Each gets only the parts that it uses.
#[derive(Clone)]
pub struct Dependencies {
    pub node_id: NodeId,
    pub status: LeaderStatus,
    pub committer: Committer,
    pub problems: ProblemSources,
    pub engine: LocalEngine,
    pub alert_sender: AlertSender,
    pub dispatcher: Dispatcher,
    pub nodes: Nodes,
    pub copier: Arc<dyn VolumeCopier>,
    pub backup_runner: Arc<dyn BackupRunner>,
    pub hint_sender: HintSender,
    pub planner_metrics: PlannerMetrics,
}

impl Dependencies {
    pub fn start_controllers(&self, loops: &Loops, store: &Store) {
        let start = Starter { dependencies: self, loops, store };
        start.run(|it, term| planner::PlannerController::new(term, it.planner_metrics.clone()));
        start.run(|it, _| canaries::Canaries::new(it.status.usage.clone()));
        start.run(|_, _| payloads::Payloads);
        start.run(|it, _| deployer::Deployer::new(it.committer.clone()));
        start.run(|it, _| {
            autoscaler::AutoscaleController::new(it.status.autoscaling.clone(), it.nodes.clone())
        });
        start.run(|it, _| {
            volume_moves::VolumeMoves::new(Arc::clone(&it.copier), it.status.move_progress.clone())
        });
        start.run(|_, _| data_recovery::DataRecovery::default());
        start.run(|it, _| volume_records::VolumeRecords::new(Arc::clone(&it.copier)));
        start.run(|it, term| {
            let dispatcher = it.dispatcher.clone();
            certificates::Certificates::new(
                term,
                Arc::new(move |index| dispatcher.clone().wait_for_proxies(index).boxed()),
            )
        });
        start.run(|it, _| {
            registry_logins::RegistryLogins::new(
                it.engine.clone(),
                it.status.login_failures.clone(),
            )
        });
        start.run(|it, _| image_manifests::ImageManifests::new(it.engine.clone()));
        start.run(|_, _| root_rotation::RootRotation);
        start.run(|it, _| sso::SingleSignOn(it.status.sso_providers.clone()));
        start.run(|it, _| {
            backups::Backups::new(Arc::clone(&it.backup_runner), it.status.backup_progress.clone())
        });
        start.run(|it, _| backups::ownership::TargetWatch::new(Arc::clone(&it.backup_runner)));
        start.run(|it, _| backups::deletions::DeletionWatch::new(Arc::clone(&it.backup_runner)));
        start.run(|it, _| hints::Hints::new(it.hint_sender.clone()));
        start.run(|it, term| {
            alerts::Alerts::new(it.problems.clone(), Arc::clone(&it.alert_sender), term)
        });

        let sender = Arc::clone(&self.alert_sender);
        loops.spawn(
            "alert of a missing leader",
            report_missing_leader(store.clone(), self.node_id, sender),
        );
    }
}

struct Starter<'a> {
    dependencies: &'a Dependencies,
    loops: &'a Loops,
    store: &'a Store,
}

impl Starter<'_> {
    fn run<C: Controller>(&self, new_controller: fn(&Dependencies, &LeaderTerm) -> C) {
        let dependencies = self.dependencies.clone();
        let failures = dependencies.status.controller_failures.clone();

        let driver =
            drive(self.store.clone(), failures, move |term| new_controller(&dependencies, term));
        self.loops.spawn(C::NAME, driver);
    }
}
