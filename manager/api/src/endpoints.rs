//! Declares the API's endpoints, and matches requests against them.
//!
//! The row of an endpoint that Docker lacks ends with `=> name(Request) -> status Response`, and
//! its doc comment lists the parameters of the query. `make reference` turns these rows into the
//! OpenAPI document and the paths of the CLI. The UI's types come from that document.

use crate::{
    Context, backups,
    cluster::{
        self, alerts, audit_log, doctor, events,
        settings::{self, PORT_PROGRESS_PATH},
    },
    networks::{self, diagnose},
    nodes::{self, rebalance},
    payloads, registries, routes,
    services::{self, logs, revisions, schedules, tasks},
    sso::{self, diagnosis::SSO_FAULTS_PATH},
    stacks::{convert, deploy, history as stack_history, plan, policies},
    summaries,
    users::{self, sessions},
    volume_archives::{self, TransferRequest},
    volumes::{self, records},
};
use Handler::{FanOutRead, LeaderFanOutRead, LeaderRead, Read, Stream, Transfer, Write};
use Right::{Audit, Cluster, Configs, Deploy, Logs, Scale, Users};
use axum::body::Body;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::Method;
use swarm_access::View;
use swarm_admission::{ApiError::PageNotFound, request::ApiRequest, status::ApiResult};
use swarm_engine_api::decode_path;
use swarm_monitoring::LEADER_FAULTS_PATH;
use swarm_types::{ApiVersion, ConfigId, SecretId, access::Right};

pub(crate) const AUDIT_RECORDS_PATH: &str = "/swarm/audit/records";
pub(crate) const CREATE_SESSION_PATH: &str = "/swarm/sessions/create";
pub(crate) const STORE_SSO_LOGIN_PATH: &str = "/swarm/sso/verified-logins";
pub(crate) const VOLUME_IMPORTS_PATH: &str = "/swarm/volume-imports";
/// Only managers call these, so the API port does not serve them.
pub(crate) const INTERNAL_PATHS: [&str; 7] = [
    AUDIT_RECORDS_PATH,
    CREATE_SESSION_PATH,
    LEADER_FAULTS_PATH,
    PORT_PROGRESS_PATH,
    SSO_FAULTS_PATH,
    STORE_SSO_LOGIN_PATH,
    VOLUME_IMPORTS_PATH,
];

