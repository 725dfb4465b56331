//! Serves the logs, the usage, the processes and the files of a container from its node.

use super::{
    node_request::{new_request, to_client},
    task_container::TaskContainer,
};
use crate::{
    node_access::{enter_task, open_report},
    port::request::PortRequest,
};
use axum::body::Body;
use http::Method;
use swarm_access::{Denial, proofs::TaskProof};
use swarm_admission::{node_request::send, status::ApiResult};
use swarm_nodes::streams::NodeReport;
use swarm_types::access::Right;

/// The engine runs `ps` as root on the host, so the client does not choose its options freely.
const PS_OPTIONS: [&str; 6] = ["-e", "-ef", "-eF", "-el", "ax", "aux"];

pub(in crate::port) async fn logs(call: PortRequest) -> ApiResult {
    let mut parameters = vec!["follow", "stdout", "stderr", "since", "until", "timestamps", "tail"];
    // The details may hold the values of environment variables.
    if call.view.principal.rights.has(Right::Env) {
        parameters.push("details");
    }

    get(call, |id| NodeReport::Logs(id), &parameters).await
}

pub(in crate::port) async fn stats(call: PortRequest) -> ApiResult {
    get(call, |id| NodeReport::Stats(id), &["stream", "one-shot"]).await
}

pub(in crate::port) async fn top(call: PortRequest) -> ApiResult {
    let options = call.query.get("ps_args");
    if !options.is_empty() && !PS_OPTIONS.contains(&options) {
        return Err(Denial(format!(
            "ps runs on the host, so the API port allows only these options: {}",
            PS_OPTIONS.join(", ")
        ))
        .into());
    }

    get(call, |id| NodeReport::Processes(id), &["ps_args"]).await
}

async fn get(
    call: PortRequest,
    report_of: fn(&str) -> NodeReport<'_>,
    parameters: &[&str],
) -> ApiResult {
    let container = TaskContainer::find(&call.view, &call.target)?;
    let (stream, path) =
        open_report(&call.context, &call.view, container.node, report_of(container.id)).await?;

    let request = new_request(&call, Method::GET, &path, parameters, Body::empty())?;
    send(stream, request).await.map(to_client)
}

/// Serves `HEAD`, `GET` and `PUT`.
pub(in crate::port) async fn archive(mut call: PortRequest) -> ApiResult {
    let container = TaskContainer::find(&call.view, &call.target)?;
    let proof = TaskProof::for_client(&call.view, container.task)?;

    let method = call.http.method().clone();
    let body = if method == Method::PUT {
        Body::from_stream(std::mem::take(call.http.body_mut()).into_data_stream())
    } else {
        Body::empty()
    };
    let request = new_request(
        &call,
        method.clone(),
        &container.path("archive"),
        &["path", "noOverwriteDirNonDir", "copyUIDGID"],
        body,
    )?;

    let stream = enter_task(&call.context, &call.view, &proof, None).await?;
    if method != Method::HEAD {
        container.record_access(&call, call.query.get("path").to_owned()).await?;
    }
    send(stream, request).await.map(to_client)
}
