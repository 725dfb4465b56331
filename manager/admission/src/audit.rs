//! Builds the records of the audit log. A write carries its record in its own batch, so neither is
//! stored without the other.

use crate::request::ApiRequest;
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_access::{ClientGroup, Denial, Principal, PrincipalName, View, expiry_cutoff};
use swarm_data::backups::{DumpCommand, SpecAuthor};
use swarm_protocol::{Caller, Subject, node_stream::AccessRecord};
use swarm_state::{Change, Cluster, Key, Object, State};
use swarm_types::{
    ServiceSpec,
    access::{AuditRecord, Verdict, stack_of},
    private_values::program_of,
};
use tokio::time::Instant;

/// The user of a request without a valid credential.
const UNKNOWN_USER: &str = "(unknown)";
/// The group of all requests without a valid credential.
const UNAUTHENTICATED_GROUP: &str = "unauthenticated";
/// The address of a dump command, and also the user of one that an admin has written.
const BACKUP_CLIENT: &str = "(backup)";
/// A stack chooses how often a dump runs, so these records must not displace those of the admins.
const DUMP_GROUP: &str = "backups";
/// Longer texts are cut off. A client chooses most of them.
const NAME_CHARS_MAX: usize = 128;
const DETAIL_CHARS_MAX: usize = 512;
/// Each manager records this many refusals per author and period, and counts the others.
const REFUSALS_MAX: u64 = 30;
/// The same for all authors of a group.
const GROUP_REFUSALS_MAX: u64 = 4 * REFUSALS_MAX;
const REFUSAL_PERIOD: Duration = Duration::from_secs(60);
/// The count of the refusals without a record waits this long for a next record. Its user may have
/// been removed.
const REFUSAL_COUNT_RETENTION: Duration = Duration::from_secs(3600);

/// Starts the record of an allowed request. It also names a user whose credential is no longer
/// valid.
pub fn new_record(state: &State, subject: Subject, caller: &Caller, action: &str) -> AuditRecord {
    let name_user =
        |id| state.access().user(id).map(|user| PrincipalName::User(user.api.name.clone()));
    let name = match subject {
        Subject::Local => Some(PrincipalName::Local),
        Subject::User(id, _) => name_user(id),
        Subject::Browser(id) => state.access().session(id).and_then(|session| match session.user {
            Some((user_id, _)) => name_user(user_id),
            None => Some(PrincipalName::LocalBrowser),
        }),
        Subject::Task(id) => state
            .task(id)
            .and_then(|task| state.spec(task.spec))
            .map(|spec| PrincipalName::ServiceAccount(spec.service_name.clone())),
        Subject::Anonymous => None,
    };
    let user = name.map_or_else(|| UNKNOWN_USER.to_owned(), |name| name.to_string());

    let time = crate::now();
    let group = match Principal::of(state, subject, expiry_cutoff(caller, time)) {
        Ok(principal) => ClientGroup::of(state, &principal).to_string(),
        Err(_) => UNAUTHENTICATED_GROUP.to_owned(),
    };

    AuditRecord {
        time,
        user,
        group,
        address: caller.name().to_owned(),
        action: action.to_owned(),
        ..AuditRecord::default()
    }
}

/// Returns `None` for a read.
pub fn describe_remote_access(state: &State, access: &AccessRecord) -> Option<AuditRecord> {
    let attribute = |name: &str| access.attributes.get(name).map(String::as_str);
    let operation = attribute("operation")?;
    if ["logs", "top", "diff"].contains(&operation) {
        return None;
    }

    // The name of a task's container ends with the id of the task.
    let task = access.container_name.rsplit('.').next().and_then(|id| state.task(id.parse().ok()?));
    let kind = match task {
        Some(_) => "task",
        None if access.container_id.is_empty() => "node",
        None => "container",
    };

    let object = if access.container_name.is_empty() {
        access.node.to_string()
    } else {
        access.container_name.clone()
    };
    let stack = task.and_then(|task| stack_of(state.task_owner_labels(task)?));
    let program = attribute("command").map(program_of);
    let caller = Caller::from_header(attribute("client").unwrap_or_default());

    Some(AuditRecord {
        object,
        stack: stack.unwrap_or_default().to_owned(),
        detail: program.or(attribute("path")).unwrap_or_default().to_owned(),
        ..new_record(state, Subject::Local, &caller, &format!("{kind}.{operation}"))
    })
}

