//! Runs a command in the container of a task. The creation refuses first, because the docker CLI
//! prints no message for a refused start.

use super::{
    exec_id::ExecId,
    node_request::{new_request, to_client},
    task_container::{TaskContainer, is_engine_id},
};
use crate::{node_access::enter_task, port::request::PortRequest};
use axum::body::Body;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use hyper::upgrade;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_access::{Denial, View, proofs::TaskProof};
use swarm_admission::{
    ApiError,
    node_request::{read_json, send},
    request::read_in_time,
    status::{ApiResult, json},
};
use swarm_engine_api::decode;
use swarm_protocol::Subject;
use swarm_rpc::exec_stream::splice;
use swarm_types::private_values::program_of;

/// The node receives only these fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExecCreate {
    cmd: Vec<String>,
    env: Vec<String>,
    user: String,
    working_dir: String,
    privileged: bool,
    tty: bool,
    console_size: Option<Vec<u16>>,
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    detach_keys: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExecStart {
    detach: bool,
    tty: bool,
    console_size: Option<Vec<u16>>,
}

pub(in crate::port) async fn create(mut call: PortRequest) -> ApiResult {
    let container = TaskContainer::find(&call.view, &call.target)?;
    let proof = TaskProof::for_client(&call.view, container.task)?;

    let config: ExecCreate = decode(&read_in_time(call.http.body_mut()).await?)?;
    if config.privileged {
        return Err(Denial(
            "the field Privileged of an exec is not allowed on the API port; use the socket of a \
             manager"
                .into(),
        )
        .into());
    }

    let request = new_request(
        &call,
        Method::POST,
        &container.path("exec"),
        &[],
        json!(config).to_string().into(),
    )?;
    let stream = enter_task(&call.context, &call.view, &proof, None).await?;

    let program = config.cmd.first().map_or("", |word| program_of(word));
    container.record_access(&call, program.to_owned()).await?;

    let created: Value = read_json(send(stream, request).await?).await?;
    let engine_id =
        created["Id"].as_str().filter(|id| is_engine_id(id)).ok_or(ApiError::NodeResponse)?;
    let id = ExecId { engine_id, task: container.task.id }
        .sign(signing_secret(&call.view)?, call.subject);
    json(StatusCode::CREATED, &json!({"Id": id}))
}

pub(in crate::port) async fn start(mut call: PortRequest) -> ApiResult {
    let (container, path) = find_exec(&call.view, call.subject, &call.target, "start")?;
    let proof = TaskProof::for_client(&call.view, container.task)?;

    let config: ExecStart = decode(&read_in_time(call.http.body_mut()).await?)?;
    let mut request =
        new_request(&call, Method::POST, &path, &[], json!(config).to_string().into())?;
    if call.http.headers().contains_key(header::UPGRADE) {
        add_upgrade(request.headers_mut());
    }

    let attached_exec = if config.detach { None } else { Some(call.target.clone()) };
    let stream = enter_task(&call.context, &call.view, &proof, attached_exec).await?;
    let mut response = send(stream, request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        // After a detached start the node drops the stream, which would look like a broken body.
        return Ok(to_client(response).map(|body| if config.detach { Body::empty() } else { body }));
    }

    // The node reads no more HTTP on this stream, so the client's bytes reach only the process.
    call.open.spawn(splice(upgrade::on(&mut call.http), upgrade::on(&mut response)));
    let mut response = to_client(response).map(|_| Body::empty());
    add_upgrade(response.headers_mut());
    Ok(response)
}

pub(super) fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("tcp"));
}

pub(in crate::port) async fn resize(call: PortRequest) -> ApiResult {
    let (container, path) = find_exec(&call.view, call.subject, &call.target, "resize")?;
    let proof = TaskProof::for_client(&call.view, container.task)?;

    let request = new_request(&call, Method::POST, &path, &["h", "w"], Body::empty())?;
    let stream = enter_task(&call.context, &call.view, &proof, None).await?;
    send(stream, request).await.map(to_client)
}

pub(in crate::port) async fn inspect(call: PortRequest) -> ApiResult {
    let (container, path) = find_exec(&call.view, call.subject, &call.target, "json")?;
    let proof = TaskProof::for_client(&call.view, container.task)?;

    let is_broken = call
        .context
        .node_access
        .as_ref()
        .is_some_and(|access| access.broken_execs.contains(&call.target));
    if is_broken {
        return Err(ApiError::NodeLost);
    }

    let request = new_request(&call, Method::GET, &path, &[], Body::empty())?;
    let stream = enter_task(&call.context, &call.view, &proof, None).await?;
    let exec: Value = read_json(send(stream, request).await?).await?;

    let mut inspection = json!({"ID": call.target, "ContainerID": container.id});
    for field in ["Running", "ExitCode", "ProcessConfig", "OpenStdin", "OpenStdout", "OpenStderr"] {
        inspection[field] = exec[field].clone();
    }
    json(StatusCode::OK, &inspection)
}

/// Returns the container of the exec, and the path of the operation on its node.
pub(super) fn find_exec<'a>(
    view: &'a View,
    subject: Subject,
    id: &str,
    operation: &str,
) -> ApiResult<(TaskContainer<'a>, String)> {
    // A forged id, the id of another client and a hidden task get the same response.
    let not_found = || ApiError::NoSuch { kind: "exec instance", input: id.to_owned() };
    let ExecId { engine_id, task } =
        ExecId::verify(id, signing_secret(view)?, subject).ok_or_else(not_found)?;
    let task = view.state.task(task).ok_or_else(not_found)?;
    let container = TaskContainer::of(view, task).ok_or_else(not_found)?;

    Ok((container, format!("/exec/{engine_id}/{operation}")))
}

/// All managers have the join token, and its holder has every right anyway.
fn signing_secret(view: &View) -> ApiResult<&str> {
    view.state
        .cluster()
        .and_then(|cluster| Some(cluster.api.join_tokens.as_ref()?.manager.as_str()))
        .ok_or(ApiError::NotReady)
}
