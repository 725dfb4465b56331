//! Handles the endpoints of alert channels and silences.

use crate::Context;
use http::StatusCode;
use std::{ops::RangeInclusive, sync::Arc, time::Duration};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, empty, json},
};
use swarm_health::{Message, describe_alerts};
use swarm_monitoring::alerts::{Destination, deliver};
use swarm_state::{AlertChannel, AlertSettings, Change, Object, State};
use swarm_types::{
    AlertChannelId, Nanos,
    alerts::{self as api, AlertChannelCreate, Silence, SilenceRequest},
    validate::{NAME_CHARS_MAX, check_service_name},
};

const SECOND: Nanos = 1_000_000_000;
/// Longer than a usual deployment, an election or the replacement of a task.
const DEFAULT_WAIT: Nanos = 60 * SECOND;
const WAITS: RangeInclusive<Nanos> = SECOND..=3600 * SECOND;
const SILENCE_DURATIONS: RangeInclusive<Nanos> = 0..=366 * 86_400 * SECOND;
/// The limit of the channels, of the stacks of one channel, and of the silences.
const ITEMS_MAX: usize = 100;

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &describe_alerts(&view.state, crate::now()))
}

pub(crate) async fn add(context: &Context, request: &ApiRequest) -> ApiResult {
    let channel = parse_channel(&request.target, request.json()?)?;

    let plan_write = |view: &View| {
        let mut settings = view.state.alerts().settings().cloned().unwrap_or_default();
        let name = &channel.api.name;
        let Err(position) = settings.channels.binary_search_by(|other| other.api.name.cmp(name))
        else {
            return Err(ApiError::with_status(
                StatusCode::CONFLICT,
                format!("alert channel {name} already exists"),
            ));
        };

        settings.channels.insert(position, channel.clone());
        plan_settings(settings, format!("{} at {}", channel.api.kind, channel.api.host))
    };

    commit(&context.committer, request, plan_write).await?;
    json(StatusCode::CREATED, &channel.api)
}

fn parse_channel(
    name: &str,
    AlertChannelCreate { url, stacks, after, heartbeat }: AlertChannelCreate,
) -> ApiResult<AlertChannel> {
    if check_service_name(name).is_err() {
        return Err(ApiError::bad_request(
            "the name of a channel has up to 63 letters and digits, with '-' and '_' between them",
        ));
    }

    let Destination { kind, host, .. } =
        Destination::parse(&url, heartbeat).map_err(ApiError::bad_request)?;

    let after = after.unwrap_or(DEFAULT_WAIT);
    if !WAITS.contains(&after) {
        return Err(ApiError::bad_request("the wait of a channel is from 1s to 1h"));
    }

    if heartbeat && !stacks.is_empty() {
        return Err(ApiError::bad_request(
            "a heartbeat is for the whole cluster, so it takes no stacks",
        ));
    }
    if stacks.len() > ITEMS_MAX
        || stacks.iter().any(|stack| !(1..=NAME_CHARS_MAX).contains(&stack.len()))
    {
        return Err(ApiError::bad_request(format!(
            "a channel takes at most {ITEMS_MAX} stacks, with names of 1 to 63 characters"
        )));
    }

    let id = AlertChannelId::from_random(rand::random());
    Ok(AlertChannel {
        api: api::AlertChannel { id, name: name.to_owned(), kind, host, stacks, after },
        url,
    })
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let id = find_channel(&view.state, &request.target)?.api.id;
        let mut settings = view.state.alerts().settings().cloned().unwrap_or_default();
        settings.channels.retain(|channel| channel.api.id != id);
        plan_settings(settings, String::new())
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Runs on the leader, which also sends the alerts.
pub(crate) async fn test(request: &ApiRequest, view: &View) -> ApiResult {
    let channel = find_channel(&view.state, &request.target)?;
    let message =
        Message::test(view.state.cluster().map(|cluster| cluster.id()), &channel.api.name);

    deliver(channel, &message)
        .await
        .map_err(|error| ApiError::with_status(StatusCode::BAD_GATEWAY, error))?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn silence(context: &Context, request: &ApiRequest) -> ApiResult {
    let SilenceRequest { subject, duration } = request.json()?;
    if !SILENCE_DURATIONS.contains(&duration) {
        return Err(ApiError::bad_request("a silence lasts at most a year"));
    }

    let plan_write = |View { state, .. }: &View| {
        let now = crate::now();
        let mut settings = state.alerts().settings().cloned().unwrap_or_default();
        if settings.channels.is_empty() {
            return Err(ApiError::bad_request(
                "the cluster has no alert channel; add one with `swarm alert add`",
            ));
        }
        if !is_known_subject(state, &subject)
            && state.alerts().silences(now).all(|silence| silence.subject != subject)
        {
            let message = format!(
                "no stack, service or node has the name {subject:?}, and no recorded problem has \
                 that check or key"
            );
            return Err(ApiError::with_status(StatusCode::NOT_FOUND, message));
        }

        let silence = Silence {
            subject: subject.clone(),
            until: now.after(Duration::from_nanos(duration.unsigned_abs())),
        };
        settings.silences.retain(|other| other.subject != subject);
        settings.silences.push(silence.clone());
        settings.silences.retain(|other| now < other.until);

        let detail = format!(
            "{} until {}",
            if subject.is_empty() { "all" } else { &subject },
            silence.until
        );
        let plan = plan_settings(settings, detail)?;
        Ok(WritePlan { detail: plan.detail, ..WritePlan::new(plan.changes, silence) })
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

/// A misspelled subject would silence nothing.
fn is_known_subject(state: &State, subject: &str) -> bool {
    let mut recorded = state
        .alerts()
        .log()
        .into_iter()
        .flat_map(|log| log.open.values().map(|open| &open.api).chain(&log.closed));

    subject.is_empty()
        || state.service_named(subject).is_some_and(|service| service.current.spec.name == subject)
        || state.stack_objects(subject).next().is_some()
        || state.nodes().any(|node| node.api.description.hostname == subject)
        || recorded.any(|alert| alert.key == subject || alert.check == subject)
}

fn find_channel<'a>(state: &'a State, name: &str) -> Result<&'a AlertChannel, ResolveError> {
    let channel = state.alerts().channels().find(|channel| channel.api.name == name);
    channel.ok_or_else(|| ResolveError::NotFound { kind: "alert channel", input: name.to_owned() })
}

fn plan_settings(settings: AlertSettings, detail: String) -> ApiResult<WritePlan<()>> {
    if settings.channels.len().max(settings.silences.len()) > ITEMS_MAX {
        return Err(ApiError::bad_request(format!(
            "a cluster has at most {ITEMS_MAX} alert channels and {ITEMS_MAX} silences"
        )));
    }

    let change = Change::update(Object::AlertSettings(Arc::new(settings)));
    Ok(WritePlan { detail, ..WritePlan::new(vec![change], ()) })
}