/// Returns the record of a dump command for the data `name`, unless the log is off. It counts as an
/// exec by the author of its label.
pub fn record_dump(
    state: &State,
    name: &str,
    dump: &DumpCommand,
    refusal: Option<&Denial>,
) -> Option<Change> {
    if !is_on(state.cluster()?, dump.author == SpecAuthor::Admin) {
        return None;
    }

    let task = state.task(dump.task)?;
    let user = match &dump.author {
        SpecAuthor::Admin => BACKUP_CLIENT,
        SpecAuthor::Deployer { name, .. } => name,
    };
    let program = program_of(&dump.command);
    let record = AuditRecord {
        time: crate::now(),
        user: user.to_owned(),
        group: DUMP_GROUP.to_owned(),
        address: BACKUP_CLIENT.to_owned(),
        action: "task.exec".to_owned(),
        object: task.full_name(state.spec(task.spec)?),
        stack: state.task_owner_labels(task).and_then(stack_of).unwrap_or_default().to_owned(),
        detail: format!("{program} (the dump of {name})"),
        ..AuditRecord::default()
    };

    Some(to_change(match refusal {
        Some(denial) => refused(record, denial),
        None => record,
    }))
}

/// Turns a record into that of a refusal.
pub fn refused(record: AuditRecord, reason: &impl ToString) -> AuditRecord {
    AuditRecord { verdict: Verdict::Denied, detail: reason.to_string(), ..record }
}

/// By default a cluster that has never opened its API port records only service accounts.
pub fn is_on(cluster: &Cluster, is_local: bool) -> bool {
    let spec = &cluster.api.spec;
    spec.audit.unwrap_or(spec.api.is_some() || !is_local)
}

/// Names a client in a history: a user by its name, and a client of a socket as its listener does.
pub fn author_name(state: &State, subject: Subject, caller: &Caller) -> String {
    let record = new_record(state, subject, caller, "");
    if subject == Subject::Local { record.address } else { record.user }
}

/// Adds the record of a write to its changes, and starts the revisions of its services. An empty
/// `detail` is derived from the change.
pub(crate) fn add_record(
    view: &View,
    request: &ApiRequest,
    changes: &mut Vec<Change>,
    detail: String,
) {
    let state = &view.state;
    let is_local = request.subject == Subject::Local;
    let is_log_on = state.cluster().is_some_and(|cluster| is_on(cluster, is_local));

    // An adoption may move the tie of a Compose project, which is no update.
    let keeps_spec = ["service.run", "service.suspend", "service.resume", "volume.adopt"]
        .contains(&request.action);
    for change in changes.iter_mut() {
        if !keeps_spec && let Change::Put { object: Object::Service(service), .. } = change {
            let service = Arc::make_mut(service);
            let author = author_name(state, request.subject, &request.caller);
            swarm_planner::revisions::record_revision(state, service, &author, crate::now());
            service.updated_by = if is_log_on { author } else { String::new() };
        }
    }

    if ["stack.deploy", "stack.rollback", "stack.remove"].contains(&request.action) {
        return add_stack_records(state, request, changes, detail);
    }

    let has_record = changes.iter().any(|change| change.key() == Key::AuditRecord);
    if has_record {
        return;
    }
    let Some(change) = changes.iter().min_by_key(|change| rank_for_record(change)) else { return };

    // The write that turns the log on has a record too.
    let turns_on = match change {
        Change::Put { object: Object::Cluster(cluster), .. } => is_on(cluster, is_local),
        _ => false,
    };
    if !is_log_on && !turns_on {
        return;
    }

    let record = new_record(state, request.subject, &request.caller, request.action);
    let old = state.get(change.key());
    let new = if let Change::Put { object, .. } = change { Some(object) } else { None };
    let (object, stack) = new.or(old.as_ref()).map(name_and_stack).unwrap_or_default();
    let object = if change.key() == Key::AlertSettings { &request.target } else { object };
    let detail = if detail.is_empty() {
        new.map(|new| describe_change(old.as_ref(), new)).unwrap_or_default()
    } else {
        detail
    };

    let record = AuditRecord {
        object: object.to_owned(),
        stack: stack.unwrap_or_default().to_owned(),
        detail,
        ..record
    };
    changes.push(to_change(record));
}

