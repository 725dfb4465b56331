//! Lists backups, and starts and follows runs. A client of named stacks reaches only their data.

pub(crate) mod restores;
pub(crate) mod settings;
pub(crate) mod state;

use crate::Context;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::{Denial, View, proofs::requester_of};
use swarm_admission::{
    ApiError, audit,
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, empty, json},
};
use swarm_data::{
    backups::{ForgetScope, accept_shrinkage, forget_backups, may_shorten_retention, request_run},
    volumes::has_backup_name,
};
use swarm_health::{describe_backup_run, list_backups, shows_backup_source};
use swarm_state::{
    BackupRun, BackupRunKind, BackupSource, BackupSubject, Change, ExternalEffect, Guard, Key,
    Object, Table,
};
use swarm_types::{
    BackupSourceId,
    access::{Grant, GrantKind, Grants},
    backups::{
        policy::RETENTION_GRANT,
        status::{BackupSelection, StartedBackupRun},
    },
};

pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let name = Some(request.query.get("name")).filter(|name| !name.is_empty());
    let listing = list_backups(view, name, crate::now());

    match name {
        Some(name) if listing.sources.is_empty() => {
            Err(ResolveError::NotFound { kind: "backup of", input: name.to_owned() }.into())
        }
        _ => json(StatusCode::OK, &listing),
    }
}

/// Runs on the leader, because only the leader counts the bytes.
pub(crate) fn list_runs(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let id = request.query.get("id");
    let is_selected = |run: &BackupRun| {
        if id.is_empty() { run.ended_at.is_none() } else { run.id.as_str() == id }
    };
    let progress_of = |source| {
        context
            .status
            .backup_progress
            .of(source)
            .map(|progress| (progress.done_bytes, progress.total_bytes))
    };

    let runs = view.state.backups().runs().filter(|run| is_selected(run));
    let mut runs = Vec::from_iter(
        runs.filter_map(|run| describe_backup_run(view, run, progress_of, crate::now())),
    );
    runs.sort_by_key(|run| run.started_at);
    json(StatusCode::OK, &runs)
}

pub(crate) async fn run(context: &Context, request: &ApiRequest) -> ApiResult {
    start_run(context, request, BackupRunKind::Backup).await
}

pub(crate) async fn verify(context: &Context, request: &ApiRequest) -> ApiResult {
    start_run(context, request, BackupRunKind::Verification).await
}

