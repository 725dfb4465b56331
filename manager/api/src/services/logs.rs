//! Parses requests for the logs of stacks, services and tasks.

use crate::Context;
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderValue, Response, header};
use std::{convert::Infallible, time::Duration};
use swarm_access::{View, kept_logs_start, resolve::ResolveError};
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    request::ApiRequest,
    resolve,
    status::{ApiResult, LogsError},
};
use swarm_nodes::logs::{KeptLogScope, LogQuery, LogSource};
use swarm_protocol::logs::LogPattern;
use swarm_types::{ContainerSpec, TaskSpec, Timestamp, access::Right};
use tokio_stream::wrappers::ReceiverStream;

/// Newer clients read the framing from the content type. Older ones check whether the service has a
/// TTY.
const RAW: &str = "application/vnd.docker.raw-stream";
const FRAMED: &str = "application/vnd.docker.multiplexed-stream";
/// The minor API version that introduced [`FRAMED`].
const FRAMED_SINCE: u16 = 42;

pub(crate) fn service_logs(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    check_outputs(request)?;
    require_cluster(&view.state)?;

    let service = resolve::service(view, &request.target)?;
    stream(
        context,
        request,
        view,
        LogSource::Service(service.id),
        container(&service.current.spec.task_template)?,
    )
}

pub(crate) fn task_logs(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    check_outputs(request)?;
    require_cluster(&view.state)?;

    let task = resolve::task(view, &request.target)?;
    let spec = view.state.spec(task.spec).ok_or(LogsError::NoContainer)?;
    stream(context, request, view, LogSource::Task(task.id), container(&spec.template)?)
}

/// Serves `GET /swarm/logs`.
pub(crate) fn merged_logs(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    Ok(respond(context.logs.read_lines(parse_search(request, view)?), "application/x-ndjson"))
}

/// Serves `GET /swarm/logs/stream`. The filters have a path of their own, because Docker's paths
/// have no such parameters.
pub(crate) fn searched_logs(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let query = LogQuery {
        timestamps: request.query.lenient_flag("timestamps"),
        details: request.query.lenient_flag("details"),
        hides_attributes: !view.principal.rights.has(Right::Env),
        names_slots: true,
        framed: true,
        ..parse_search(request, view)?
    };
    Ok(respond(context.logs.read(query), FRAMED))
}

fn parse_search(request: &ApiRequest, view: &View) -> Result<LogQuery, ApiError> {
    require_cluster(&view.state)?;
    let includes_kept = request.query.lenient_flag("all");
    let source = resolve_source(request, view, includes_kept)?;

    let time = |name: &'static str| {
        Timestamp::parse(request.query.get(name)).map_err(|_| LogsError::Time(name))
    };
    let query = LogQuery {
        kept: if includes_kept {
            KeptLogScope::new(&view.state, &source, &view.principal.rights)
                .map(|scope| scope.starting_at(|stack| kept_logs_start(view, stack)))
        } else {
            None
        },
        follow: request.query.lenient_flag("follow"),
        tail: parse_tail(request.query.get("tail"))?,
        since: time("since")?,
        until: time("until")?,
        grep: request.query.get("grep").to_owned(),
        ..LogQuery::new(source)
    };

    LogPattern::parse(&query.grep).map_err(LogsError::from)?;
    if query.follow && !query.until.is_zero() {
        return Err(LogsError::FollowUntil.into());
    }
    Ok(query)
}

fn resolve_source(
    request: &ApiRequest,
    view: &View,
    includes_removed: bool,
) -> Result<LogSource, ApiError> {
    let parameter =
        |name: &'static str| Some(request.query.get(name)).filter(|value| !value.is_empty());

    match (parameter("stack"), parameter("service"), parameter("task")) {
        (Some(stack), None, None) => {
            Ok(LogSource::Stack(resolve_stack(view, stack, includes_removed)?))
        }
        (None, Some(name), None) if includes_removed => match resolve::service(view, name) {
            // The name of a removed service, such as `db`, may also be the start of an id.
            Ok(service) if service.id.as_str() == name || service.current.spec.name == name => {
                Ok(LogSource::Service(service.id))
            }
            _ => Ok(LogSource::RemovedService(name.to_owned())),
        },
        (None, Some(name), None) => Ok(LogSource::Service(resolve::service(view, name)?.id)),
        (None, None, Some(task)) => {
            let task = resolve::task(view, task)?;
            let spec = view.state.spec(task.spec).ok_or(LogsError::NoContainer)?;
            container(&spec.template)?;
            Ok(LogSource::Task(task.id))
        }
        _ => Err(LogsError::Source.into()),
    }
}