/// The record of a write names the change with the lowest rank. A write may also change templates,
/// tasks, the policy of its stack and the cluster's bookkeeping.
fn rank_for_record(change: &Change) -> u8 {
    match change.key() {
        Key::Service(_)
        | Key::Network(_)
        | Key::Secret(_)
        | Key::Config(_)
        | Key::Node(_)
        | Key::User(_)
        | Key::SsoProvider(_)
        | Key::Volume(_)
        | Key::RegistryLogin(_) => 0,
        Key::StackPolicy(_) | Key::Cluster => 1,
        Key::Task(_)
        | Key::Spec(_)
        | Key::PayloadVersion(_)
        | Key::Certificate(_)
        | Key::AlertSettings
        | Key::AlertLog
        | Key::BackupSettings
        | Key::BackupSource(_)
        | Key::BackupRun(_)
        | Key::ServiceHistory(_)
        | Key::BrowserSession(_)
        | Key::SpentToken(_)
        | Key::Stack(_)
        | Key::StackRevision(_)
        | Key::VolumeMove(_)
        | Key::AuditRecord => 2,
    }
}

/// Returns the record of a write for one of the stacks that it affects, unless the log is off. It
/// replaces that of `add_record`.
pub fn record_in_stack(
    state: &State,
    request: &ApiRequest,
    stack: &str,
    object: String,
) -> Option<Change> {
    let record = AuditRecord {
        object,
        stack: stack.to_owned(),
        ..new_record(state, request.subject, &request.caller, request.action)
    };

    let is_local = request.subject == Subject::Local;
    if is_on(state.cluster()?, is_local) { Some(to_change(record)) } else { None }
}

/// Records a request for a whole stack, and each of its objects as a single request would. The
/// later steps of a deployment have no `detail`.
fn add_stack_records(
    state: &State,
    request: &ApiRequest,
    changes: &mut Vec<Change>,
    detail: String,
) {
    let is_local = request.subject == Subject::Local;
    let is_log_on = state.cluster().is_some_and(|cluster| is_on(cluster, is_local));
    if changes.is_empty() || !is_log_on {
        return;
    }

    let common = AuditRecord {
        stack: request.target.clone(),
        ..new_record(state, request.subject, &request.caller, request.action)
    };

    let mut records = Vec::new();
    if !detail.is_empty() {
        records.push(AuditRecord { object: request.target.clone(), detail, ..common.clone() });
    }
    records
        .extend(changes.iter().filter_map(|change| describe_stack_change(state, change, &common)));

    changes.extend(records.into_iter().map(to_change));
}

fn describe_stack_change(
    state: &State,
    change: &Change,
    common: &AuditRecord,
) -> Option<AuditRecord> {
    let old = state.get(change.key());
    let new = match change {
        Change::Put { object: Object::Network(network), .. } if network.is_removed() => None,
        Change::Put { object, .. } => Some(object),
        Change::Delete { .. } => None,
    };

    let object = new.or(old.as_ref())?;
    let kind = match object {
        Object::Service(_) => "service",
        Object::Network(_) => "network",
        Object::Secret(_) => "secret",
        Object::Config(_) => "config",
        _ => return None,
    };

    let verb = match (&old, new) {
        (_, None) => "remove",
        (Some(_), Some(_)) => "update",
        (None, Some(_)) => "create",
    };
    let detail = new.map(|new| describe_change(old.as_ref(), new)).unwrap_or_default();
    Some(AuditRecord {
        action: format!("{kind}.{verb}"),
        object: name_and_stack(object).0.to_owned(),
        detail,
        ..common.clone()
    })
}

/// Bounds the texts, and replaces the characters that would control the terminal of a reader.
pub fn to_change(mut record: AuditRecord) -> Change {
    let AuditRecord {
        sequence: _,
        time: _,
        verdict: _,
        user,
        group,
        address,
        action,
        object,
        stack,
        detail,
    } = &mut record;

    let names = [user, group, address, action, object, stack].map(|name| (name, NAME_CHARS_MAX));
    for (text, chars_max) in names.into_iter().chain([(detail, DETAIL_CHARS_MAX)]) {
        if text.len() > chars_max || text.contains(char::is_control) {
            *text = text
                .chars()
                .take(chars_max)
                .map(|c| if c.is_control() { ' ' } else { c })
                .collect();
        }
    }

    Change::create(Object::AuditRecord(Arc::new(record)))
}

