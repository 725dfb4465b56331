//! Holds what the controllers report beside the state, for the API and the metrics.

use crate::{AutoscaleStatuses, backups::progress::BackupProgress, volumes::MoveProgress};
use std::{collections::BTreeMap, time::Duration};
use swarm_nodes::reports::UsageCache;
use swarm_state::State;
use swarm_types::{Finding, ServiceId};
use tokio::{sync::watch, time::Instant};

pub const LEADER_FAULTS_PATH: &str = "/swarm/leader-faults";
/// A controller also fails during a conflict or an election.
const CONTROLLER_GRACE: Duration = Duration::from_secs(30);

/// The start of the failures and the last error, by the name of a controller.
pub type ControllerFailures = watch::Sender<BTreeMap<&'static str, (Instant, String)>>;

/// What the controllers of this manager observe and do not store. Each controller gets the field
/// that it needs, and the API reads them all. Clones share their values.
#[derive(Clone, Default)]
pub struct LeaderStatus {
    pub move_progress: MoveProgress,
    pub backup_progress: BackupProgress,
    /// Unlike the other fields, it is also current on a follower.
    pub usage: UsageCache,
    pub autoscaling: AutoscaleStatuses,
    pub controller_failures: ControllerFailures,
    pub login_failures: watch::Sender<Vec<swarm_health::LoginFailure>>,
    /// The API port of each manager also verifies tokens with it.
    pub sso_providers: swarm_oidc::Providers,
}

impl LeaderStatus {
    pub fn observe_faults(&self, state: &State) -> LeaderFaults {
        let mut controllers = Vec::new();
        for (name, (_, error)) in self
            .controller_failures
            .borrow()
            .iter()
            .filter(|(_, (since, _))| since.elapsed() > CONTROLLER_GRACE)
        {
            let message = format!("the leader's controller {name:?} keeps failing: {error}");
            controllers.push(Finding::error("controller", message, "Read the log of the leader"));
        }

        let statuses = state
            .services()
            .filter_map(|service| Some((service.id, self.autoscaling.status(service)?)));
        let blocked = statuses.filter(|(_, status)| status.obstacle.is_some());
        let login_failures = self.login_failures.borrow().clone();
        let autoscale_obstacles = blocked.map(|(id, status)| (id, status.message)).collect();

        LeaderFaults {
            controllers,
            sso: crate::sso::check_providers(state, &self.sso_providers),
            login_failures,
            autoscale_obstacles,
            slow_backups: self.backup_progress.slow_backups(),
        }
    }
}

/// The faults that only the leader observes. A follower requests them at [`LEADER_FAULTS_PATH`].
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LeaderFaults {
    pub(crate) controllers: Vec<Finding>,
    pub(crate) sso: Vec<Finding>,
    pub(crate) autoscale_obstacles: BTreeMap<ServiceId, String>,
    pub(crate) login_failures: Vec<swarm_health::LoginFailure>,
    pub(crate) slow_backups: Vec<swarm_health::SlowBackup>,
}