/// Defines a table of endpoints. Tests turn its doc comments and signatures into the reference, so
/// the programs contain neither.
macro_rules! declare_endpoints {
    ($table:ident: $row:ty; $(
        $(#[doc = $doc:literal])* $new:ident($($argument:tt)*) $(.$option:ident())*
        $(=> $name:ident($($body:ty)?) -> $status:literal $($response:ty)?)?;
    )*) => {
        pub(crate) const $table: &[$row] = &[$($new($($argument)*)$(.$option())*),*];

        #[cfg(test)]
        #[allow(unused_parens, clippy::allow_attributes, clippy::too_many_lines, reason = "empty parentheses stand for no body")]
        pub(crate) fn describe(document: &mut $crate::tests::reference::Document) {
            use $crate::tests::reference::bodies::*;
            let mut rows = $table.iter().map(|row| (row.method, row.path, row.right));
            $(
                document.begin(rows.next(), concat!($($doc, "\n"),*));
                $(document.add::<($($body)?), ($($response)?)>(stringify!($name), $status);)?
            )*
        }
    };
}
pub(crate) use declare_endpoints;

declare_endpoints! {
    ENDPOINTS: Endpoint;
    endpoint("GET", "/swarm", "swarm.inspect", Cluster, Read(cluster::inspect));
    endpoint("GET", "/swarm/unlockkey", "swarm.unlockkey", Cluster, Read(cluster::unlock_key));
    /// Compare the observed and the desired network state of each node. Serves
    /// `swarm network diagnose`. A node that does not respond within 14 s has an entry with an
    /// `Error`.
    /// - `network`: The name, the id or an id prefix of one network. The default is all networks.
    endpoint("GET", "/swarm/networks/diagnose", "network.diagnose", Cluster, FanOutRead(|c, r, v| diagnose::networks(c, r, v).boxed()))
        => diagnose_networks() -> 200 Vec<NodeDiagnosis>;
    /// Check the hosts, the cluster and the paths between nodes. Serves `swarm doctor`. The request
    /// needs neither dockerd nor a leader, and a failed check is a finding with status 200. On a
    /// manager, the agent adds the findings that the leader collects from all nodes, and waits up
    /// to 25 s for them. On a worker, and without a leader, the response covers only this host.
    /// - `scope`: `cluster` checks all nodes. `local` checks this host. `setup` returns only the
    ///   problems of this host that matter after an init or a join. The default is `cluster`.
    /// - 200: The findings. Except with `setup`, they include the checks that passed.
    endpoint("GET", "/swarm/doctor", "swarm.doctor", Cluster, LeaderFanOutRead(|c, _, v| doctor::check_cluster(c, v).boxed()))
        => doctor() -> 200 Vec<Finding>;
    /// Read the faults that only the leader observes. Only managers call it. The API port does not
    /// serve it.
    endpoint("GET", LEADER_FAULTS_PATH, "swarm.leader-faults", Cluster, LeaderRead(|c, _, v| doctor::read_leader_faults(c, v)))
        => read_leader_faults() -> 200 serde_json::Value;
    /// Ask each node whether it has applied the settings of the cluster. Serves the wait of
    /// `swarm update`. It covers the proxy, the encryption and the API port.
    endpoint("GET", "/swarm/settings/progress", "swarm.settings-progress", Cluster, LeaderFanOutRead(|c, _, v| settings::read_progress(c, v).boxed()))
        => read_settings_progress() -> 200 Vec<swarm_types::settings::NodeSettingsProgress>;
    /// Read whether this manager has applied the settings of the API port. Only managers call it.
    /// The API port does not serve it.
    endpoint("GET", PORT_PROGRESS_PATH, "swarm.port-progress", Cluster, Read(|c, _, v| settings::read_port_progress(c, v)))
        => read_port_progress() -> 200 serde_json::Value;
    /// List the routes of the reverse proxy with their certificates and problems. Serves
    /// `swarm route ls` and `swarm route ca`. The response has no keys.
    endpoint("GET", "/swarm/routes", "route.list", Right::Read, Read(routes::list)) => list_routes() -> 200 RouteList;
    /// Store settings, zones and certificates of the proxy in one write. Serves
    /// `swarm route import`.
    /// - `version` (integer): The version of the swarm from which `Proxy` derives.
    /// - `dry-run` (boolean): Returns the plan and stores nothing.
    endpoint("POST", "/swarm/routes/import", "route.import", Cluster, Write(|c, r| routes::import::store(c, r).boxed()))
        => import_routes(RouteImport) -> 200 RouteImportPlan;
    /// Store or replace a DNS zone. Serves `swarm route zone set`. The leader answers the ACME
    /// challenge DNS-01 in it.
    endpoint("POST", "/swarm/dns-zones/{id}", "dns-zone.store", Cluster, Write(|c, r| routes::zones::store(c, r).boxed()))
        => store_dns_zone(swarm_types::DnsZoneSpec) -> 200 UpdateResponse;
    /// Remove a DNS zone. Serves `swarm route zone rm`.
    /// - `force` (boolean): Removes it although the record of a challenge may remain.
    endpoint("DELETE", "/swarm/dns-zones/{id}", "dns-zone.remove", Cluster, Write(|c, r| routes::zones::remove(c, r).boxed()))
        => remove_dns_zone() -> 204;
    /// Read a counted, sorted and paged summary for the web UI. The schema `Summaries` lists the
    /// summaries with their filters, sort keys and fields. They may change with the UI in any
    /// release. A summary shows and counts only the stacks of the client.
    /// - `offset` (integer): The default is `0`.
    /// - `limit` (integer): The default is `50`. The maximum is 200.
    /// - `search`: A part of a name, or a prefix of an id.
    /// - `sort`: `KEY`, or `-KEY` for the descending order.
    endpoint("GET", "/swarm/summaries/{id}", "summary.read", Right::Read, FanOutRead(|c, r, v| summaries::get(c, r, v).boxed()))
        => read_summary() -> 200 serde_json::Value;
    endpoint("POST", "/swarm/update", "swarm.update", Cluster, Write(|c, r| cluster::update(c, r).boxed()));
    /// Let nodes renew their expired certificates through this manager for one hour. Serves
    /// `swarm ca --renew-expired`. The request needs no leader. A node gets a certificate only if
    /// the cluster still lists it with the key of the expired one. A restart of the manager ends
    /// the hour.
    endpoint("POST", "/swarm/renew-expired", "swarm.renew-expired", Cluster, Stream(cluster::renew_expired)).never_forwarded()
        => renew_expired() -> 200;
    /// Stream a consistent copy of the cluster's state. The stream contains all secrets and the
    /// root key in clear text; `swarm backup` compresses and encrypts it. The request changes
    /// nothing. Its method is `POST`, so that a proxy which allows only `GET` rejects it. The
    /// stream blocks no write, and slows to 16 MB/s while the cluster commits writes. It has a
    /// `BackupHeader` on one line, the state in an internal format, and the line
    /// `end of swarm backup`.
    endpoint("POST", "/swarm/backup", "backup.read", Cluster, Read(backups::state::stream)).never_forwarded() => backup() -> 200 Binary;
    /// Record the present time as the time of the last backup. A client calls it after it has
    /// stored a backup. The metrics show the time.
    endpoint("POST", "/swarm/backup/saved", "backup.saved", Cluster, Write(|c, r| backups::state::record_saved(c, r).boxed()))
        => record_backup() -> 200;
    /// List the data with and without backups. Serves `swarm backup ls`. The response has no key
    /// and no credentials.
    /// - `name`: Selects the sources with this name, and lists all their snapshots.
    endpoint("GET", "/swarm/backups", "backup.list", Right::Read, Read(backups::list)) => list_backups() -> 200 BackupListing;
    /// Enable the backups and start the first one, or change their settings. A target that a manager
    /// cannot write or open gets status 502.
    endpoint("POST", "/swarm/backups/enable", "backup.enable", Cluster, Write(|c, r| backups::settings::enable(c, r).boxed()))
        => enable_backups(BackupEnableRequest) -> 200 BackupEnableResponse;
    /// Stop the backups and their active runs. The existing ones can still be verified and
    /// restored.
    endpoint("POST", "/swarm/backups/disable", "backup.disable", Cluster, Write(|c, r| backups::settings::disable(c, r).boxed()))
        => disable_backups() -> 200 BackupSettingsStatus;
    /// Start a backup. It also saves the other volumes of the same tasks, the images and the state.
    endpoint("POST", "/swarm/backups/run", "backup.run", Scale, Write(|c, r| backups::run(c, r).boxed()))
        => start_backup(BackupSelection) -> 200 StartedBackupRun;
    /// Start to read backups back from the target.
    endpoint("POST", "/swarm/backups/verify", "backup.verify", Scale, Write(|c, r| backups::verify(c, r).boxed()))
        => verify_backups(BackupSelection) -> 200 StartedBackupRun;
    /// Let the backups from before a loss of data or a shorter retention expire. Serves
    /// `swarm backup accept`. A client that is no admin of the cluster needs the grant
    /// `--field BackupRetention`.
    endpoint("POST", "/swarm/backups/accept", "backup.accept", Deploy, Write(|c, r| backups::accept(c, r).boxed()))
        => accept_backup_loss(BackupSelection) -> 200;
    /// Give up the snapshots that are missing in the target. Serves `swarm backup forget`.
    /// - `all` (boolean): Gives up all snapshots of retired data whose verification has failed.
    endpoint("POST", "/swarm/backups/forget", "backup.forget", Cluster, Write(|c, r| backups::forget(c, r).boxed()))
        => forget_backups(BackupSelection) -> 200;
    /// List the active backups and verifications with their progress.
    /// - `id`: Selects this run instead, also if it is one of the last that have ended.
    endpoint("GET", "/swarm/backup-runs", "backup.runs", Right::Read, LeaderRead(backups::list_runs))
        => list_backup_runs() -> 200 Vec<BackupRunStatus>;
    /// Read the audit log. Serves `swarm audit`. An admin of named stacks gets only their records.
    /// - `since`: Unix seconds with an optional fraction.
    /// - `follow` (boolean): Keeps the response open for new records.
    /// - `user`, `stack`
    /// - 200: One record per line, oldest first.
    endpoint("GET", "/swarm/audit", "audit.list", Audit, Read(audit_log::list)) => list_audit_records() -> 200 Lines<AuditRecord>;
    /// Append a record to the audit log. The managers store logins, execs and refusals this way.
    /// The API port serves it to no user.
    endpoint("POST", AUDIT_RECORDS_PATH, "audit.append", Cluster, Write(|c, r| audit_log::append(c, r).boxed()))
        => append_audit_record(AuditRecord) -> 200;
    /// List the channels of alerts, the silences and the last alerts. Serves `swarm alert ls`. The
    /// response has no URLs.
    endpoint("GET", "/swarm/alerts", "alert.list", Cluster, Read(alerts::list)) => list_alerts() -> 200 AlertStatus;
    /// Add a channel of alerts under this name.
    endpoint("POST", "/swarm/alerts/{id}", "alert.add", Cluster, Write(|c, r| alerts::add(c, r).boxed()))
        => add_alert_channel(AlertChannelCreate) -> 201 AlertChannel;
    /// Send a test message from the leader to a channel. A failed delivery gets status 502.
    endpoint("POST", "/swarm/alerts/{id}/test", "alert.test", Cluster, LeaderFanOutRead(|_, r, v| alerts::test(r, v).boxed()))
        => test_alert_channel() -> 200;
    /// Remove a channel of alerts.
    endpoint("DELETE", "/swarm/alerts/{id}", "alert.remove", Cluster, Write(|c, r| alerts::remove(c, r).boxed()))
        => remove_alert_channel() -> 204;
    /// Start, replace or end the silence of a subject.
    endpoint("POST", "/swarm/alert-silences", "alert.silence", Cluster, Write(|c, r| alerts::silence(c, r).boxed()))
        => silence_alerts(SilenceRequest) -> 200 Silence;
    /// List on which nodes the slots have their local volumes. Serves `swarm node drain` and
    /// `swarm service inspect --pretty`.
    /// - `node`: Selects the volumes on this node.
    /// - `service`: Selects the slots of this service.
    endpoint("GET", "/swarm/volume-uses", "volume.uses", Right::Read, Read(records::list_uses)) => list_volume_uses() -> 200 Vec<VolumeUse>;
    /// List the running moves of volumes, and the last ended ones. Serves `swarm volume move`. A
    /// restore counts as a move. Other users than the admins of the cluster get only the restores
    /// of their stacks.
    endpoint("GET", "/swarm/volume-moves", "volume.moves", Right::Read, LeaderRead(records::list_moves))
        => list_volume_moves() -> 200 Vec<VolumeMoveStatus>;
    /// Start to move a volume and its tasks to another node. Serves `swarm volume move`.
    /// - `to`: The target. Without it the scheduler chooses.
    /// - `from`: The node of the copy, if several nodes have the volume.
    endpoint("POST", "/swarm/volumes/{id}/move", "volume.move", Cluster, Write(|c, r| records::start(c, r).boxed()))
        => move_volume() -> 200 swarm_types::volumes::StartedVolumeMove;
    /// Start to restore a volume from a backup. Serves `swarm volume restore`.
    /// - `node`: The target. The default is the node of the volume, or else the choice of the
    ///   scheduler.
    /// - `from`: The node whose backups count, if several nodes have some.
    /// - `at`: Takes the newest backup until this time, in RFC 3339.
    /// - `as`: Names a new volume that gets the files. No task stops.
    endpoint("POST", "/swarm/volumes/{id}/restore", "volume.restore", Deploy, Write(|c, r| backups::restores::start(c, r).boxed()))
        => restore_volume() -> 200 swarm_types::volumes::StartedVolumeMove;
    /// List the restores that bring back all data of a lost node. Serves
    /// `swarm volume restore --all`, which starts them.
    /// - `from` (required): The host name or the id of the node, which may be removed.
    endpoint("GET", "/swarm/volume-restore-plan", "volume.restore-plan", Cluster, Read(backups::restores::plan_for_node))
        => plan_node_restore() -> 200 NodeRestorePlan;
    /// Show what a restored swarm still lacks. Serves `swarm restore`, which waits for the data.
    endpoint("GET", "/swarm/recovery", "swarm.recovery", Cluster, Read(backups::restores::inspect_recovery))
        => inspect_recovery() -> 200 swarm_types::backups::recovery::RecoveryStatus;
    /// Cancel the move of a volume. Serves `swarm volume move --cancel`. A deployer may cancel only
    /// a restore.
    endpoint("POST", "/swarm/volumes/{id}/cancel-move", "volume.cancel-move", Deploy, Write(|c, r| records::cancel(c, r).boxed()))
        => cancel_volume_move() -> 200 VolumeMoveStatus;
    /// Give up the data of a volume on one node. Serves `swarm volume forget`.
    /// - `node`: The node of the copy, if several nodes have the volume.
    /// - 200: The slots of that copy start on an empty volume.
    endpoint("POST", "/swarm/volumes/{id}/forget", "volume.forget", Cluster, Write(|c, r| records::forget(c, r).boxed()))
        => forget_volume() -> 200 VolumeWarnings;
    /// Declare which node has the data of a volume. Serves `swarm volume adopt`.
    /// - `node`: The node that has the data.
    /// - `from`: The node of the copy, if several nodes have the volume.
    /// - `slot`: Binds only this slot, such as `db.2`, and ignores `from`.
    /// - `force` (boolean): Accepts a copy that is older than the current data.
    endpoint("POST", "/swarm/volumes/{id}/adopt", "volume.adopt", Cluster, Write(|c, r| records::adopt(c, r).boxed()))
        => adopt_volume() -> 200 VolumeWarnings;
    /// List the stored logins to registries. Serves `swarm registry ls`. The response has no
    /// passwords.
    endpoint("GET", "/swarm/registries", "registry.list", Right::Read, LeaderRead(registries::list))
        => list_registry_logins() -> 200 Vec<swarm_types::RegistryLoginStatus>;
    /// Store or replace the login to a registry. Serves `swarm registry login`. It restarts no
    /// task. A login that the registry refuses is not stored. A helper, and a login without a
    /// stack, need the right `cluster`.
    /// - `stack`: The default is the whole cluster.
    endpoint("POST", "/swarm/registries/{id}/login", "registry.store", Deploy, Write(|c, r| registries::log_in(c, r).boxed()))
        => store_registry_login(swarm_types::RegistryLoginRequest) -> 200 UpdateResponse;
    /// Remove the login to a registry. Serves `swarm registry logout`.
    /// - `stack`: The default is the whole cluster.
    endpoint("DELETE", "/swarm/registries/{id}", "registry.remove", Deploy, Write(|c, r| registries::log_out(c, r).boxed()))
        => remove_registry_login() -> 204;
    /// List users. An admin of named stacks sees only the users whose rights its own include.
    endpoint("GET", "/swarm/users", "user.list", Users, Read(users::list)) => list_users() -> 200 Vec<User>;
    /// Inspect a user. Serves `swarm user inspect`.
    endpoint("GET", "/swarm/users/{id}", "user.inspect", Users, Read(users::inspect)) => inspect_user() -> 200 User;
    /// Create a user with its first credential. The named stacks of a deployer or an admin become
    /// restricted.
    /// - `force` (boolean): Restricts a stack even if its running services lack grants.
    /// - 201: The credential. No later response shows it.
    endpoint("POST", "/swarm/users/create", "user.create", Users, Write(|c, r| users::create(c, r).boxed()))
        => create_user(UserCreate) -> 201 IssuedCredential;
    /// Replace the rights of a user. A change ends its open streams. Its credentials stay within
    /// the rights of their issuers.
    /// - `version` (integer, required): The current version of the user.
    /// - `force` (boolean): Restricts a stack even if its running services lack grants.
    endpoint("POST", "/swarm/users/{id}/update", "user.update", Users, Write(|c, r| users::update(c, r).boxed()))
        => update_user(Rights) -> 200 UpdateResponse;
    /// Issue a new credential. Without `Keep`, it revokes the earlier credentials and ends their
    /// streams.
    /// - 200: The credential. No later response shows it.
    endpoint("POST", "/swarm/users/{id}/rotate", "user.rotate", Users, Write(|c, r| users::rotate(c, r).boxed()))
        => rotate_user(CredentialRequest) -> 200 IssuedCredential;
    /// Accept the credentials of a user again. A restore and a forced cluster suspend them.
    endpoint("POST", "/swarm/users/{id}/resume", "user.resume", Cluster, Write(|c, r| users::resume(c, r).boxed())) => resume_user() -> 204;
    /// Remove a user. Ends its open streams, and the credentials that it has issued. Its stacks
    /// stay restricted.
    endpoint("DELETE", "/swarm/users/{id}", "user.remove", Users, Write(|c, r| users::remove(c, r).boxed())) => remove_user() -> 204;
    /// List the providers and the rules of single sign-on. The response has no secrets.
    endpoint("GET", "/swarm/sso", "sso.list", Users, LeaderRead(sso::list)) => list_sso() -> 200 SsoListing;
    /// Test the providers from this manager. The leader calls it for the doctor. The API port does
    /// not serve it.
    endpoint("GET", SSO_FAULTS_PATH, "sso.faults", Cluster, FanOutRead(|c, _, v| sso::diagnosis::read_faults(c, v).boxed()))
        => read_sso_faults() -> 200 serde_json::Value;
    /// Add a provider, or change its settings. Serves `swarm sso add`. A provider that the leader
    /// cannot use gets status 502, and is not stored.
    endpoint("POST", "/swarm/sso/providers/{id}", "sso.add", Cluster, Write(|c, r| sso::providers::store(c, r).boxed()))
        => store_sso_provider(SsoProviderRequest) -> 200 SsoProviderStatus;
    /// Accept the logins of a provider again. A restore and a forced cluster suspend them.
    endpoint("POST", "/swarm/sso/providers/{id}/resume", "sso.resume", Cluster, Write(|c, r| sso::providers::resume(c, r).boxed()))
        => resume_sso_provider() -> 204;
    /// Remove a provider with its rules. Its logins end at once.
    endpoint("DELETE", "/swarm/sso/providers/{id}", "sso.remove", Cluster, Write(|c, r| sso::providers::remove(c, r).boxed()))
        => remove_sso_provider() -> 204;
    /// Add a rule to a provider. Serves `swarm sso allow`. An equal rule is renewed instead.
    /// - `force` (boolean): Restricts a stack even if its running services lack grants.
    endpoint("POST", "/swarm/sso/providers/{id}/rules", "sso.allow", Users, Write(|c, r| sso::rules::create(c, r).boxed()))
        => create_sso_rule(SsoRuleSpec) -> 201 SsoRuleCreated;
    /// Remove a rule. Its logins end at once.
    endpoint("DELETE", "/swarm/sso/rules/{id}", "sso.revoke", Users, Write(|c, r| sso::rules::remove(c, r).boxed()))
        => remove_sso_rule() -> 204;
    /// Store a verified login. Managers call it for `POST /swarm/sso/login`. The API port does not
    /// serve it.
    endpoint("POST", STORE_SSO_LOGIN_PATH, "sso.login", Cluster, Write(|c, r| sso::logins::store(c, r).boxed()))
        => store_sso_login(serde_json::Value) -> 200 SsoLogin;
    /// Issue a link that logs one browser in. The link works once, within five minutes. The API
    /// port must be on. A service account gets no link.
    endpoint("POST", "/swarm/login-links", "login-link.create", Right::Read, Write(|c, r| sessions::create_link(c, r).boxed()))
        => create_login_link(LoginLinkRequest) -> 201 LoginLink;
    /// Store the session of a link. Managers call it for `POST /swarm/session`. The API port does
    /// not serve it.
    endpoint("POST", CREATE_SESSION_PATH, "login", Cluster, Write(|c, r| sessions::create(c, r).boxed()))
        => create_session(SessionCreate) -> 201 IssuedSession;
    /// End the session of the request. It also ends the links and the sessions that this session
    /// has requested.
    endpoint("DELETE", "/swarm/session", "logout", Right::Read, Write(|c, r| sessions::log_out(c, r).boxed())) => log_out_browser() -> 204;
    /// End all links and sessions of a user. The default is the client itself. Another user needs
    /// the right to rotate that user.
    /// - `user`
    endpoint("DELETE", "/swarm/sessions", "session.remove", Right::Read, Write(|c, r| sessions::remove_all(c, r).boxed()))
        => remove_sessions() -> 204;
    /// List the stacks that have a service or a policy. Serves `swarm stack ls`.
    endpoint("GET", "/swarm/stacks", "stack.list", Right::Read, Read(policies::list)) => list_stacks() -> 200 Vec<StackStatus>;
    /// Show the use, the grants and the quota of a stack. Serves `swarm stack inspect`.
    endpoint("GET", "/swarm/stacks/{id}", "stack.inspect", Right::Read, Read(policies::inspect)) => inspect_stack() -> 200 StackStatus;
    /// List the host options that the client may use in a stack. Tells `swarm stack deploy` which
    /// keys of a Compose file it converts. The stack need not exist.
    endpoint("GET", "/swarm/stacks/{id}/host-access", "stack.host-access", Right::Read, Read(policies::host_access))
        => inspect_stack_host_access() -> 200 StackHostAccess;
    /// List what admission would refuse in the objects of a stack file. Serves `swarm stack check`.
    /// It stores nothing.
    endpoint("POST", "/swarm/stacks/{id}/check", "stack.check", Right::Read, Read(policies::check)).preview()
        => check_stack(StackCheck) -> 200 Vec<Violation>;
    /// Convert a stack file to the objects of a stack. The manager reads only the files and
    /// variables of the request, and stores nothing. A bind mount needs an absolute source. A
    /// secret or config of the stack whose file or variable is missing gets a warning and no data.
    endpoint("POST", "/swarm/stacks/{id}/convert", "stack.convert", Deploy, FanOutRead(|c, r, v| convert::convert(c, r, v).boxed()))
        .preview() => convert_stack(ConvertRequest) -> 200 ConvertResponse;
    /// Show what a deployment would change. Serves `swarm stack plan`. It stores nothing. It needs
    /// the right to deploy, because it tells whether the data of a secret differs. The client pins
    /// each image first, with `GET /distribution/{name}/json`.
    /// - `show-values` (boolean): Includes the values that may be a password.
    /// - 200: The plan, also if the manager would refuse the deployment.
    endpoint("POST", "/swarm/stacks/{id}/plan", "stack.plan", Deploy, FanOutRead(|c, r, v| plan::plan(c, r, v).boxed())).preview()
        => plan_stack(DeployRequest) -> 200 StackPlan;
    /// Deploy a stack.
    /// - 200: The leader has stored the deployment with its first steps, and continues it.
    endpoint("POST", "/swarm/stacks/{id}/deploy", "stack.deploy", Deploy, Write(|c, r| deploy::deploy(c, r).boxed()))
        => deploy_stack(DeployRequest) -> 200 DeployStarted;
    /// Show the progress or the verdict of a deployment.
    /// - `number` (integer): The default is the newest. The ten before it list no services.
    endpoint("GET", "/swarm/stacks/{id}/deployment", "stack.deployment", Right::Read, Read(stack_history::deployment))
        => inspect_deployment() -> 200 Deployment;
    /// List the revisions of a stack.
    /// - 200: The revisions, newest first.
    endpoint("GET", "/swarm/stacks/{id}/history", "stack.history", Right::Read, Read(stack_history::list))
        => list_stack_revisions() -> 200 Vec<Revision>;
    /// Compare two revisions of a stack.
    /// - `from` (integer): The default is the revision before `to`.
    /// - `to` (integer): The default is the newest revision.
    /// - `show-values` (boolean): Includes the values that may be a password, with the right `env`.
    endpoint("GET", "/swarm/stacks/{id}/diff", "stack.diff", Right::Read, Read(stack_history::diff))
        => diff_stack_revisions() -> 200 Vec<ObjectChange>;
    /// Read the newest stack file that a deployment has sent.
    /// - 200: The file before interpolation.
    endpoint("GET", "/swarm/stacks/{id}/source", "stack.source", Deploy, Read(stack_history::source))
        => read_stack_source() -> 200 StackSource;
    /// Return a stack to a revision.
    /// - `to` (integer): The default is the last good revision before the current state that no
    ///   rollback has left. After a rollback it is the same revision again.
    /// - `dry-run` (boolean): Returns the plan and stores nothing.
    /// - `show-values` (boolean): That plan includes the values that may be a password.
    /// - `base`: The `Base` of that plan.
    endpoint("POST", "/swarm/stacks/{id}/rollback", "stack.rollback", Deploy, Write(|c, r| deploy::roll_back(c, r).boxed()))
        => roll_back_stack() -> 200 Either<DeployStarted, StackPlan>;
    /// Remove the objects and the history of a stack in one write.
    /// - 200: The removed objects. Grants and quota stay.
    endpoint("POST", "/swarm/stacks/{id}/remove", "stack.remove", Deploy, Write(|c, r| deploy::remove(c, r).boxed()))
        => remove_stack() -> 200 Vec<ObjectChange>;
    /// Change the grants or the quota of a stack. Serves `swarm stack grant`, `revoke` and `quota`.
    /// The stack need not exist.
    endpoint("POST", "/swarm/stacks/{id}/update", "stack.update", Cluster, Write(|c, r| policies::update(c, r).boxed()))
        => update_stack(StackPolicyUpdate) -> 200 UpdateResponse;
    /// Remove the grants, the quota and the restriction of a stack. Serves `swarm stack reset`. It
    /// fails while a deployer names the stack.
    endpoint("DELETE", "/swarm/stacks/{id}", "stack.reset", Cluster, Write(|c, r| policies::reset(c, r).boxed())) => reset_stack() -> 204;
    endpoint("GET", "/events", "event.list", Right::Read, Stream(events::stream));
    endpoint("GET", "/nodes", "node.list", Right::Read, LeaderRead(nodes::list));
    endpoint("GET", "/nodes/{id}", "node.inspect", Right::Read, LeaderRead(nodes::inspect));
    /// List the counted devices of a node. Serves `swarm node inspect --pretty`. The list is empty
    /// for a client of named stacks.
    endpoint("GET", "/swarm/nodes/{id}/devices", "node.devices", Right::Read, Read(nodes::devices))
        => list_node_devices() -> 200 Vec<DeviceStatus>;
    endpoint("POST", "/nodes/{id}/update", "node.update", Cluster, Write(|c, r| nodes::update(c, r).boxed()));
    endpoint("DELETE", "/nodes/{id}", "node.remove", Cluster, Write(|c, r| nodes::remove(c, r).boxed()));
    /// Show the last rebalance that had moves. A move leaves the list when its task is deleted.
    endpoint("GET", "/swarm/rebalance", "rebalance.inspect", Cluster, Read(rebalance::inspect)) => inspect_rebalance() -> 200 Rebalance;
    /// Plan a rebalance and change nothing. Serves `swarm node rebalance --dry-run`.
    endpoint("GET", "/swarm/rebalance/plan", "rebalance.plan", Cluster, FanOutRead(|c, _, v| rebalance::plan(c, v).boxed()))
        => plan_rebalance() -> 200 Rebalance;
    /// Plan and start a rebalance. Serves `swarm node rebalance`. The managers perform the moves
    /// without the client. Only one rebalance runs at a time.
    endpoint("POST", "/swarm/rebalance", "rebalance.start", Cluster, Write(|c, r| rebalance::start(c, r).boxed()))
        => start_rebalance() -> 200 Rebalance;
    /// Cancel the moves that have not begun. Serves `swarm node rebalance --cancel`.
    endpoint("DELETE", "/swarm/rebalance", "rebalance.cancel", Cluster, Write(|c, r| rebalance::cancel(c, r).boxed()))
        => cancel_rebalance() -> 200 Rebalance;
    endpoint("GET", "/services", "service.list", Right::Read, Read(services::list));
    endpoint("GET", "/services/{id}", "service.inspect", Right::Read, Read(services::inspect));
    endpoint("GET", "/services/{id}/logs", "service.logs", Logs, Read(logs::service_logs));
    endpoint("POST", "/services/create", "service.create", Deploy, Write(|c, r| services::create(c, r).boxed()));
    endpoint("POST", "/services/{id}/update", "service.update", Scale, Write(|c, r| services::update(c, r).boxed()));
    /// Show what an update of a service would change. It takes the request of Docker's
    /// `POST /services/{id}/update`, fails as that would, and stores nothing.
    /// - `version` (integer, required)
    /// - `rollback`: `previous` plans a rollback.
    /// - `show-values` (boolean): Includes the values that may be a password, with the right `env`.
    endpoint("POST", "/swarm/services/{id}/plan", "service.plan", Scale, Read(services::plan::plan)).preview()
        => plan_service(ServiceSpec) -> 200 StackPlan;
    /// Describe the schedule of a job and its last runs. Serves `swarm service runs`. A service
    /// without a schedule gets status 400.
    endpoint("GET", "/swarm/services/{id}/runs", "service.runs", Right::Read, Read(schedules::list_runs))
        => list_runs() -> 200 ScheduleStatus;
    /// Start a run of a scheduled job now. Serves `swarm service run`. A forbidden overlap gets
    /// status 409.
    endpoint("POST", "/swarm/services/{id}/run", "service.run", Scale, Write(|c, r| schedules::run(c, r).boxed()))
        => start_run() -> 200 StartedRun;
    /// Suspend the schedule of a job. Serves `swarm service suspend`. The spec and the active runs
    /// do not change.
    endpoint("POST", "/swarm/services/{id}/suspend", "service.suspend", Scale, Write(|c, r| schedules::suspend(c, r, true).boxed()))
        => suspend_job() -> 200;
    /// Resume the schedule of a job. Serves `swarm service resume`. A job that its label suspends
    /// gets status 409.
    endpoint("POST", "/swarm/services/{id}/resume", "service.resume", Scale, Write(|c, r| schedules::suspend(c, r, false).boxed()))
        => resume_job() -> 200;
    /// List the revisions of a service.
    /// - 200: The revisions, newest first.
    endpoint("GET", "/swarm/services/{id}/history", "service.history", Right::Read, Read(revisions::list))
        => list_service_revisions() -> 200 Vec<Revision>;
    /// Compare two revisions of a service.
    /// - `from` (integer): The default is the revision before `to`.
    /// - `to` (integer): The default is the newest revision.
    /// - `show-values` (boolean): Includes the values that may be a password, with the right `env`.
    /// - 200: The service if it differs. The count is no part of a revision.
    endpoint("GET", "/swarm/services/{id}/diff", "service.diff", Right::Read, Read(revisions::diff))
        => diff_service_revisions() -> 200 Vec<ObjectChange>;
    /// Say what `swarm service rollback` does if it names no revision. A service without a target
    /// gets status 400.
    endpoint("GET", "/swarm/services/{id}/rollback-target", "service.rollback-target", Right::Read, Read(revisions::inspect_rollback))
        => inspect_rollback_target() -> 200 swarm_types::deploy::ServiceRollback;
    /// Return a service to a revision. It refuses a job. It keeps the number of replicas,
    /// unless `swarm.volume.writers` returns from `many` to `one`.
    /// - `to` (integer): The default is the last other revision that succeeded, and that no
    ///   rollback has left. After a rollback it is the same revision again.
    /// - `version` (integer): Refuses if the spec changed after this version.
    endpoint("POST", "/swarm/services/{id}/rollback", "service.rollback", Deploy, Write(|c, r| revisions::restore(c, r).boxed()))
        => roll_back_service() -> 200 UpdateResponse;
    /// Describe the autoscaling of a service. Serves `swarm service inspect --pretty`. The leader
    /// responds.
    /// - 200: The status, or `null` if the service is not autoscaled.
    endpoint("GET", "/swarm/services/{id}/autoscale", "service.autoscale", Right::Read, LeaderRead(services::inspect_autoscaling))
        => inspect_autoscaling() -> 200 Option<AutoscaleStatus>;
    /// Describe the canary of a service. Serves `swarm service inspect --pretty`. The counts of
    /// requests are about ten seconds old.
    /// - 200: The canary, or `null` if none waits for its promotion.
    endpoint("GET", "/swarm/services/{id}/canary", "service.canary", Right::Read, Read(services::inspect_canary))
        => inspect_canary() -> 200 Option<CanaryStatus>;
    /// Say whether the last change of a service has worked. Serves each command that waits for a
    /// service. The phase is `updating` while the verdict is open.
    /// - `since` (string): The `Since` of the previous response. Earlier failures do not count.
    /// - `canary` (boolean): During a canary, judges its tasks in place of the replicas.
    /// - `slots` (string): Judges only these slots, such as `1,3`, whatever their spec.
    /// - `node` (string): Judges only the task of a global service on the node with this id, whatever its spec.
    endpoint("GET", "/swarm/services/{id}/progress", "service.progress", Right::Read, Read(services::progress::inspect))
        => inspect_progress() -> 200 swarm_types::deploy::ServiceProgress;
    /// Start the rolling update of a service to its canary. Serves `swarm service promote`. All
    /// canary tasks must run.
    /// - `version` (integer): Fails the request if the spec has changed since this version.
    endpoint("POST", "/swarm/services/{id}/promote", "service.promote", Deploy, Write(|c, r| services::promote(c, r).boxed()))
        => promote_canary() -> 200;
    endpoint("DELETE", "/services/{id}", "service.remove", Deploy, Write(|c, r| services::remove(c, r).boxed()));
    endpoint("GET", "/tasks", "task.list", Right::Read, Read(tasks::list));
    endpoint("GET", "/tasks/{id}", "task.inspect", Right::Read, Read(tasks::inspect));
    /// Read the log of a stack, a service or a task. Needs the right `logs`, and exactly one of
    /// `stack`, `service` and `task`. The existing lines come first, in the order of their times:
    /// at most 50,000 lines and 8 MiB. A request reads at most 200 tasks on 50 nodes, running tasks
    /// first. A `system` line says what is left out. With `follow`, the lines of a node that needs
    /// more than three seconds come later.
    /// - `tail`: The number of existing lines of all tasks together, or `all`. Among more than ten
    ///   tasks, each has a limited share. The default is `all`.
    /// - `since`, `until`: A time in RFC 3339. `until` excludes `follow`.
    /// - `grep`: A regular expression. The nodes send only the lines that match, and `tail` counts
    ///   those.
    /// - `all` (boolean): Adds the logs that the nodes have kept of removed tasks. The stack or the
    ///   service may be a removed one.
    /// - `follow` (boolean): Keeps the response open for new lines, tasks and services.
    /// - `stack`, `service`, `task`
    endpoint("GET", "/swarm/logs", "swarm.logs", Logs, Read(logs::merged_logs)) => read_logs() -> 200 Lines<LogLine>;
    /// Stream the log of a stack, a service or a task. Serves `swarm stack logs`, and
    /// `swarm service logs` with `--all`, `--grep` or `--until`. Needs exactly one of `stack`,
    /// `service` and `task`. The response has no limits and no order between tasks.
    /// - `tail`: The number of existing lines of each task, or `all`. The default is `all`.
    /// - `since`, `until`: A time in RFC 3339. `until` excludes `follow`.
    /// - `grep`: A regular expression. The nodes send only the lines that match, and `tail` counts
    ///   those.
    /// - `all` (boolean): Adds the logs that the nodes have kept of removed tasks. The stack or the
    ///   service may be a removed one.
    /// - `follow` (boolean): Keeps the response open for new lines, tasks and services.
    /// - `timestamps` (boolean): Starts each line with its time.
    /// - `details` (boolean): Adds Docker's attributes to each line, and
    ///   `com.docker.swarm.slot.name` with `SERVICE.SLOT`.
    /// - `stack`, `service`, `task`
    /// - 200: Docker's multiplexed stream, also for a task with a terminal.
    endpoint("GET", "/swarm/logs/stream", "swarm.logs", Logs, Read(logs::searched_logs)) => stream_logs() -> 200 Binary;
    endpoint("GET", "/tasks/{id}/logs", "task.logs", Logs, Read(logs::task_logs));
    endpoint("GET", "/networks", "network.list", Right::Read, Read(networks::list));
    endpoint("GET", "/networks/{id}", "network.inspect", Right::Read, Read(networks::inspect));
    endpoint("POST", "/networks/create", "network.create", Deploy, Write(|c, r| networks::create(c, r).boxed()));
    endpoint("POST", "/networks/prune", "network.prune", Cluster, Write(|c, r| networks::prune(c, r).boxed()));
    endpoint("DELETE", "/networks/{id}", "network.remove", Deploy, Write(|c, r| networks::remove(c, r).boxed()));
    /// List the volumes of all nodes. Asks the nodes. Without filters it adds the recorded volumes
    /// that no node has listed. A user of named stacks gets their volumes.
    /// - `filters`: As for `GET /volumes`.
    /// - `size` (boolean): Measures for five seconds at most, and only for an admin of the cluster.
    /// - 200: One item for each volume and node, and a warning for each node without a list.
    endpoint("GET", "/swarm/volumes", "volume.list", Right::Read, FanOutRead(|c, r, v| volumes::list::list(c, r, v).boxed()))
        => list_cluster_volumes() -> 200 volumes::list::VolumeListing;
    /// Remove a volume from one node and from the records. Also removes the stopped containers of
    /// tasks that hold the volume.
    /// - `node` (required): A hostname or an id.
    /// - `force` (boolean): Accepts a missing volume.
    endpoint("DELETE", "/swarm/volumes/{id}", "volume.remove", Cluster, Write(|c, r| volumes::copies::remove(c, r).boxed()))
        => remove_volume_copy() -> 204;
    /// Read a volume as a tar archive. A failure breaks the response before the end of the archive.
    /// The header `Swarm-Volume-In-Use` says whether a container runs with the volume.
    /// - `node`: The default is the only node with the volume.
    endpoint("POST", "/swarm/volumes/{id}/export", "volume.export", Cluster, Transfer(|r, _| volume_archives::export(r).boxed())).never_forwarded()
        => export_volume() -> 200 Tar;
    /// Fill a new or empty volume from a tar archive. The volume gets all files or none. The
    /// cluster records its node.
    /// - `node`: The default is the only node with the volume or else this manager.
    /// - `labels`: A JSON object.
    endpoint("POST", "/swarm/volumes/{id}/import", "volume.import", Cluster, Transfer(|r, b| volume_archives::import(r, b).boxed())).never_forwarded()
        => import_volume(Tar) -> 200 ImportedVolume;
    /// Record the node of an imported volume. Only managers call it. The API port does not serve
    /// it.
    /// - `volume` (required): The name.
    /// - `node` (required): The id.
    endpoint("POST", VOLUME_IMPORTS_PATH, "volume.record", Cluster, Write(|c, r| volumes::copies::record_import(c, r).boxed()))
        => record_volume_import() -> 200;
    /// List the versions of secrets that services run. Serves `swarm secret ls`. New data goes to
    /// Docker's `POST /secrets/{id}/update`.
    /// - 200: A secret without an entry is at version 1, and no visible service uses it.
    endpoint("GET", "/swarm/secret-versions", "secret.versions", Right::Read, Read(payloads::versions::<SecretId>))
        => list_secret_versions() -> 200 Vec<PayloadUsage>;
    endpoint("GET", "/secrets", "secret.list", Right::Read, Read(payloads::list::<SecretId>));
    endpoint("GET", "/secrets/{id}", "secret.inspect", Right::Read, Read(payloads::inspect::<SecretId>));
    endpoint("POST", "/secrets/create", "secret.create", Deploy, Write(|c, r| payloads::create::<SecretId>(c, r).boxed()));
    endpoint("POST", "/secrets/{id}/update", "secret.update", Deploy, Write(|c, r| payloads::update::<SecretId>(c, r).boxed()));
    endpoint("DELETE", "/secrets/{id}", "secret.remove", Deploy, Write(|c, r| payloads::remove::<SecretId>(c, r).boxed()));
    /// List the versions of configs that services run. Serves `swarm config ls`. New data goes to
    /// Docker's `POST /configs/{id}/update`.
    /// - 200: A config without an entry is at version 1, and no visible service uses it.
    endpoint("GET", "/swarm/config-versions", "config.versions", Right::Read, Read(payloads::versions::<ConfigId>))
        => list_config_versions() -> 200 Vec<PayloadUsage>;
    endpoint("GET", "/configs", "config.list", Right::Read, Read(payloads::list::<ConfigId>));
    endpoint("GET", "/configs/{id}", "config.inspect", Configs, Read(payloads::inspect::<ConfigId>));
    endpoint("POST", "/configs/create", "config.create", Deploy, Write(|c, r| payloads::create::<ConfigId>(c, r).boxed()));
    endpoint("POST", "/configs/{id}/update", "config.update", Deploy, Write(|c, r| payloads::update::<ConfigId>(c, r).boxed()));
    endpoint("DELETE", "/configs/{id}", "config.remove", Deploy, Write(|c, r| payloads::remove::<ConfigId>(c, r).boxed()));
}

pub(crate) struct Endpoint {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    /// The name in the audit log.
    pub(crate) action: &'static str,
    /// What every client needs. Admission may require more.
    pub(crate) right: Right,
    pub(crate) handler: Handler,
    /// Whether other managers may call it through the forwarding route of port 2377.
    pub(crate) accepts_forwarded: bool,
    /// Whether it is a read that uses POST only for its body.
    pub(crate) is_preview: bool,
}

impl Endpoint {
    const fn preview(self) -> Self {
        Self { is_preview: true, ..self }
    }

    const fn never_forwarded(self) -> Self {
        Self { accepts_forwarded: false, ..self }
    }
}

/// A handler function. The variant decides which manager runs it, and on which state.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Runs on this manager. A local client needs no leader.
    Stream(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Runs on this manager, on a linearizable state.
    Read(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Like `Read`, and also waits for responses from the nodes or for another thread.
    FanOutRead(for<'a> fn(&'a Context, &'a ApiRequest, &'a View) -> BoxFuture<'a, ApiResult>),
    /// Runs on the leader, on a linearizable state.
    LeaderRead(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Like `LeaderRead`, and also waits for responses from the nodes.
    LeaderFanOutRead(for<'a> fn(&'a Context, &'a ApiRequest, &'a View) -> BoxFuture<'a, ApiResult>),
    /// Runs on the leader. It is never retried if it may have reached the leader.
    Write(for<'a> fn(&'a Context, &'a ApiRequest) -> BoxFuture<'a, ApiResult>),
    /// Runs on this manager, on a linearizable state. Both bodies are streams without a size limit
    /// or a deadline. The handler stores the audit record before the first byte.
    Transfer(TransferHandler),
}

pub(crate) type TransferHandler = for<'a> fn(TransferRequest<'a>, Body) -> BoxFuture<'a, ApiResult>;

const fn endpoint(
    method: &'static str,
    path: &'static str,
    action: &'static str,
    right: Right,
    handler: Handler,
) -> Endpoint {
    Endpoint { method, path, action, right, handler, accepts_forwarded: true, is_preview: false }
}

/// Returns the matching endpoint, the path's `{id}` segment, and its version prefix.
pub(crate) fn find(
    method: &Method,
    path: &str,
) -> ApiResult<(&'static Endpoint, String, Option<ApiVersion>)> {
    if path.ends_with('/') {
        return Err(PageNotFound);
    }

    let segments: Option<Vec<String>> =
        path.strip_prefix('/').unwrap_or(path).split('/').map(decode_path).collect();
    let segments = segments.ok_or(PageNotFound)?;

    let version = segments
        .first()
        .and_then(|first| first.strip_prefix('v'))
        .and_then(ApiVersion::parse_lenient);
    let segments = &join_bind_path(&segments[usize::from(version.is_some())..]);

    let mut candidates = ENDPOINTS.iter().filter(|endpoint| endpoint.method == method.as_str());
    candidates
        .find_map(|endpoint| {
            let target = match_path(endpoint.path, segments)?;
            // A target with a slash is a bind, and only a volume has an archive.
            if matches!(endpoint.handler, Transfer(_)) && target.contains('/') {
                return None;
            }
            Some((endpoint, target.to_owned(), version))
        })
        .ok_or(PageNotFound)
}

/// The name of a bind's record is a path, and the gateway of the agent decodes its slashes.
fn join_bind_path(segments: &[String]) -> Vec<String> {
    match segments {
        [root, kind, path @ .., action]
            if root == "swarm"
                && kind == "volumes"
                && path.first().is_some_and(String::is_empty) =>
        {
            vec![root.clone(), kind.clone(), path.join("/"), action.clone()]
        }
        _ => segments.to_vec(),
    }
}

/// Returns the `{id}` segment (empty if the pattern has none), or `None` if the path does not
/// match.
fn match_path<'a>(pattern: &str, segments: &'a [String]) -> Option<&'a str> {
    let mut pattern = pattern.split('/').skip(1);
    let mut target = "";
    for segment in segments {
        match pattern.next()? {
            // An empty id would be a prefix of every id.
            "{id}" if !segment.is_empty() => target = segment,
            literal if literal == segment => {}
            _ => return None,
        }
    }

    pattern.next().is_none().then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(method: Method, path: &str) -> Result<(&'static str, String), String> {
        find(&method, path)
            .map(|(endpoint, target, _)| (endpoint.path, target))
            .map_err(|e| e.to_string())
    }

    #[test]
    fn paths_have_routes_with_or_without_a_version() {
        let cases = [
            (Method::GET, "/swarm", "/swarm", ""),
            (Method::GET, "/v1.41/services/web", "/services/{id}", "web"),
            (Method::POST, "/services/create", "/services/create", ""),
            (Method::POST, "/v1.53/services/create/update", "/services/{id}/update", "create"),
            (Method::DELETE, "/nodes/a%2Fb%20c", "/nodes/{id}", "a/b c"),
            (
                Method::POST,
                "/swarm/volumes/%2Fsrv%2Fdb/forget",
                "/swarm/volumes/{id}/forget",
                "/srv/db",
            ),
            (
                Method::POST,
                "/v1.41/swarm/volumes//srv/move/adopt",
                "/swarm/volumes/{id}/adopt",
                "/srv/move",
            ),
            (Method::GET, "/tasks/web.1.x", "/tasks/{id}", "web.1.x"),
            (Method::GET, "/tasks/a/logs", "/tasks/{id}/logs", "a"),
            (Method::GET, "/v1.44/services/web/logs", "/services/{id}/logs", "web"),
            (Method::GET, "/v1.30/configs", "/configs", ""),
            (Method::GET, "/secrets/create", "/secrets/{id}", "create"),
            (Method::POST, "/secrets/create", "/secrets/create", ""),
            (Method::POST, "/configs/a/update", "/configs/{id}/update", "a"),
            (Method::GET, "/v1.41/networks", "/networks", ""),
            (Method::GET, "/networks/create", "/networks/{id}", "create"),
            (Method::POST, "/networks/create", "/networks/create", ""),
            (Method::POST, "/networks/prune", "/networks/prune", ""),
            (Method::GET, "/v1.41/swarm/networks/diagnose", "/swarm/networks/diagnose", ""),
            (Method::DELETE, "/networks/a", "/networks/{id}", "a"),
            (Method::DELETE, "/configs/a", "/configs/{id}", "a"),
        ];
        for (method, path, pattern, target) in cases {
            assert_eq!(route(method, path), Ok((pattern, target.to_owned())), "{path}");
        }
        assert_eq!(
            find(&Method::GET, "/v1.41/tasks").ok().and_then(|(_, _, v)| v),
            "1.41".parse().ok()
        );
    }

    #[test]
    fn everything_else_is_not_found() {
        let missing = [
            "",
            "/",
            "//",
            "/nodes/",
            "/nodes//update",
            "/services/a/b",
            "/v1.41",
            "/x",
            "/nodes/%zz",
            "/nodes/%f",
            "/nodes/%ff",
            "/swarm/init",
            "/secrets/a/b",
            "/configs/",
        ];
        for path in missing {
            assert_eq!(route(Method::GET, path), Err("page not found".into()), "{path}");
        }
        assert_eq!(route(Method::POST, "/services//update"), Err("page not found".into()));
        assert!(route(Method::POST, "/swarm/volumes/%2Fetc/export").is_err());
        assert_eq!(route(Method::PUT, "/swarm"), Err("page not found".into()));
        assert_eq!(route(Method::GET, "/services/create/update"), Err("page not found".into()));
    }

    #[test]
    fn only_reads_without_reachability_are_local() {
        for endpoint @ Endpoint { method, path, handler, .. } in ENDPOINTS {
            let changes_no_state = endpoint.is_preview
                || matches!(handler, Transfer(_))
                || ["/swarm/alerts/{id}/test", "/swarm/backup", "/swarm/renew-expired"]
                    .contains(path);
            assert_eq!(
                matches!(handler, Write(_)),
                *method != "GET" && !changes_no_state,
                "{method} {path}"
            );
            assert_eq!(
                matches!(handler, LeaderRead(_)),
                *method == "GET"
                    && (path.starts_with("/nodes")
                        || *path == "/swarm/backup-runs"
                        || [
                            LEADER_FAULTS_PATH,
                            "/swarm/registries",
                            "/swarm/sso",
                            "/swarm/volume-moves",
                            "/swarm/services/{id}/autoscale"
                        ]
                        .contains(path)),
                "{method} {path}"
            );
        }
    }
}