fn name_and_stack(object: &Object) -> (&str, Option<&str>) {
    let name = match object {
        Object::Service(service) => &service.current.spec.name,
        Object::Network(network) => &network.spec.name,
        Object::Secret(secret) => &secret.spec.name,
        Object::Config(config) => &config.spec.name,
        Object::Node(node) => &node.api.description.hostname,
        Object::SsoProvider(provider) => &provider.name,
        Object::User(user) => {
            let stacks = &user.api.rights.stacks;
            let only_stack = if stacks.len() == 1 { stacks.first() } else { None };
            return (&user.api.name, only_stack.map(String::as_str));
        }
        Object::RegistryLogin(login) => return (&login.registry, login.stack.as_deref()),
        Object::StackPolicy(policy) => return (&policy.name, Some(&policy.name)),
        Object::Volume(volume) => return (&volume.name, Some(&volume.stack)),
        Object::Cluster(_)
        | Object::Task(_)
        | Object::Spec(_)
        | Object::PayloadVersion(_)
        | Object::Certificate(_)
        | Object::AlertSettings(_)
        | Object::AlertLog(_)
        | Object::BackupSettings(_)
        | Object::BackupSource(_)
        | Object::BackupRun(_)
        | Object::ServiceHistory(_)
        | Object::BrowserSession(_)
        | Object::SpentToken(_)
        | Object::Stack(_)
        | Object::StackRevision(_)
        | Object::VolumeMove(_)
        | Object::AuditRecord(_) => "",
    };

    (name, object.stack())
}

fn describe_change(old: Option<&Object>, new: &Object) -> String {
    match (old, new) {
        (_, Object::Service(new)) => describe_service(
            old.and_then(Object::as_service).map(|old| &*old.current.spec),
            &new.current.spec,
        ),
        (Some(Object::Node(old)), Object::Node(new)) => {
            changed_fields(&old.api.spec, &new.api.spec)
        }
        (Some(Object::Cluster(old)), Object::Cluster(new)) => {
            changed_fields(&old.api.spec, &new.api.spec)
        }
        _ => String::new(),
    }
}

/// Only the image and the count appear with their values.
fn describe_service(old: Option<&ServiceSpec>, new: &ServiceSpec) -> String {
    let values = |spec: &ServiceSpec| {
        let image = spec
            .task_template
            .container_spec
            .as_ref()
            .map(|container| format!("image {}", container.image));
        let replicas = spec
            .mode
            .replicated
            .as_ref()
            .and_then(|mode| mode.replicas)
            .map(|count| format!("replicas {count}"));
        [image, replicas]
    };

    let pairs = values(new).into_iter().zip(old.map(values).unwrap_or_default());
    let mut parts: Vec<_> =
        pairs.filter_map(|(new, old)| if new == old { None } else { new }).collect();
    if old.is_some_and(|old| old.task_template.force_update < new.task_template.force_update) {
        parts.push("restart".to_owned());
    }

    parts.join(", ")
}

/// Lists the names of the fields that differ.
fn changed_fields<T: Serialize>(old: &T, new: &T) -> String {
    let old = serde_json::to_value(old).expect("a spec is plain JSON");
    let new = serde_json::to_value(new).expect("a spec is plain JSON");

    let fields =
        Value::as_object(&new).into_iter().flatten().filter(|(name, value)| old[name] != **value);
    fields.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Limits the records of refusals, because each is a write to the Raft log.
#[derive(Default)]
pub struct RefusalLimiter {
    /// The start of the period of each author and group, and the refusals in it.
    periods: Mutex<BTreeMap<String, (Instant, u64)>>,
}

impl RefusalLimiter {
    /// Returns `None` above the limit. The last record of a period says so, and the next record has
    /// the count.
    pub fn admit(&self, mut record: AuditRecord) -> Option<AuditRecord> {
        let mut periods = self.periods.lock().expect("the lock is not poisoned");
        let of_author = (format!("{} {}", record.group, record.author()), REFUSALS_MAX, "refusals");
        let of_group = (record.group.clone(), GROUP_REFUSALS_MAX, "refusals of the group");

        for (key, limit, noun) in [of_author, of_group] {
            let (start, count) = periods.entry(key).or_insert((Instant::now(), 0));
            if start.elapsed() >= REFUSAL_PERIOD {
                if *count > limit {
                    record.detail.insert_str(
                        0,
                        &format!("({} earlier {noun} have no record) ", *count - limit),
                    );
                }
                *start = Instant::now();
                *count = 0;
            }

            *count += 1;
            if *count > limit {
                return None;
            } else if *count == limit {
                record
                    .detail
                    .insert_str(0, &format!("(further {noun} have no record in this minute) "));
            }
        }

        periods.retain(|_, (start, count)| {
            let retention =
                if *count > REFUSALS_MAX { REFUSAL_COUNT_RETENTION } else { REFUSAL_PERIOD };
            start.elapsed() < retention
        });
        Some(record)
    }
}
