//! The paths that Docker lacks. `make reference` generates this file from `manager/api/src/endpoints.rs`.

use swarm_engine_api::percent_encode;

/// `POST`: Let the backups from before a loss of data or a shorter retention expire.
pub const ACCEPT_BACKUP_LOSS: &str = "/swarm/backups/accept";
/// `POST`: Add a channel of alerts under this name.
pub fn add_alert_channel(id: &str) -> String {
    format!("/swarm/alerts/{}", percent_encode(id))
}
/// `POST`: Declare which node has the data of a volume.
pub fn adopt_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/adopt", percent_encode(id))
}
/// `POST`: Append a record to the audit log.
pub const APPEND_AUDIT_RECORD: &str = "/swarm/audit/records";
/// `POST`: Stream a consistent copy of the cluster's state.
pub const BACKUP: &str = "/swarm/backup";
/// `POST`: Build an image on this manager and pin it.
pub const BUILD_IMAGE: &str = "/swarm/build";
/// `DELETE`: Cancel the moves that have not begun.
pub const CANCEL_REBALANCE: &str = "/swarm/rebalance";
/// `POST`: Cancel the move of a volume.
pub fn cancel_volume_move(id: &str) -> String {
    format!("/swarm/volumes/{}/cancel-move", percent_encode(id))
}
/// `POST`: List what admission would refuse in the objects of a stack file.
pub fn check_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/check", percent_encode(id))
}
/// `POST`: Convert a stack file to the objects of a stack.
pub fn convert_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/convert", percent_encode(id))
}
/// `POST`: Issue a link that logs one browser in.
pub const CREATE_LOGIN_LINK: &str = "/swarm/login-links";
/// `POST`: Store the session of a link.
pub const CREATE_SESSION: &str = "/swarm/sessions/create";
/// `POST`: Add a rule to a provider.
pub fn create_sso_rule(id: &str) -> String {
    format!("/swarm/sso/providers/{}/rules", percent_encode(id))
}
/// `POST`: Create a user with its first credential.
pub const CREATE_USER: &str = "/swarm/users/create";
/// `POST`: Deploy a stack.
pub fn deploy_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/deploy", percent_encode(id))
}
/// `GET`: Compare the observed and the desired network state of each node.
pub const DIAGNOSE_NETWORKS: &str = "/swarm/networks/diagnose";
/// `GET`: Compare two revisions of a service.
pub fn diff_service_revisions(id: &str) -> String {
    format!("/swarm/services/{}/diff", percent_encode(id))
}
/// `GET`: Compare two revisions of a stack.
pub fn diff_stack_revisions(id: &str) -> String {
    format!("/swarm/stacks/{}/diff", percent_encode(id))
}
/// `POST`: Stop the backups and their active runs.
pub const DISABLE_BACKUPS: &str = "/swarm/backups/disable";
/// `GET`: Check the hosts, the cluster and the paths between nodes.
pub const DOCTOR: &str = "/swarm/doctor";
/// `POST`: Enable the backups and start the first one, or change their settings.
pub const ENABLE_BACKUPS: &str = "/swarm/backups/enable";
/// `POST`: Read a volume as a tar archive.
pub fn export_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/export", percent_encode(id))
}
/// `POST`: Exchange a code or the token of a job for a credential.
pub const FINISH_SSO_LOGIN: &str = "/swarm/sso/login";
/// `POST`: Give up the snapshots that are missing in the target.
pub const FORGET_BACKUPS: &str = "/swarm/backups/forget";
/// `POST`: Give up the data of a volume on one node.
pub fn forget_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/forget", percent_encode(id))
}
/// `POST`: Store settings, zones and certificates of the proxy in one write.
pub const IMPORT_ROUTES: &str = "/swarm/routes/import";
/// `POST`: Fill a new or empty volume from a tar archive.
pub fn import_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/import", percent_encode(id))
}
/// `GET`: Describe the autoscaling of a service.
pub fn inspect_autoscaling(id: &str) -> String {
    format!("/swarm/services/{}/autoscale", percent_encode(id))
}
/// `GET`: Describe the canary of a service.
pub fn inspect_canary(id: &str) -> String {
    format!("/swarm/services/{}/canary", percent_encode(id))
}
/// `GET`: Show the progress or the verdict of a deployment.
pub fn inspect_deployment(id: &str) -> String {
    format!("/swarm/stacks/{}/deployment", percent_encode(id))
}
/// `GET`: Say whether the last change of a service has worked.
pub fn inspect_progress(id: &str) -> String {
    format!("/swarm/services/{}/progress", percent_encode(id))
}
/// `GET`: Show the last rebalance that had moves.
pub const INSPECT_REBALANCE: &str = "/swarm/rebalance";
/// `GET`: Show what a restored swarm still lacks.
pub const INSPECT_RECOVERY: &str = "/swarm/recovery";
/// `GET`: Say what `swarm service rollback` does if it names no revision.
pub fn inspect_rollback_target(id: &str) -> String {
    format!("/swarm/services/{}/rollback-target", percent_encode(id))
}
/// `GET`: Describe the client and its manager.
pub const INSPECT_SESSION: &str = "/swarm/session";
/// `GET`: Show the use, the grants and the quota of a stack.
pub fn inspect_stack(id: &str) -> String {
    format!("/swarm/stacks/{}", percent_encode(id))
}
/// `GET`: List the host options that the client may use in a stack.
pub fn inspect_stack_host_access(id: &str) -> String {
    format!("/swarm/stacks/{}/host-access", percent_encode(id))
}
/// `GET`: Inspect a user.
pub fn inspect_user(id: &str) -> String {
    format!("/swarm/users/{}", percent_encode(id))
}
/// `GET`: List the channels of alerts, the silences and the last alerts.
pub const LIST_ALERTS: &str = "/swarm/alerts";
/// `GET`: Read the audit log.
pub const LIST_AUDIT_RECORDS: &str = "/swarm/audit";
/// `GET`: List the active backups and verifications with their progress.
pub const LIST_BACKUP_RUNS: &str = "/swarm/backup-runs";
/// `GET`: List the data with and without backups.
pub const LIST_BACKUPS: &str = "/swarm/backups";
/// `GET`: List the volumes of all nodes.
pub const LIST_CLUSTER_VOLUMES: &str = "/swarm/volumes";
/// `GET`: List the versions of configs that services run.
pub const LIST_CONFIG_VERSIONS: &str = "/swarm/config-versions";
/// `GET`: List the counted devices of a node.
pub fn list_node_devices(id: &str) -> String {
    format!("/swarm/nodes/{}/devices", percent_encode(id))
}
/// `GET`: List the stored logins to registries.
pub const LIST_REGISTRY_LOGINS: &str = "/swarm/registries";
/// `GET`: List the routes of the reverse proxy with their certificates and problems.
pub const LIST_ROUTES: &str = "/swarm/routes";
/// `GET`: Describe the schedule of a job and its last runs.
pub fn list_runs(id: &str) -> String {
    format!("/swarm/services/{}/runs", percent_encode(id))
}
/// `GET`: List the versions of secrets that services run.
pub const LIST_SECRET_VERSIONS: &str = "/swarm/secret-versions";
/// `GET`: List the revisions of a service.
pub fn list_service_revisions(id: &str) -> String {
    format!("/swarm/services/{}/history", percent_encode(id))
}
/// `GET`: List the providers and the rules of single sign-on.
pub const LIST_SSO: &str = "/swarm/sso";
/// `GET`: List the providers at which people log in.
pub const LIST_SSO_CHOICES: &str = "/swarm/sso/login";
/// `GET`: List the revisions of a stack.
pub fn list_stack_revisions(id: &str) -> String {
    format!("/swarm/stacks/{}/history", percent_encode(id))
}
/// `GET`: List the stacks that have a service or a policy.
pub const LIST_STACKS: &str = "/swarm/stacks";
/// `GET`: List users.
pub const LIST_USERS: &str = "/swarm/users";
/// `GET`: List the running moves of volumes, and the last ended ones.
pub const LIST_VOLUME_MOVES: &str = "/swarm/volume-moves";
/// `GET`: List on which nodes the slots have their local volumes.
pub const LIST_VOLUME_USES: &str = "/swarm/volume-uses";
/// `POST`: Turn a link into a session.
pub const LOG_IN_BROWSER: &str = "/swarm/session";
/// `DELETE`: End the session of the request.
pub const LOG_OUT_BROWSER: &str = "/swarm/session";
/// `POST`: Check a credential and record a login.
pub const LOGIN: &str = "/swarm/login";
/// `POST`: Start to move a volume and its tasks to another node.
pub fn move_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/move", percent_encode(id))
}
/// `GET`: List the restores that bring back all data of a lost node.
pub const PLAN_NODE_RESTORE: &str = "/swarm/volume-restore-plan";
/// `GET`: Plan a rebalance and change nothing.
pub const PLAN_REBALANCE: &str = "/swarm/rebalance/plan";
/// `POST`: Show what an update of a service would change.
pub fn plan_service(id: &str) -> String {
    format!("/swarm/services/{}/plan", percent_encode(id))
}
/// `POST`: Show what a deployment would change.
pub fn plan_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/plan", percent_encode(id))
}
/// `POST`: Start the rolling update of a service to its canary.
pub fn promote_canary(id: &str) -> String {
    format!("/swarm/services/{}/promote", percent_encode(id))
}
/// `GET`: Read the faults that only the leader observes.
pub const READ_LEADER_FAULTS: &str = "/swarm/leader-faults";
/// `GET`: Read the log of a stack, a service or a task.
pub const READ_LOGS: &str = "/swarm/logs";
/// `GET`: Read whether this manager has applied the settings of the API port.
pub const READ_PORT_PROGRESS: &str = "/swarm/settings/port-progress";
/// `GET`: Ask each node whether it has applied the settings of the cluster.
pub const READ_SETTINGS_PROGRESS: &str = "/swarm/settings/progress";
/// `GET`: Test the providers from this manager.
pub const READ_SSO_FAULTS: &str = "/swarm/sso/faults";
/// `GET`: Read the newest stack file that a deployment has sent.
pub fn read_stack_source(id: &str) -> String {
    format!("/swarm/stacks/{}/source", percent_encode(id))
}
/// `GET`: Read a counted, sorted and paged summary for the web UI.
pub fn read_summary(id: &str) -> String {
    format!("/swarm/summaries/{}", percent_encode(id))
}
/// `POST`: Change the addresses of this node, or the manager that it contacts.
pub const RECONNECT: &str = "/swarm/reconnect";
/// `POST`: Record the present time as the time of the last backup.
pub const RECORD_BACKUP: &str = "/swarm/backup/saved";
/// `POST`: Record the node of an imported volume.
pub const RECORD_VOLUME_IMPORT: &str = "/swarm/volume-imports";
/// `DELETE`: Remove a channel of alerts.
pub fn remove_alert_channel(id: &str) -> String {
    format!("/swarm/alerts/{}", percent_encode(id))
}
/// `DELETE`: Remove a DNS zone.
pub fn remove_dns_zone(id: &str) -> String {
    format!("/swarm/dns-zones/{}", percent_encode(id))
}
/// `DELETE`: Remove the login to a registry.
pub fn remove_registry_login(id: &str) -> String {
    format!("/swarm/registries/{}", percent_encode(id))
}
/// `DELETE`: End all links and sessions of a user.
pub const REMOVE_SESSIONS: &str = "/swarm/sessions";
/// `DELETE`: Remove a provider with its rules.
pub fn remove_sso_provider(id: &str) -> String {
    format!("/swarm/sso/providers/{}", percent_encode(id))
}
/// `DELETE`: Remove a rule.
pub fn remove_sso_rule(id: &str) -> String {
    format!("/swarm/sso/rules/{}", percent_encode(id))
}
/// `POST`: Remove the objects and the history of a stack in one write.
pub fn remove_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/remove", percent_encode(id))
}
/// `DELETE`: Remove a user.
pub fn remove_user(id: &str) -> String {
    format!("/swarm/users/{}", percent_encode(id))
}
/// `DELETE`: Remove a volume from one node and from the records.
pub fn remove_volume_copy(id: &str) -> String {
    format!("/swarm/volumes/{}", percent_encode(id))
}
/// `POST`: Let nodes renew their expired certificates through this manager for one hour.
pub const RENEW_EXPIRED: &str = "/swarm/renew-expired";
/// `DELETE`: Remove the grants, the quota and the restriction of a stack.
pub fn reset_stack(id: &str) -> String {
    format!("/swarm/stacks/{}", percent_encode(id))
}
/// `POST`: Start the cluster of a backup, with this host as its only manager.
pub const RESTORE: &str = "/swarm/restore";
/// `POST`: Start the cluster of the newest backup in a target, with its volumes and images.
pub const RESTORE_FROM_TARGET: &str = "/swarm/restore/target";
/// `POST`: Start to restore a volume from a backup.
pub fn restore_volume(id: &str) -> String {
    format!("/swarm/volumes/{}/restore", percent_encode(id))
}
/// `POST`: Resume the schedule of a job.
pub fn resume_job(id: &str) -> String {
    format!("/swarm/services/{}/resume", percent_encode(id))
}
/// `POST`: Accept the logins of a provider again.
pub fn resume_sso_provider(id: &str) -> String {
    format!("/swarm/sso/providers/{}/resume", percent_encode(id))
}
/// `POST`: Accept the credentials of a user again.
pub fn resume_user(id: &str) -> String {
    format!("/swarm/users/{}/resume", percent_encode(id))
}
/// `POST`: Return a service to a revision.
pub fn roll_back_service(id: &str) -> String {
    format!("/swarm/services/{}/rollback", percent_encode(id))
}
/// `POST`: Return a stack to a revision.
pub fn roll_back_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/rollback", percent_encode(id))
}
/// `POST`: Issue a new credential.
pub fn rotate_user(id: &str) -> String {
    format!("/swarm/users/{}/rotate", percent_encode(id))
}
/// `POST`: Start, replace or end the silence of a subject.
pub const SILENCE_ALERTS: &str = "/swarm/alert-silences";
/// `POST`: Start a backup.
pub const START_BACKUP: &str = "/swarm/backups/run";
/// `POST`: Plan and start a rebalance.
pub const START_REBALANCE: &str = "/swarm/rebalance";
/// `POST`: Start a run of a scheduled job now.
pub fn start_run(id: &str) -> String {
    format!("/swarm/services/{}/run", percent_encode(id))
}
/// `POST`: Start the login of a person.
pub const START_SSO_LOGIN: &str = "/swarm/sso/start";
/// `GET`: Start an exec with a TTY on a WebSocket.
pub fn start_terminal(id: &str) -> String {
    format!("/exec/{}/ws", percent_encode(id))
}
/// `POST`: Store or replace a DNS zone.
pub fn store_dns_zone(id: &str) -> String {
    format!("/swarm/dns-zones/{}", percent_encode(id))
}
/// `POST`: Store or replace the login to a registry.
pub fn store_registry_login(id: &str) -> String {
    format!("/swarm/registries/{}/login", percent_encode(id))
}
/// `POST`: Store a verified login.
pub const STORE_SSO_LOGIN: &str = "/swarm/sso/verified-logins";
/// `POST`: Add a provider, or change its settings.
pub fn store_sso_provider(id: &str) -> String {
    format!("/swarm/sso/providers/{}", percent_encode(id))
}
/// `GET`: Stream the log of a stack, a service or a task.
pub const STREAM_LOGS: &str = "/swarm/logs/stream";
/// `POST`: Suspend the schedule of a job.
pub fn suspend_job(id: &str) -> String {
    format!("/swarm/services/{}/suspend", percent_encode(id))
}
/// `POST`: Send a test message from the leader to a channel.
pub fn test_alert_channel(id: &str) -> String {
    format!("/swarm/alerts/{}/test", percent_encode(id))
}
/// `POST`: Change the grants or the quota of a stack.
pub fn update_stack(id: &str) -> String {
    format!("/swarm/stacks/{}/update", percent_encode(id))
}
/// `POST`: Replace the rights of a user.
pub fn update_user(id: &str) -> String {
    format!("/swarm/users/{}/update", percent_encode(id))
}
/// `POST`: Start to read backups back from the target.
pub const VERIFY_BACKUPS: &str = "/swarm/backups/verify";
/// `GET`: Follow up to 12 summaries on a WebSocket.
pub const WATCH_SUMMARIES: &str = "/swarm/watch";