fn resolve_stack(
    View { state, principal }: &View,
    name: &str,
    includes_removed: bool,
) -> Result<String, ResolveError> {
    let exists = includes_removed
        || state.stack_objects(name).next().is_some()
        || state.access().policy(name).is_some();

    let input = name.to_owned();
    if exists && principal.rights.covers(Some(name)) {
        Ok(input)
    } else {
        Err(ResolveError::NotFound { kind: "stack", input })
    }
}

fn respond(chunks: ReceiverStream<Bytes>, content_type: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from_stream(chunks.map(Ok::<_, Infallible>)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn container(template: &TaskSpec) -> Result<&ContainerSpec, LogsError> {
    template.container_spec.as_ref().ok_or(LogsError::NoContainer)
}

/// As in Docker, this check comes before the object is looked up.
fn check_outputs(request: &ApiRequest) -> Result<(), LogsError> {
    let has_output = request.query.lenient_flag("stdout") || request.query.lenient_flag("stderr");
    if has_output { Ok(()) } else { Err(LogsError::NoOutput) }
}

fn stream(
    context: &Context,
    request: &ApiRequest,
    view: &View,
    source: LogSource,
    container: &ContainerSpec,
) -> ApiResult {
    let query = LogQuery {
        follow: request.query.lenient_flag("follow"),
        stdout: request.query.lenient_flag("stdout"),
        stderr: request.query.lenient_flag("stderr"),
        timestamps: request.query.lenient_flag("timestamps"),
        details: request.query.lenient_flag("details"),
        hides_attributes: !view.principal.rights.has(Right::Env),
        framed: !container.tty,
        tail: parse_tail(request.query.get("tail"))?,
        since: parse_since(request.query.get("since"))?,
        ..LogQuery::new(source)
    };

    let content =
        if query.framed && !request.version.is_before(FRAMED_SINCE) { FRAMED } else { RAW };
    Ok(respond(context.logs.read(query), content))
}

/// Returns `None` for all lines.
fn parse_tail(text: &str) -> Result<Option<u64>, LogsError> {
    if matches!(text, "" | "all") {
        return Ok(None);
    }

    let lines: i64 = text.parse().map_err(|_| LogsError::Tail)?;
    u64::try_from(lines).map(Some).map_err(|_| LogsError::NegativeTail)
}

/// Parses Unix seconds with an optional fraction. An absent or negative value gives the zero
/// timestamp.
fn parse_since(text: &str) -> Result<Timestamp, LogsError> {
    if text.is_empty() {
        return Ok(Timestamp::default());
    }

    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let bad = |part: &str| LogsError::Since(part.to_owned());
    let seconds: i64 = whole.parse().map_err(|_| bad(whole))?;
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad(fraction));
    }
    let nanos = format!("{fraction:0<9}")[..9].parse().map_err(|_| bad(fraction))?;

    match u64::try_from(seconds) {
        Ok(seconds) => Ok(Timestamp::default().after(Duration::new(seconds, nanos))),
        Err(_) => Ok(Timestamp::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_is_a_number_or_all() {
        assert_eq!(
            (parse_tail(""), parse_tail("all"), parse_tail("0"), parse_tail("7")),
            (Ok(None), Ok(None), Ok(Some(0)), Ok(Some(7)))
        );
        assert_eq!(
            (parse_tail("x"), parse_tail("1.5"), parse_tail("-1")),
            (Err(LogsError::Tail), Err(LogsError::Tail), Err(LogsError::NegativeTail))
        );
    }

    #[test]
    fn since_is_seconds_with_a_fraction() {
        let read = |text| parse_since(text).map(Timestamp::as_nanos);
        assert_eq!(
            (read(""), read("0"), read("-5"), read("12")),
            (Ok(0), Ok(0), Ok(0), Ok(12_000_000_000))
        );
        assert_eq!(read("12.0000000019"), Ok(12_000_000_001));
        for bad in ["x", "1.", "1.x", "1.-1", "99999999999999999999"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