async fn start_run(context: &Context, request: &ApiRequest, kind: BackupRunKind) -> ApiResult {
    let plan_write = |view: &View| {
        let selection = request.json()?;
        if kind == BackupRunKind::Backup {
            view.state
                .check_rehearsal(ExternalEffect::BackupWrite)
                .map_err(ApiError::bad_request)?;
        }

        let selects = |source: &BackupSource| is_selected(view, &selection, source);
        let requester = requester_of(&view.principal);
        let (run, changes) = request_run(
            &view.state,
            kind,
            requester,
            &selects,
            crate::now(),
            &mut rand::random::<[u8; 16]>,
        )?;

        plan_selection(
            view,
            request,
            &selection,
            changes,
            |id| run.results.contains_key(&id),
            "data that the backups cover",
            StartedBackupRun { id: run.id },
        )
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

pub(crate) async fn accept(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let selection: BackupSelection = request.json()?;
        if selection.names.is_empty() {
            return Err(ApiError::bad_request("name the data whose loss you accept"));
        }

        let selects = |source: &BackupSource| is_selected(view, &selection, source);
        if !view.principal.is_cluster_admin() {
            let mut selected = view.state.backups().sources().filter(|source| selects(source));
            selected.try_for_each(|source| require_retention_grant(view, source))?;
        }

        let has_loss =
            |source: &BackupSource| source.shrunk_from().is_some() || source.lacks_mount();
        require_one_node(view, &selection, has_loss)?;

        let changes = accept_shrinkage(&view.state, &selects);
        let changed = Vec::from_iter(changes.iter().map(Change::key));
        let is_affected = |id| is_accepted(view, &changed, id);
        let scope = "data whose shrinkage holds its earlier snapshots, or that lacks a mount";
        plan_selection(view, request, &selection, changes, is_affected, scope, ())
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn forget(context: &Context, request: &ApiRequest) -> ApiResult {
    let scope = match request.query.flag("all")? {
        Some(true) => ForgetScope::RetiredSource,
        Some(false) | None => ForgetScope::MissingSnapshots,
    };

    let plan_write = |view: &View| {
        let selection: BackupSelection = request.json()?;
        if selection.names.is_empty() {
            return Err(ApiError::bad_request("name the data whose backups you give up"));
        }

        require_one_node(view, &selection, |source| scope.applies_to(source))?;

        let selects = |source: &BackupSource| is_selected(view, &selection, source);
        let changes = forget_backups(&view.state, scope, &selects);
        let is_affected =
            |id| view.state.backups().source(id).is_some_and(|source| scope.applies_to(source));
        let description = match scope {
            ForgetScope::MissingSnapshots => "snapshots that a verification has found missing",
            ForgetScope::RetiredSource => "retired data whose last verification has failed",
        };
        plan_selection(view, request, &selection, changes, is_affected, description, ())
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::OK))
}

/// Several nodes may have a volume of one name, and the operator may know of the loss on only one.
/// `has_loss` tells whether the request gives up snapshots of a source.
fn require_one_node(
    view: &View,
    selection: &BackupSelection,
    has_loss: impl Fn(&BackupSource) -> bool,
) -> ApiResult<()> {
    let mut hostnames_by_name = BTreeMap::<_, BTreeMap<_, _>>::new();
    for source in view.state.backups().sources() {
        if let Some(data) = source.location()
            && is_selected(view, selection, source)
            && has_loss(source)
        {
            let hostnames = hostnames_by_name.entry(&data.name).or_default();
            hostnames.insert(data.node, data.hostname.as_str());
        }
    }

    let Some((name, hostnames)) = hostnames_by_name.into_iter().find(|(_, own)| own.len() > 1)
    else {
        return Ok(());
    };

    let nodes = hostnames.iter().map(|(id, hostname)| format!("{hostname} ({id})"));
    Err(ApiError::bad_request(format!(
        "this would give up backups of {name} from {}: choose one node with --node",
        Vec::from_iter(nodes).join(", ")
    )))
}

/// For the state, the request may change only the settings, which have the former owner of the
/// target.
fn is_accepted(view: &View, changed: &[Key], id: BackupSourceId) -> bool {
    let source = view.state.backups().source(id);
    let is_state = source.is_some_and(|source| source.subject == BackupSubject::State);
    changed.contains(&Key::BackupSource(id)) || (is_state && changed.contains(&Key::BackupSettings))
}

fn require_retention_grant(view: &View, source: &BackupSource) -> Result<(), Denial> {
    let refusal = format!(
        "only an admin of the cluster may let the backups of {} expire sooner",
        source.name()
    );

    match source.stack() {
        Some(stack) if may_shorten_retention(&view.state, stack) => Ok(()),
        Some(stack) => {
            let grants = Grants([Grant::new(GrantKind::Field, RETENTION_GRANT)].into());
            Err(Denial(format!("{refusal}; an admin grants this with `{}`", grants.command(stack))))
        }
        None => Err(Denial(refusal)),
    }
}

fn is_selected(
    view: &View,
    BackupSelection { names, stack, node }: &BackupSelection,
    source: &BackupSource,
) -> bool {
    let is_on = |node: &String| {
        source.location().is_some_and(|data| data.hostname == *node || data.node.as_str() == node)
    };

    shows_backup_source(view, source)
        && node.as_ref().is_none_or(is_on)
        && (names.is_empty() || names.iter().any(|name| has_backup_name(&view.state, source, name)))
        && (stack.is_empty() || source.stack() == Some(stack.as_str()))
}

/// Fails if the write leaves out a name, so that a misspelled one never looks saved. Each affected
/// stack gets its own audit record. `scope` tells the client what `is_affected` selects.
fn plan_selection<T>(
    view: &View,
    request: &ApiRequest,
    selection: &BackupSelection,
    mut changes: Vec<Change>,
    is_affected: impl Fn(BackupSourceId) -> bool,
    scope: &str,
    output: T,
) -> ApiResult<WritePlan<T>> {
    let written = changes.iter().filter_map(|change| match change {
        Change::Put { object: Object::BackupSource(source), .. } => Some(source),
        _ => None,
    });
    let mut names_by_stack = BTreeMap::<_, BTreeSet<_>>::new();
    let sources = view.state.backups().sources().chain(written);
    for source in
        sources.filter(|source| is_affected(source.id) && is_selected(view, selection, source))
    {
        let requested = selection.names.iter().map(String::as_str);
        let names = names_by_stack.entry(source.stack().unwrap_or_default()).or_default();
        names.insert(source.name());
        names.extend(requested.filter(|name| has_backup_name(&view.state, source, name)));
    }

    let left_out = selection
        .names
        .iter()
        .find(|name| names_by_stack.values().all(|names| !names.contains(name.as_str())));
    if let Some(name) = left_out {
        return Err(ApiError::bad_request(format!(
            "the request does not apply to {name}, only to {scope}: see `swarm backup ls`"
        )));
    }

    let records = names_by_stack.into_iter().filter_map(|(stack, names)| {
        audit::record_in_stack(&view.state, request, stack, Vec::from_iter(names).join(", "))
    });
    let records = Vec::from_iter(records);
    changes.extend(records);

    Ok(WritePlan {
        guards: vec![Guard::Unchanged(Table::Backups, view.state.changed(Table::Backups))],
        ..WritePlan::new(changes, output)
    })
}
